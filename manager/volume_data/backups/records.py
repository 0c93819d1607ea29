"""Finds backups, and the operations that use their repositories. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import NodeRole
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.path_stacks import STACKS_LABEL
from pyswarm.manager.volume_data.operations.steps import Wait, completed, data_of, unfinished

#: The kinds of operations.
KINDS = ("backup", "restore", "replacement", "verification", "download", "pruning", "copy")
BACKUP, RESTORE, REPLACE, VERIFY, DOWNLOAD, PRUNE, COPY = KINDS
#: The first step of a copy to a host that has none of the volume's backups.
CREATING = "creating a repository"
_MAX_NAMES = 5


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
    """The backups that were not removed, oldest first, with each of their copies."""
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


def by_original(backups: Iterable[Backup]) -> dict[str, list[Backup]]:
    """The copies of each backup by the ID that users know, in their order."""
    found: dict[str, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.original_id, []).append(backup)
    return found


def all_copies(view: View, backup: Backup) -> list[Backup]:
    """The copies of a backup that were not removed, itself among them."""
    return [b for b in view.backups.values() if b.original_id == backup.original_id and not b.is_removed]


def distinct(view: View, backups: Iterable[Backup]) -> list[Backup]:
    """One copy of each backup, in their order: the best to read, and then one that would outlast its volume."""
    homes = {volume.uid: volume.node_id for volume in view.volumes.values()}

    def rank(copy: Backup) -> tuple[bool, ...]:
        where = copy.repository
        return (
            copy.may_be_intact and is_reachable(view, where),
            copy.may_be_intact and where.node_id in view.nodes,
            copy.is_good,
            where.node_id != homes.get(where.volume_id),
            not copy.copy_of,
        )

    return [max(copies, key=rank) for copies in by_original(backups).values()]


def removed(view: View, backups: Iterable[Backup]) -> list[Backup]:
    """All copies of these backups as they are after their removal."""
    copies = by_original(listed(view))
    return [
        replace(copy, is_removed=True) if copy.id == backup.id else dropped(copy)
        for backup in backups
        for copy in copies[backup.original_id]
    ]


def dropped(copy: Backup) -> Backup:
    """A copy after its removal, which is not that of its backup."""
    return replace(copy, is_removed=True, is_dropped=True)


def by_repository(backups: Iterable[Backup]) -> dict[Repository, list[Backup]]:
    """The backups by their repository, in their order."""
    found: dict[Repository, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.repository, []).append(backup)
    return found


def in_repository(view: View, repository: Repository) -> list[Backup]:
    """Its backups with the removed ones, oldest first."""
    return sorted((b for b in view.backups.values() if b.repository == repository), key=lambda b: b.made_at)


def writable(view: View, repository: Repository, backups: Sequence[Backup] = ()) -> Repository:
    """The volume's repository in that store which takes the next backup: the latest, unless that is damaged.
    ``backups`` are all of the volume, if they are at hand."""
    first = replace(repository, generation=0)
    own = (b for b in backups or view.backups.values() if replace(b.repository, generation=0) == first)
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
    """The best copy of the backup whose ID begins with ``ref``. Raises NotFound and InvalidArgument."""
    known = view.backups.get(ref)
    prefix = known.original_id if known is not None else ref
    found = distinct(view, (backup for backup in listed(view) if ref and backup.original_id.startswith(prefix)))
    if not found:
        raise NotFound(f"backup {excerpt(ref)} not found: 'pyswarm backup ls' lists the backups")
    if len(found) > 1:
        raise InvalidArgument(f"backup {ref} is ambiguous ({len(found)} matches found)")
    return found[0]


def stack_label(labels: dict[str, str]) -> dict[str, str]:
    """Returns only the labels that say to which stacks a volume or path belongs."""
    return {key: text for key, text in labels.items() if key in (STACK_LABEL, STACKS_LABEL)}


def summary(backups: Sequence[Backup]) -> str:
    """``3 backups of app_data, app_logs``, for messages."""
    names = abridged(sorted({backup.spec.name for backup in backups}), _MAX_NAMES)
    return f"{len(backups)} backup{'s' if len(backups) > 1 else ''} of {names}"


def uid_of(op: Operation) -> str:
    """The ``uid`` of the volume whose backups an unfinished operation uses; empty if it uses none."""
    return data_of(op, RepositoryUser).repository.volume_id if op.spec.kind in KINDS else ""


def uids_of(operations: Iterable[Operation]) -> set[str]:
    """As ``uid_of``, with all volumes of a backup set."""
    return {each.volume_id for each in repositories_of(operations)}


def repositories_of(operations: Iterable[Operation]) -> list[Repository]:
    """The repositories that unfinished operations use."""
    users = (data_of(op, RepositoryUser) for op in operations if op.spec.kind in KINDS)
    return [each.repository for user in users for each in (user, *user.others)]


def wait_for_pruning(view: View, op: Operation) -> Wait | None:
    """Pruning moves data within a repository, so nothing else runs there meanwhile. It starts only when nothing
    does (``schedule.due_prunings``). A backup also waits while a copy creates a repository, which two restics
    would give two keys."""
    uids, running = uids_of([op]), unfinished(view)
    if uids & uids_of(other for other in running if other.spec.kind == PRUNE):
        return Wait("the deletion of old backups")
    is_created = op.spec.kind == BACKUP and uids & uids_of(other for other in running if other.step == CREATING)
    return Wait("a copy of earlier backups") if is_created else None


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
