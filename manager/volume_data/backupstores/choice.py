"""Chooses where a volume's backup goes: to an S3 bucket, or to the disk of a node. Pure."""

import hashlib
import math
from collections.abc import Iterator
from typing import NamedTuple

from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, NodeAvailability, NodeRole, NodeState
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import is_gone


def stores_of(view: View) -> BackupStores:
    """Returns the swarm's S3 backup stores and its recovery key."""
    return view.cluster.backup_stores if view.cluster is not None else BackupStores()


def require_store(view: View, name: str) -> BackupStore:
    """Returns the S3 backup store of that name, which is to get backups. Raises NotFound, or FailedPrecondition if
    the store is read-only.
    """
    store = find_store(view, name)
    if store.is_read_only:
        raise FailedPrecondition(f"backup store {name} is read-only: choose another store for backups")
    return store


def find_store(view: View, name: str) -> BackupStore:
    """Returns the S3 backup store of that name, which may be read-only. Raises NotFound."""
    for store in (*stores_of(view).stores, *stores_of(view).read_only):
        if store.name == name:
            return store
    raise NotFound(f"backup store {excerpt(name)} not found: 'pyswarm backup store ls' lists the stores")


class StoreChoice(NamedTuple):
    """The restic repository that was chosen for a backup, with a ``warning`` for the user or an empty text.

    ``has_room`` says whether the chosen node has as much free space as the backup is expected to add, and is
    always True for an S3 store. A node without room is still the best place, as a backup may be smaller than its
    files.
    """

    repository: Repository
    has_room: bool = True
    warning: str = ""


def choose_repository(
    view: View,
    volume_id: str,
    volume_node_id: str,
    store_name: str = "",
    previous: Backup | None = None,
    size_bytes: int = 0,
) -> StoreChoice:
    """Chooses the repository for the next backup of a volume of that size. Raises NotFound for an unknown
    ``store_name``.

    Without a name it is the first S3 store, or else another node's disk, or else the volume's own host. Among
    nodes, those with room go first, then managers, and then nodes that are not drained. Of equal nodes, one that
    has the ``previous`` backup is preferred, so that the backup is incremental.
    """
    stores = (require_store(view, store_name),) if store_name else stores_of(view).stores
    if stores:
        return StoreChoice(Repository(store=stores[0].name, volume_id=volume_id))
    stored_bytes = {}
    if previous is not None:
        copies = (b for b in view.backups.values() if b.original_id == previous.original_id and b.is_good)
        stored_bytes = {copy.repository.node_id: copy.snapshot.size_bytes for copy in (previous, *copies)}

    def has_room(node_id: str) -> bool:
        return free_bytes(view, node_id) > max(size_bytes - stored_bytes.get(node_id, 0), 0)

    def rank(node: Node) -> tuple[bool, bool, bool, bool, bytes]:
        return (
            not has_room(node.id),
            node.spec.role is not NodeRole.MANAGER,
            node.spec.availability is NodeAvailability.DRAIN,
            node.id not in stored_bytes,
            # The hash spreads the volumes over equal nodes.
            hashlib.sha256(f"{volume_id} {node.id}".encode()).digest(),
        )

    if (best := min(other_hosts(view, volume_node_id), key=rank, default=None)) is not None:
        return StoreChoice(Repository(node_id=best.id, volume_id=volume_id), has_room(best.id))
    warning = (
        "the backup is on the same host as the volume, and is lost with it: no other node can keep it. "
        "Add a node, or a store with 'pyswarm backup store add'"
    )
    return StoreChoice(Repository(node_id=volume_node_id, volume_id=volume_id), has_room(volume_node_id), warning)


def free_bytes(view: View, node_id: str) -> float:
    """Returns how much of a node's disk backups may take, above the space that the node keeps free. It is infinite
    if the node has not reported its space.
    """
    node = view.nodes.get(node_id)
    space = node.description.volume_space if node is not None else None
    return math.inf if space is None else space.free_bytes


def has_other_host(view: View, volume_node_id: str) -> bool:
    """Returns whether any node other than the volume's own can keep backups now."""
    return any(other_hosts(view, volume_node_id))


def is_elsewhere(view: View, repository: Repository, volume_node_id: str) -> bool:
    """Returns whether the repository could be read after the loss of the volume's host: it is in an S3 store, or
    on another node that is up.
    """
    is_other = repository.node_id != volume_node_id and not is_gone(view, repository.node_id)
    return bool(repository.store) or is_other


def other_hosts(view: View, volume_node_id: str) -> Iterator[Node]:
    """Yields the nodes that can keep backups now, except the volume's own."""
    return (node for node in view.nodes.values() if node.id != volume_node_id and keeps_backups(node))


def keeps_backups(node: Node) -> bool:
    """Returns whether the node's state lets it take backups onto its disk now. Its free space is not
    considered.
    """
    # After an election nodes are disconnected for a moment, which is no reason to begin a full copy elsewhere.
    return node.status.state in (NodeState.READY, NodeState.DISCONNECTED)
