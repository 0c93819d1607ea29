"""Finds unsent data for the status: the writes that stayed on a host when its volumes failed over from an older
copy. Pure.

The data that one failover has left of a project shares one problem, so that one command returns all of it. Copies
whose failover is not known, such as those of release 0.6, have a problem for each task.
"""

from collections.abc import Iterator, Mapping, Sequence, Set

from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.types import Node, VolumeInfo
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.naming import (
    display_name,
)
from pyswarm.manager.resources.volume_records.unsent_copies import UnsentCopy, paths_in_place
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.projects.unsent import (
    UnsentGroup,
    UnsentSet,
    by_size,
    failed_over_at,
    is_offered,
    spared_paths,
    unsent_sets,
    waiting_groups,
    why_not_returnable,
)

#: Begins the advice on how to delete unsent data, with which a remedy ends.
_ONCE_UNNEEDED = "Once you no longer need the data"


class _UnsentProblem(Problem, frozen=True, kw_only=True):
    """A problem of unsent data, with a remedy for notifications that clients do not get."""

    lasting_remedy: str


_MAX_IN_REMEDY = 2


def unsent_problems(
    view: View, listed: Mapping[str, Sequence[VolumeInfo]], reports: PathReports, renaming_ids: Set[str]
) -> Iterator[Problem]:
    """Yields warnings for the unsent data on nodes, unless the data was restored since.

    ``listed`` has the nodes' volumes with such data, by node ID. ``reports`` are their answers about host paths.
    The nodes in ``renaming_ids`` are left out for now, as the advice would cover only a part of a project.
    """
    node_ids = set(listed)
    for volume in view.volumes.values():
        if is_path(volume.spec.name):
            node_ids.update((volume.node_id, *(outdated.node_id for outdated in volume.outdated)))
    for node in map(view.nodes.get, sorted(node_ids - renaming_ids)):
        if node is None:
            continue
        for group in waiting_groups(view, unsent_sets(view, node.id, listed.get(node.id, ()), reports)):
            yield last_known(node, _problem(view, node, group))


def unsent_path_reports(view: View, present: PathReports, earlier: PathReports) -> PathReports:
    """Returns the nodes' last answers about the paths that failovers have left behind. A node that does not answer
    keeps its ``earlier`` answer.
    """
    found = {}
    for volume in view.volumes.values():
        for outdated in volume.outdated:
            key = volume_id(outdated.node_id, volume.spec.name)
            # The present answer of a node that is away may be from before the failover.
            reports = earlier if is_gone(view, outdated.node_id) or key not in present else present
            if key in reports:
                found[key] = reports[key]
    return found


def _problem(view: View, node: Node, group: UnsentGroup) -> Problem:
    waiting = by_size(view, [copy for copy in group.copies if not (copy.mark.is_returned or copy.is_empty)])
    # The problem's ID must not change when the sizes do.
    first = min((copy.source for copy in waiting), key=lambda source: source.spec.name)
    host, names = node.display_name, ", ".join(display_name(view, copy.volume) for copy in waiting)
    subject = f"Volume {names}" if len(waiting) == 1 else f"Volumes {names}"
    if group.project:
        subject = f"Project {group.project}"
    if is_offered(view, group.sets[0]):
        way_back, commands = _restore_advice(view, node, group)
    else:
        way_back, commands = _backup_advice(view, node, group.sets[0], waiting)
    if group.project and not _is_brief(view, waiting):
        removal = lasting = f"With --dry-run, the command lists the data on {host}, and how to delete it."
    else:
        removal = f"{_ONCE_UNNEEDED} on {host}, {_removal_advice(view, node, waiting)}."
        lasting = f"{_ONCE_UNNEEDED}, 'pyswarm status' shows how to delete it."
    services = dict.fromkeys(
        claim.service_name.removeprefix(f"{group.project}_") for copy in waiting for claim in copy.volume.claims
    )
    return _UnsentProblem(
        severity=Severity.WARNING,
        kind="volume",
        subject_id=first.id,
        aspect="unsent",
        name=on_host(host, first.spec.name),
        title=f"{subject} may lack writes that are only on {host}",
        cause=f"{', '.join(services) or 'The data'} failed over to older copies.",
        remedy=f"{way_back} {removal}",
        lasting_remedy=f"{way_back} {lasting}",
        commands=commands,
    )


