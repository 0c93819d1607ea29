"""Finds the outdated copies of volumes that a user's own container still mounts, for the status. Pure.

An outdated copy is the data that a node still has after the volume has continued on another node. The swarm cannot
rename such a copy, to free the volume's name, while it is mounted.
"""

from collections.abc import Iterator, Mapping, Sequence

from pyswarm.common.text import abridged, one_line
from pyswarm.common.types import Node
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.types.volume import ForeignUse
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import MAX_NAMED
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.moved_out import can_move_out, is_used_by_compose
from pyswarm.manager.resources.volume_records.outdated import outdated_copies

_MAX_NAME_CHARS = 128


def outdated_use_problems(view: View, uses: Mapping[str, Mapping[str, ForeignUse]]) -> Iterator[Problem]:
    """Yields a warning for each outdated copy of a volume that containers outside the swarm still use. ``uses``
    has the nodes' reports, by node ID and volume name.

    A copy is left out if the swarm records a volume of that name on the copy's node, or is about to hand the
    volume back to Docker Compose.
    """
    problems: dict[str, Problem] = {}
    for volume, copy in outdated_copies(view):
        name, node, report = volume.spec.name, view.nodes.get(copy.node_id), uses.get(copy.node_id, {})
        containers = report.get(name, ForeignUse()).containers
        if node is None or not containers or volume_id(node.id, name) in view.volumes:
            continue
        if is_used_by_compose(volume, report, view.services.get) and can_move_out(view, volume):
            continue  # the swarm is about to let go of this volume
        problem = last_known(node, _problem(node, name, containers))
        problems[problem.id] = problem
    yield from problems.values()


def _problem(node: Node, name: str, containers: Sequence[str]) -> Problem:
    hostname = node.display_name
    named = abridged([one_line(container, _MAX_NAME_CHARS) for container in containers], MAX_NAMED)
    users = f"Container {named} uses" if len(containers) == 1 else f"Containers {named} use"
    remedy = f"Remove {named} on {hostname} with 'docker rm --force'."
    if not is_path(name):
        remedy += f" The swarm then keeps the outdated data as {name}-unsent."
    return Problem(
        severity=Severity.WARNING,
        kind="volume",
        subject_id=volume_id(node.id, name),
        aspect="outdated",
        name=on_host(hostname, name),
        title=f"{users} an outdated copy of {name} on {hostname}",
        cause="The current data is on another host. No task starts on this copy, and nothing backs it up.",
        remedy=remedy,
    )
