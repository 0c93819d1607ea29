"""Finds unsent data for the status: the writes that stayed on a host when its volumes failed over from an older
copy. Pure.

The volumes and paths that one task writes share one problem.
"""

from collections.abc import Iterator, Mapping, Sequence

from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.text import abridged
from pyswarm.common.types import Node
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import MAX_NAMED
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.projects.data import shown
from pyswarm.manager.volume_data.projects.unsent import (
    UnsentCopy,
    UnsentSet,
    has_returned,
    latest_copies,
    spared_paths,
    unsent_sets,
    why_not_returnable,
)


def unsent_problems(view: View, names: Mapping[str, Sequence[str]], reports: PathReports) -> Iterator[Problem]:
    """Yields a warning for the writes that a failover has left behind on a node, unless they were restored since,
    or the node's agent does not report. The volumes that one task writes share one warning.

    ``names`` are the names of the volumes in which nodes keep such writes (``NAME-unsent``), by node ID.
    ``reports`` are the nodes' answers about host paths.
    """
    node_ids = set(names)
    for volume in view.volumes.values():
        if is_path(volume.spec.name):
            node_ids.update((volume.node_id, *(outdated.node_id for outdated in volume.outdated)))
    for node in map(view.nodes.get, sorted(node_ids)):
        if node is None or node.status.is_away:
            continue
        for unsent in unsent_sets(view, node.id, names.get(node.id, ()), reports):
            if waiting := [copy for copy in unsent.copies if not has_returned(view, copy)]:
                yield _problem(view, node, unsent, waiting)


def _problem(view: View, node: Node, unsent: UnsentSet, waiting: Sequence[UnsentCopy]) -> Problem:
    names = [copy.source.spec.name for copy in waiting]
    subject, verb = ("Volume", "has") if len(names) == 1 else ("Volumes", "have")
    # A path has the same name on both hosts.
    continued = {
        shown(view, copy.volume) if is_path(copy.volume.spec.name) else copy.volume.spec.name for copy in waiting
    }
    way_back, commands = _restore_advice(view, node, unsent, waiting)
    return Problem(
        id=f"volume/{waiting[0].source.id}/unsent",
        severity=Severity.WARNING,
        kind="volume",
        name=on_host(node.display_name, names[0]),
        title=(
            f"{subject} {abridged(names, MAX_NAMED)} on {node.display_name} {verb} writes that "
            f"{abridged(sorted(continued), MAX_NAMED)} may lack"
        ),
        cause="After a failover, the service has continued on another host from an older copy of the data. "
        f"Whatever was written on {node.display_name} after that copy is only there, and nothing merges it into "
        "the present data.",
        remedy=f"{way_back} Once you no longer need the data on {node.display_name}, "
        f"{_removal_advice(view, node, waiting)}.",
        commands=commands,
    )


def _restore_advice(
    view: View, node: Node, unsent: UnsentSet, waiting: Sequence[UnsentCopy]
) -> tuple[str, tuple[str, ...]]:
    """Returns the advice on how to get back the writes that a failover has left behind on ``node``, and the
    commands for that. ``unsent`` has that data for the volumes which one task writes, and ``waiting`` is the part
    of it that was not restored yet.
    """
    host = view.nodes.ref_of(node.id)
    obstacle, latest = why_not_returnable(view, unsent), latest_copies(unsent)
    if not obstacle and any(copy in waiting for copy in latest):
        refs = [on_host(host, copy.source.spec.name) for copy in latest]
        restore = command_line("pyswarm volume restore-unsent", *refs)
        advice = f"The command below switches back to the data on {node.display_name}, and keeps the present data."
        return advice, (restore,)
    refs = [on_host(host, copy.source.spec.name) for copy in waiting]
    backups = tuple(command_line("pyswarm volume backup", ref) for ref in refs[:MAX_NAMED])
    if obstacle:
        advice = f"The data cannot be restored as a whole, as {obstacle}. You can back it up and download files."
        return advice, backups
    return "The copies are from several failovers. You can back them up and download files.", backups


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
        ways.append(f"delete the files in {abridged(paths, MAX_NAMED)} on {node.display_name}{exception}")
    return " and ".join(ways)