def _is_brief(view: View, copies: Sequence[UnsentCopy]) -> bool:
    """Returns whether the copies are few, and none is anonymous, so that a remedy has room for their names."""
    volumes = [copy.volume for copy in copies]
    return len(volumes) <= _MAX_IN_REMEDY and all(display_name(view, v) == v.spec.name for v in volumes)


def _restore_advice(view: View, node: Node, group: UnsentGroup) -> tuple[str, tuple[str, ...]]:
    """Returns the advice on how to go back to the group's copies, and the command for that."""
    at = failed_over_at(group.copies)
    failover = "the failover" if at is None else f"the failover at {at:%Y-%m-%d %H:%M} UTC"
    advice = (
        f"Do nothing to keep the present data. Going back sets it aside, and undoes all writes since {failover}."
    )
    names = [group.short_name] if group.project else [copy.source.spec.name for copy in group.copies]
    refs = [on_host(view.nodes.ref_of(node.id), name) for name in names]
    return advice, (command_line("pyswarm volume restore-unsent", *refs),)


def _backup_advice(
    view: View, node: Node, unsent: UnsentSet, waiting: Sequence[UnsentCopy]
) -> tuple[str, tuple[str, ...]]:
    """Returns the advice on how to get files out of copies that cannot return, and the commands for that."""
    refs = [on_host(view.nodes.ref_of(node.id), copy.source.spec.name) for copy in waiting]
    backups = tuple(command_line("pyswarm volume backup", ref) for ref in refs)
    if obstacle := why_not_returnable(view, unsent):
        advice = f"The data cannot be restored as a whole, as {obstacle}. You can back it up and download files."
        return advice, backups
    return "The copies may be from several failovers. You can back them up and download files.", backups


def _removal_advice(view: View, node: Node, copies: Sequence[UnsentCopy]) -> str:
    """Returns a phrase that tells the user how to delete these volumes and host paths, in which ``node`` keeps the
    writes that a failover has left behind.
    """
    names, ways = [copy.source.spec.name for copy in copies], []
    if refs := [on_host(view.nodes.ref_of(node.id), name) for name in names if not is_path(name)]:
        ways.append(f"run {quoted_command('pyswarm volume rm', *refs)}")
    if paths := [name for name in names if is_path(name)]:
        spared = ", ".join(path for copy in copies for path in spared_paths(view, copy))
        exception = f", except for {spared}" if spared else ""
        ways.append(f"delete the files in {', '.join(paths)} on {node.display_name}{exception}")
    return " and ".join(ways)


def lasting_remedy(problem: Problem) -> str:
    """Returns a problem's remedy for a notification, without the advice on how to delete unsent data.

    A notification may be read after another failover. The path that it names may then have the present data.
    """
    return problem.lasting_remedy if isinstance(problem, _UnsentProblem) else problem.remedy


def fate_of_unsent(view: View, source_id: str, node_ids: Sequence[str]) -> str:
    """Returns what has become of a volume's unsent data on these nodes after its problem has ended, if that data
    may be lost. Otherwise returns an empty text.
    """
    record = view.volumes.get(source_id)
    if record is not None and not Dataset(record).is_missing_on_host:
        return ""
    marks = [record.set_aside] if record is not None else []
    for node_id in node_ids:
        marks += (copy.mark for copy in paths_in_place(view, node_id) if copy.source.id == source_id)
    if any(mark is not None and mark.is_returned for mark in marks):
        return ""
    return "The unsent data is gone from its host, or the volume to which it belonged has been removed."
