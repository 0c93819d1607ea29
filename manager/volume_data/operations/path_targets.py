"""Whether a recovery or a move may write to a path of a node, and how it makes room there. Pure.

The directory is the user's. So an outdated copy stays where it is until its place is needed, and is only renamed.
"""

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, Volume
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import OutdatedCopy
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.outdated import (
    MAX_REMEMBERED,
    forget_copy,
    outdated_on,
)
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.scheduler import policy_of
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run
from pyswarm.proto import jobs as actions

_MAX_PATH_CHARS = 4096
_MAX_REASON_CHARS = 400


def require_paths(view: View, node: Node, names: Iterable[str]) -> None:
    """Raises FailedPrecondition if the swarm must not have the node write to the paths among ``names``."""
    hostname, policy = node.description.hostname or node.id, policy_of(view.cluster)
    for path in filter(is_path, names):
        steps.require_upgraded(node, features.HOST_PATHS)
        limits = constraints.readable(tuple(policy.nodes.get("bind", ())))
        if "bind" not in policy.allowed or not constraints.fits(limits, node):
            raise FailedPrecondition(
                f"the swarm's policy allows no bind mount on {hostname}: allow that, or choose another node"
            )
        if inner := recorded_inside(view, node.id, path):
            raise FailedPrecondition(
                f"{on_host(hostname, path)} contains {inner[0].spec.name}, which has other data: "
                "move that away, or choose another node"
            )


def recorded_inside(view: View, node_id: str, path: str) -> list[Volume]:
    """The node's other records that lie in the path."""
    return [v for name, v in sorted(paths_on(view, node_id).items()) if name != path and is_within(name, path)]


def why_refused(view: View, node: Node, path: str, info: PathInfo, size_bytes: int) -> tuple[str, str] | None:
    """A cause and a remedy if, by its own report, the node would refuse that much data at the path."""
    ref = on_host(node.description.hostname, path)
    if reason := info.left_out or info.refusal or (info.share and "is on a network file system"):
        return f"{ref} {one_line(reason, _MAX_REASON_CHARS)}", "change that, or add a node"
    if info.state is PathState.DATA and not outdated_on(view, node.id, path):
        return f"{ref} has other data", "rename it there, or add a node"
    if size_bytes > info.free_bytes:
        return f"{ref} has no room for {human_bytes(size_bytes)}", "free some space there, or add a node"
    return None


def making_room(
    view: View,
    op: Operation,
    node_id: str,
    names: Iterable[str],
    on_error: Callable[[str], Operation] | None = None,
) -> Run | None:
    """The step that renames the node's outdated copy of one of the paths; None once there is none."""
    path = next((name for name in names if is_path(name) and outdated_on(view, node_id, name)), "")
    if not path:
        return None
    node, copies = view.nodes.find(node_id), outdated_on(view, node_id, path)

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        for volume, copy in copies:
            forget_copy(tx, volume.uid, copy)
        kept = one_line(steps.result_of(actions.SET_ASIDE_BY_NAME, results[0]), _MAX_PATH_CHARS)
        note = f"the outdated data in {on_host(node.description.hostname, path)} is kept there as {kept}"
        return steps.advanced(op, op.step, warnings=(*op.warnings, note) if kept else op.warnings)

    order = ReplicaOrder(uid=copies[0][0].uid, name=path, epoch=copies[0][1].epoch + 1)
    return Run([Order.of(node_id, actions.SET_ASIDE_BY_NAME, order)], then, on_error)


def note_inner_copies(tx: Transaction, former: Volume, node_id: str) -> None:
    """A path that has got to another node has taken along what lies in it. For a path with a record of its own,
    that is an outdated copy."""
    for inner in recorded_inside(tx.view, former.node_id, former.spec.name) if is_path(former.spec.name) else ():
        copy = OutdatedCopy(node_id=node_id, epoch=inner.replication.epoch, seen_at=tx.now)
        others = (each for each in inner.outdated if each.node_id != node_id)
        tx.update(replace(inner, outdated=(*others, copy)[-MAX_REMEMBERED:]))
