"""Makes a notice for each tag whose checks for a newer image keep failing. Pure."""

from pyswarm.common.command_lines import command_line
from pyswarm.common.docker.image import registry_of
from pyswarm.common.docker.labels import IMAGE_CHECK_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types.image_checks import FailingCheck, TagRecord
from pyswarm.manager.access.registries import may_use_login
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.image_checks.tags import TagUse, tag_uses

#: A single failure may be a short outage of the registry.
_MIN_FAILED_CHECKS = 2


def failing_checks(view: View) -> tuple[FailingCheck, ...]:
    """Returns the notices, by tag."""
    failing = {
        record.id: record for record in view.tag_records.values() if record.failed_checks >= _MIN_FAILED_CHECKS
    }
    uses = tag_uses(view, view.services.values()) if failing else []
    return tuple(_notice(view, use, failing[use.id]) for use in uses if use.id in failing)


def _notice(view: View, use: TagUse, record: TagRecord) -> FailingCheck:
    names = tuple(sorted(service.spec.name for service in use.services))
    remedy, commands = _remedy(view, use, record)
    return FailingCheck(
        # The record's ID is a hash of the credentials, against which a reader could test guesses of the password.
        id=f"{names[0]}/{use.tag}",
        title=f"The checks for a newer image keep failing for {use.tag} of {abridged(names)}",
        services=names,
        reason=record.error,
        checked_at=record.checked_at,
        remedy=remedy,
        commands=(*commands, command_line("pyswarm image outdated")),
    )


def _remedy(view: View, use: TagUse, record: TagRecord) -> tuple[str, list[str]]:
    """Returns the remedy for the last error of a tag's checks, and its commands."""
    registry = registry_of(use.tag)
    if record.rate_limits:
        return "Check less often, or use a login with a higher rate limit.", []
    if not record.is_refused:
        remedy = (
            f"Make sure that the managers reach {registry}, and that it has the tag. To stop the checks, give the "
            f"services the label {IMAGE_CHECK_LABEL}=false."
        )
        return remedy, []
    if barred := sorted(
        service.spec.name for service in use.services if not may_use_login(view, service.pull_auth)
    ):
        remedy = "Run 'docker login', and give these credentials to the services, which may not use the swarm's."
        return remedy, [command_line("pyswarm service update --with-registry-auth", name) for name in barred]
    remedy = "Log the swarm in with credentials that may read the repository, and check again."
    return remedy, [command_line("pyswarm login", registry)]
