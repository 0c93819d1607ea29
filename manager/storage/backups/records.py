"""Finds backups, and the operations that use their repositories. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.text import excerpt
from pyswarm.common.types import NodeRole
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.storage.operations.steps import Wait, completed, data_of, unfinished
from pyswarm.manager.store.state import Transaction, View

#: The kinds of operations.
KINDS = ("backup", "restore", "replacement", "verification", "download", "pruning")
BACKUP, RESTORE, REPLACE, VERIFY, DOWNLOAD, PRUNE = KINDS


class RepositoryUser(msgspec.Struct, frozen=True, kw_only=True):
    """What the data of all these kinds begins with."""

    repository: Repository = Repository()
    #: The further volumes of a backup set.
    others: tuple["RepositoryUser", ...] = ()


class Place(NamedTuple):
    """An S3 store, or else the disk of a node."""

    store: str = ""
    node_id: str = ""


def place_of(repository: Repository) -> Place:
    """Where a repository is."""
    return Place(repository.store, repository.node_id)


def listed(view: View) -> list[Backup]:
    """The backups that were not removed, oldest first."""
    return sorted((b for b in view.backups.values() if not b.is_removed), key=lambda b: (b.made_at, b.id))


def existing(view: View, backups: Iterable[Backup]) -> list[Backup]:
    """Those that protect their volume: not the damaged ones, or those on the disk of a node that was removed."""
    return [b for b in backups if b.is_good and (b.repository.store or b.repository.node_id in view.nodes)]


def by_volume(backups: Iterable[Backup]) -> dict[str, list[Backup]]:
    """The backups by the ``uid`` of their volume, in their order."""
    found: dict[str, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.repository.volume_id, []).append(backup)
    return found


def by_repository(backups: Iterable[Backup]) -> dict[Repository, list[Backup]]:
    """The backups by their repository, in their order."""
    found: dict[Repository, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.repository, []).append(backup)
    return found


def in_repository(view: View, repository: Repository) -> list[Backup]:
    """Its backups with the removed ones, oldest first."""
    return sorted((b for b in view.backups.values() if b.repository == repository), key=lambda b: b.made_at)


def writable(view: View, repository: Repository) -> Repository:
    """The volume's repository in that store which takes the next backup: the latest, unless that is damaged."""
    first = replace(repository, generation=0)
    own = (b for b in view.backups.values() if replace(b.repository, generation=0) == first)
    generations = (backup.repository.generation + backup.is_repository_damaged for backup in own)
    return replace(repository, generation=max(generations, default=0))


def is_reachable(view: View, repository: Repository) -> bool:
    """Whether it is in an S3 store, or on a node that is up."""
    node = view.nodes.get(repository.node_id)
    return bool(repository.store) or (node is not None and not node.status.is_away)


def nearest_manager(view: View, repository: Repository, leader_id: str) -> str:
    """The manager whose disk has the repository, or else the leader."""
    holder = view.nodes.get(repository.node_id)
    is_manager = holder is not None and holder.spec.role is NodeRole.MANAGER and not holder.status.is_away
    return repository.node_id if is_manager else leader_id


def find_backup(view: View, ref: str) -> Backup:
    """The backup whose ID begins with ``ref``. Raises NotFound and InvalidArgument."""
    found = [backup for backup in listed(view) if ref and backup.id.startswith(ref)]
    if not found:
        raise NotFound(f"backup {excerpt(ref)} not found: 'pyswarm backup ls' lists the backups")
    if len(found) > 1:
        raise InvalidArgument(f"backup {ref} is ambiguous ({len(found)} matches found)")
    return found[0]


def stack_label(labels: dict[str, str]) -> dict[str, str]:
    """Only the label that names the stack, if there is one."""
    return {STACK_LABEL: labels[STACK_LABEL]} if STACK_LABEL in labels else {}


def uid_of(op: Operation) -> str:
    """The ``uid`` of the volume whose backups an unfinished operation uses; empty if it uses none."""
    return data_of(op, RepositoryUser).repository.volume_id if op.spec.kind in KINDS else ""


def uids_of(operations: Iterable[Operation]) -> set[str]:
    """As ``uid_of``, with all volumes of a backup set."""
    users = (data_of(op, RepositoryUser) for op in operations if op.spec.kind in KINDS)
    return {each.repository.volume_id for user in users for each in (user, *user.others)}


def wait_for_pruning(view: View, op: Operation) -> Wait | None:
    """Pruning moves data within a repository, so nothing else runs there meanwhile. It starts only when nothing
    does (``schedule.due_prunings``)."""
    is_pruned = uids_of([op]) & uids_of(other for other in unfinished(view) if other.spec.kind == PRUNE)
    return Wait("the deletion of old backups") if is_pruned else None


def awaiting_records(view: View) -> dict[Place, list[str]]:
    """The IDs of the operations that end once a store has their backups' records. Until then, a restored swarm
    would not find those backups."""
    waiting: dict[Place, list[str]] = {}
    for op in unfinished(view):
        if op.spec.kind == BACKUP and op.is_committed:
            waiting.setdefault(place_of(data_of(op, RepositoryUser).repository), []).append(op.id)
    return waiting


def finish(operation_ids: Sequence[str], error: str, tx: Transaction) -> None:
    """Ends such operations. ``error`` says why the records could not be written."""
    warnings = (
        (f"a restored swarm will not find this backup until its record is written: {error}",) if error else ()
    )
    for op in map(tx.view.operations.get, operation_ids):
        if op is not None and op.state is OperationState.RUNNING:
            tx.update(completed(replace(op, warnings=(*op.warnings, *warnings)), op.result))
