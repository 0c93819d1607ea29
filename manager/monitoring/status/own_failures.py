"""Describes what fails in pyswarm's own processes, for the status and for ``service why``.

- A part that has failed for a minute is an error, and so is a manager that has stopped for good. A process that
  keeps crashing is a warning, because it runs again each time.
- A part is one problem on each host, however many objects it fails for.
- The title has the last error, because notifications send the title.
- A user who is limited to stacks gets no failure for the objects of other stacks. Such a user gets no error of a
  whole part either, as the error may name those objects.

Pure.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from pyswarm.common.command_lines import command_line
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, Service, Volume
from pyswarm.common.types.failures import CRASH_WINDOW_S, REMOVAL_PART, Failure, FailureKind
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import MAX_NAMED
from pyswarm.manager.resources.domains.protection import has_name_among
from pyswarm.manager.resources.volume_records.mounts import volume_id

REPORT_REMEDY = (
    "If the error does not point to the host, such as its disk, report it with the archive of this command."
)
SUPPORT_COMMAND = command_line("pyswarm support")
#: The part under which failed checks are recorded. They have problems of their own (``checks.py``).
CHECKS_PART = "manager.checks"


class NodeFailure(NamedTuple):
    """A failure, and the node on which it happens."""

    node: Node
    failure: Failure


def failures_in(view: View, node_id: str, own: Iterable[Failure]) -> list[NodeFailure]:
    """Returns the failures that the nodes have last reported, also if they are away. ``own`` are the failing
    parts of the manager of ``node_id``, which asks. They replace the report on that manager, as they are newer.
    """
    found = []
    for node in view.nodes.values():
        reported = node.description.failures
        if node.id == node_id:
            others = (f for f in reported if (f.process, f.kind) != ("manager", FailureKind.PART))
            reported = (*others, *own)
        found += [NodeFailure(node, failure) for failure in reported]
    return found


def own_failure_problems(view: View, failures: Iterable[NodeFailure], *, is_limited: bool) -> Iterator[Problem]:
    """Yields the problems for the lasting ``failures``. ``is_limited`` says that the view hides other stacks."""
    by_part: dict[tuple[str, str, str], list[NodeFailure]] = {}
    for found in failures:
        node, failure = found
        if not failure.is_lasting or failure.part in (CHECKS_PART, REMOVAL_PART):
            continue
        if failure.kind is not FailureKind.PART:
            yield last_known(node, _process_problem(node, failure, "" if is_limited else failure.error))
        elif not (is_limited and failure.object_id) or _object_name(view, found):
            by_part.setdefault((node.id, failure.process, failure.part), []).append(found)
    for of_part in by_part.values():
        yield last_known(of_part[0].node, _part_problem(view, of_part, is_limited=is_limited))


def failure_notes(view: View, service: Service, failures: Iterable[NodeFailure], *, is_limited: bool) -> list[str]:
    """Returns a clause for each part that fails for this service, its tasks, its networks or its volumes."""
    nodes_by_error: dict[tuple[str, str], list[str]] = {}
    for found in failures:
        node, failure = found
        if not node.status.is_away and service.id in _service_ids(view, found):
            error = failure.error if is_limited else ": ".join(filter(None, (failure.error, failure.detail)))
            nodes_by_error.setdefault((failure.part, error), []).append(node.display_name)
    return [
        f"pyswarm's part {part} fails for it on {abridged(sorted(set(nodes)), MAX_NAMED)} ({error})"
        for (part, error), nodes in nodes_by_error.items()
    ]


def _part_problem(view: View, of_part: Sequence[NodeFailure], *, is_limited: bool) -> Problem:
    """Returns the problem of one part on one node, which fails as a whole or for some objects."""
    # The failure of the whole part comes first.
    node, failure = min(of_part, key=lambda found: (bool(found.failure.object_id), found.failure.since))
    title = f"The part {failure.part} of the {failure.process} on {node.display_name} keeps failing"
    cause = "It is tried again regularly. Until it succeeds, its work is not done."
    if failure.object_id:
        # An object that was removed has no name any more.
        objects = {_object_name(view, f) or f"{f.failure.object_kind} {f.failure.object_id}" for f in of_part}
        title += f" for {abridged(sorted(objects), MAX_NAMED)}"
        cause = "It is tried again regularly. What already runs stays as it is, and all other objects go on."
        if failure.process == "daemon":
            cause += " A service that has failed since the daemon's start may have no names or ports on this host."
    service_ids = {service_id for found in of_part for service_id in _service_ids(view, found)}
    services = filter(None, map(view.services.get, service_ids))
    return Problem(
        severity=Severity.ERROR,
        kind="node",
        subject_id=node.id,
        aspect=f"failure/{failure.process}/{failure.part}",
        name=node.display_name,
        title=title if is_limited and not failure.object_id else f"{title}: {failure.error}",
        since=failure.since,
        cause=cause,
        detail="" if is_limited else failure.detail,
        remedy=REPORT_REMEDY,
        commands=(SUPPORT_COMMAND,),
        affected=tuple(sorted(service.spec.name for service in services)),
    )


def _process_problem(node: Node, failure: Failure, error: str) -> Problem:
    """Returns the problem of a process that keeps crashing, or that has stopped for good."""
    name = node.display_name
    if failure.kind is FailureKind.CRASHES:
        severity, title, remedy = (
            Severity.WARNING,
            f"The {failure.process} on {name} keeps crashing",
            REPORT_REMEDY,
        )
        cause = f"It has crashed {failure.crashes} times in {CRASH_WINDOW_S / 60:g} minutes, and is restarted."
    else:
        severity, title = Severity.ERROR, f"The {failure.process} on {name} has stopped"
        cause = "It is not started again, as that would not help. It does not count for the quorum."
        remedy = f"Fix the error, and restart pyswarmd on {name}. {REPORT_REMEDY}"
    return Problem(
        severity=severity,
        kind="node",
        subject_id=node.id,
        aspect=f"{failure.kind.value}/{failure.process}",
        name=name,
        title=f"{title}: {error}" if error else title,
        since=failure.since,
        cause=cause,
        remedy=remedy,
        commands=(SUPPORT_COMMAND,),
    )


def _object_name(view: View, found: NodeFailure) -> str:
    """Returns the kind and name of the object for which a part fails, or an empty text if the view lacks it."""
    kind, object_id = found.failure.object_kind, found.failure.object_id
    if kind == "service" and (service := view.services.get(object_id)) is not None:
        return f"service {service.spec.name}"
    if kind == "task" and (task := view.tasks.get(object_id)) is not None:
        return f"task {task.name}"
    if kind == "network" and (network := view.networks.get(object_id)) is not None:
        return f"network {network.spec.name}"
    if (volume := _volume_of(view, found)) is not None:
        return f"volume {volume.spec.name}" if kind == "volume" else f"the backups of volume {volume.spec.name}"
    return ""


def _service_ids(view: View, found: NodeFailure) -> set[str]:
    """Returns the IDs of the services that the failure for one object concerns."""
    kind, object_id = found.failure.object_kind, found.failure.object_id
    if kind == "service":
        return {object_id}
    if kind == "task" and (task := view.tasks.get(object_id)) is not None:
        return {task.service_id}
    if kind == "network":
        return {task.service_id for task in view.tasks.by_network(object_id)}
    if kind == "certificate":
        return {service.id for service in view.services.values() if has_name_among(service, {object_id})}
    if (volume := _volume_of(view, found)) is not None:
        return {claim.service_id for claim in volume.claims}
    return set()


def _volume_of(view: View, found: NodeFailure) -> Volume | None:
    """Returns the volume for which, or for whose backups, a part fails. A host knows its volumes only by their
    names, and backups and standbys know them by their ``uid``.
    """
    if found.failure.object_kind not in ("volume", "backups"):
        return None
    reported = found.failure.object_id
    volume = view.volumes.get(reported) or view.volumes.get(volume_id(found.node.id, reported))
    return volume or next((other for other in view.volumes.values() if other.uid == reported), None)
