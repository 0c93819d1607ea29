"""Safeguards against a newer release that runs on a project's data although nobody has pulled it."""

from safeguard import Mutant, safeguard

_TESTS = "component/cli/deploy/test_project_images.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "new-service-asks-registry",
        "a new service gets the image that the other services of its tag run",
        "ProjectImages._held_image",
        "else _by_tag(self._held).get(tag)",
        "else None",
        f"{_TESTS}::test_run_a_new_service_and_a_changed_service_get_the_image_that_runs",
    ),
    safeguard(
        "run-takes-any-image-of-tag",
        "the job of run gets the image of its own service",
        "ProjectImages._known_image",
        'service.spec["Labels"].get(ONE_OFF_LABEL)',
        "None",
        f"{_TESTS}::test_services_that_differ_already_keep_their_images_until_the_tag_moves",
    ),
    safeguard(
        "down-forgets-images",
        "up after down deploys the images that last ran",
        "ProjectImages._known_image",
        "self._recorded_image(name, tag)",
        "None",
        f"{_TESTS}::test_the_image_outlasts_the_services",
    ),
    safeguard(
        "failed-pull-keeps-old-image",
        "up --pull always fails if it cannot pull",
        "ProjectImages._require_pull",
        "(failure := self.resolver.final_failure(tag, service.auth)) is not None",
        "(failure := self.resolver.final_failure(tag, service.auth)) and failure.refusal",
        f"{_TESTS}::test_pull_always_fails_before_any_change_if_it_cannot_pull",
    ),
    safeguard(
        "failed-pull-policy-keeps-old-image",
        "pull_policy: always fails if it cannot pull",
        "ProjectImages._request",
        ' or service.pull_policy == "always"',
        "",
        f"{_TESTS}::test_the_pull_policy_always_fails_too_and_an_interval_warns",
    ),
    safeguard(
        "failed-pull-takes-copy-of-host",
        "up --pull always does not deploy a copy that a host has pulled earlier",
        "ProjectImages._needs_registry",
        "any(_was_in_registry(copy, repository_of(tag)) for copy in copies)",
        "False",
        f"{_TESTS}::test_pull_always_fails_for_a_registrys_image_that_no_service_has_a_digest_of",
    ),
    safeguard(
        "failed-pull-fails-local-image",
        "a failed pull does not fail a service whose image is in no registry",
        "ProjectImages._require_pull",
        "not self._needs_registry(service, tag, known)",
        "False",
        f"{_TESTS}::test_pull_always_deploys_an_image_that_is_in_no_registry",
    ),
    safeguard(
        "new-image-inherits-platforms",
        "a service is not placed by the platforms of its former image",
        "ImageResolver.put",
        'placement.pop("Platforms", None)',
        "pass",
        "unit/cli/commands/test_images.py::test_another_image_does_not_inherit_the_platforms",
    ),
)
