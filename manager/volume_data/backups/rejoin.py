"""Decides which backups a host has brought back that has left the swarm and joined again as a new node. Pure."""

from msgspec.structs import replace

from pyswarm.common.types import Node
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.resources.volume_records.stranded import is_gone
from pyswarm.manager.volume_data.backups import records


def stranded_backups(view: View) -> list[Backup]:
    """The newest backup of each repository on the disk of a node that is gone."""
    on_disks = (backup for backup in records.listed(view) if backup.repository.node_id)
    return list({b.repository: b for b in on_disks if is_gone(view, b.repository.node_id)}.values())


def may_have_brought(node: Node, backup: Backup) -> bool:
    """Nodes that were there before are other hosts, and may have read the backup's files."""
    return node.created_at > backup.created_at


def move_backups(repository: Repository, node_id: str, tx: Transaction) -> None:
    """Notes for some of a repository's backups that they are on that node."""
    for backup in records.in_repository(tx.view, repository)[:MAX_CHANGES]:
        tx.update(replace(backup, repository=replace(repository, node_id=node_id)))
