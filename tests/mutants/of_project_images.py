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
        "refused-pull-keeps-old-image",
        "up --pull always fails if the registry refuses",
        "ProjectImages._require_no_refusal",
        "failure.refusal is not None",
        "False",
        f"{_TESTS}::test_pull_always_fails_before_any_change_if_the_registry_refuses",
    ),
    safeguard(
        "refusal-fails-local-image",
        "a registry's refusal does not fail a service whose image is in no registry",
        "ProjectImages._require_no_refusal",
        "not is_from_registry or ",
        "",
        f"{_TESTS}::test_other_failed_lookups_are_warnings_with_the_reason",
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
