"""Safeguards of the checks for newer images."""

from safeguard import Mutant, safeguard

_RULES = "unit/manager/tasks/test_image_checks.py"
_CHECKS = "component/manager/tasks/images/test_newer_images.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "tag-check-shares-credentials",
        "a registry's answer reaches only the services with the same credentials",
        "tag_uses",
        'f"{tag} {owner}"',
        "tag",
        _RULES,
    ),
    safeguard(
        "tag-check-trusts-an-old-answer",
        "a service that was deployed after the last check is not told to go back to that check's digest",
        "_newer_images",
        "digest_of(service) in record.superseded",
        "digest_of(service) != record.digest",
        _RULES,
    ),
    safeguard(
        "tag-checks-use-up-the-quota",
        "the swarm's checks take at most a quarter of Docker Hub's quota",
        "_free_at",
        "_HUB_DISTANCE if quota_of(last.tag) == HUB else _OTHER_DISTANCE",
        "_OTHER_DISTANCE",
        _RULES,
    ),
    safeguard(
        "tag-checks-ignore-a-rate-limit",
        "a registry is left alone after its rate limit",
        "_free_at",
        "if last.rate_limits:",
        "if False:",
        _RULES,
    ),
    safeguard(
        "image-summary-more-than-daily",
        "the targets get at most one summary a day",
        "with_summary",
        "now < last.at + _DAY",
        "False",
        _RULES,
    ),
    safeguard(
        "newer-images-of-all-stacks",
        "a user who is limited to stacks neither checks nor sees the tags of others",
        "NewerImageControl._services",
        "callers_view(self._store.view)",
        "self._store.view",
        f"{_CHECKS}::test_a_user_of_another_stack_checks_and_sees_nothing",
    ),
)
