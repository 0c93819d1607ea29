"""Frees a host path on a node for a recovery or a move, by renaming the outdated copy there: the data that was
left behind when the path last went to another node. Pure.

The directory is the user's. So an outdated copy stays where it is until its place is needed, and is only renamed.
"""

import posixpath
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.text import one_line
from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.replacement import kept_stem
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import OutdatedCopy
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import put_volume
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import (
    MAX_REMEMBERED,
    forget_copy,
    mark_of,
    outdated_on,
)
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.restorability import recorded_inside
from pyswarm.manager.volume_data.operations.steps import Order, Run
from pyswarm.proto import jobs as actions

_MAX_PATH_CHARS = 4096


def making_room(
    view: View,
    op: Operation,
    node_id: str,
    names: Iterable[str],
    on_error: Callable[[PyswarmError], Operation] | None = None,
) -> Run | None:
    """Returns the step that frees one of the host paths in ``names`` on the node, by renaming the outdated data
    that was left there when the path went to another node. Returns None once no such data is left.
    """
    path = next((name for name in names if is_path(name) and outdated_on(view, node_id, name)), "")
    if not path:
        return None
    node, copies = view.nodes.find(node_id), outdated_on(view, node_id, path)

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        for volume, copy in copies:
            forget_copy(tx, volume.uid, copy)
        kept = one_line(steps.result_of(actions.SET_ASIDE_BY_NAME, results[0]), _MAX_PATH_CHARS)
        for volume, copy in copies:
            if copy.is_unsent and _is_renamed(path, kept):
                _record_unsent(tx, volume, copy, kept)
        note = f"the outdated data in {on_host(node.description.hostname, path)} is kept there as {kept}"
        return steps.advanced(op, op.step, warnings=(*op.warnings, note) if kept else op.warnings)

    order = ReplicaOrder(uid=copies[0][0].uid, name=path, epoch=copies[0][1].epoch + 1)
    if _returns_with_other_data(view, *copies[0]):
        order = replace(order, keeps_empty_on=copies[0][1].mount_point)
    return Run([Order.of(node_id, actions.SET_ASIDE_BY_NAME, order)], then, on_error)


def _returns_with_other_data(view: View, volume: Volume, copy: OutdatedCopy) -> bool:
    """Returns whether other unsent data may be unable to return without this copy, even if the copy is empty."""
    is_waiting = copy.is_unsent and not mark_of(volume, copy).is_returned
    return is_waiting and volume.id in view.volumes and len(group_of(view, volume).volumes) > 1


def _is_renamed(path: str, kept: str) -> bool:
    """Returns whether ``kept``, which a node has answered, is a place where the old data of ``path`` may be."""
    stems = (kept_stem(path, is_mount_point=False), kept_stem(path, is_mount_point=True))
    return any(
        kept.startswith(f"{stem}-") and posixpath.dirname(kept) == posixpath.dirname(stem) for stem in stems
    )


def _record_unsent(tx: Transaction, volume: Volume, copy: OutdatedCopy, kept: str) -> None:
    """Stores a record for the unsent data of a path, which is now at ``kept``. Nodes list no paths, so the swarm
    would otherwise forget it.
    """
    record = Volume(
        id=volume_id(copy.node_id, kept),
        spec=VolumeSpec(name=kept, labels=volume.spec.labels),
        node_id=copy.node_id,
        uid=new_id(),
        has_data=True,
        set_aside=mark_of(volume, copy),
    )
    put_volume(tx, record)


def note_inner_copies(tx: Transaction, former: Volume, node_id: str) -> None:
    """Records that the node has an outdated copy of each host path that lies inside the path ``former`` and has a
    ``Volume`` object of its own. Call it when ``former`` is moved to or restored on that node, as it takes their
    files along.
    """
    if not is_path(former.spec.name):
        return
    for inner in recorded_inside(tx.view, former.node_id, former.spec.name):
        copy = OutdatedCopy(node_id=node_id, epoch=inner.replication.epoch, seen_at=tx.now)
        others = (outdated for outdated in inner.outdated if outdated.node_id != node_id)
        tx.update(replace(inner, outdated=(*others, copy)[-MAX_REMEMBERED:]))
