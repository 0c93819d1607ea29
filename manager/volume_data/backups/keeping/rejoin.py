"""Decides which backups a host has brought back when it leaves the swarm and joins again as a new node. Pure."""

from msgspec.structs import replace

from pyswarm.common.types import Node
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.volume_data.backups import records


def stranded_backups(view: View) -> list[Backup]:
    """Returns the newest backup of each repository on the disk of a node that is down or was removed."""
    on_disks = (backup for backup in records.listed(view) if backup.repository.node_id)
    return list({b.repository: b for b in on_disks if is_gone(view, b.repository.node_id)}.values())


def may_have_brought(node: Node, backup: Backup) -> bool:
    """Returns whether the node joined after the backup was made, so that it may be the host that keeps the backup,
    which has joined again under a new ID. An older node is another host, and may have copied the backup's files
    while it could read them.
    """
    return node.created_at > backup.created_at


def move_backups(repository: Repository, node_id: str, tx: Transaction) -> None:
    """Records that a repository's backups are on the node ``node_id``, for as many backups as fit into the
    transaction. No data is moved.
    """
    for backup in records.in_repository(tx.view, repository)[:MAX_CHANGES]:
        tx.update(replace(backup, repository=replace(repository, node_id=node_id)))
