"""Finds the copies that are set aside, and that their host cannot keep safe or usable. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from pyswarm.common.command_lines import command_line
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, VolumeInfo
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.removal_messages import name_taken_by_other
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.resources.volume_records import volume_id

_MAX_NAME_CHARS = 255


def set_aside_problems(view: View, listed: Mapping[str, Sequence[VolumeInfo]]) -> Iterator[Problem]:
    """Yields a warning for each of the ``listed`` copies, by node ID, that is unsheltered or has lost its name."""
    for node_id, copies in sorted(listed.items()):
        if (node := view.nodes.get(node_id)) is not None:
            yield from (last_known(node, problem) for problem in _problems(view, node, copies))


def _problems(view: View, node: Node, copies: Sequence[VolumeInfo]) -> Iterator[Problem]:
    for copy in copies:
        name, host = one_line(copy.name, _MAX_NAME_CHARS), node.display_name
        if copy.is_name_taken:
            yield Problem(
                severity=Severity.WARNING,
                kind="volume",
                subject_id=volume_id(node.id, name),
                aspect="name",
                name=on_host(host, name),
                title=f"Containers on {host} cannot mount the copy {name}",
                cause="The copy's files are intact, but the engine has other files under its name.",
                remedy=sentence(name_taken_by_other(name, host)),
            )
        if copy.is_unsheltered:
            yield Problem(
                severity=Severity.WARNING,
                kind="volume",
                subject_id=volume_id(node.id, name),
                aspect="unsheltered",
                name=on_host(host, name),
                title=f"A prune on the engine of {host} would delete the copy {name}",
                cause="The copy is set aside, but cannot be moved out of the engine's volumes, because they "
                "are on another mount than the engine's root directory.",
                remedy="Do not prune volumes on the engine's own socket of that host. Back the copy up if you "
                "need its data, and then remove it.",
                commands=(command_line("pyswarm volume backup", on_host(view.nodes.ref_of(node.id), name)),),
            )
