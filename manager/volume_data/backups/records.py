"""Finds backups among the swarm's stored objects, and the operations that use their restic repositories. Pure."""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from itertools import pairwise
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Stage
from pyswarm.common.docker.labels import STACK_LABEL, STACKS_LABEL
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import NodeRole
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.operations.steps import DRILL_KINDS, WaitForChange, completed, data_of, unfinished

_OWN_KINDS = ("backup", "restore", "replacement", "verification", "download", "pruning", "copy", "comparison")
BACKUP, RESTORE, REPLACE, VERIFY, DOWNLOAD, PRUNE, COPY, COMPARE = _OWN_KINDS
#: The kinds of operations that use repositories of backups.
KINDS = (*_OWN_KINDS, *DRILL_KINDS)
#: How long a node may be down before the backups on its disk count as lost. A reboot is no reason to make them all
#: again elsewhere.
_HOLDER_LOST_AFTER = timedelta(minutes=2)
_MAX_NAMES = 5


class RepositoryUser(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that name the repositories which an operation uses. The stored data of each operation of
    ``KINDS`` has them. For an operation that copies backups, they name only the source.
    """

    repository: Repository = Repository()
    #: The further volumes of a backup set or of a drill.
    others: tuple["RepositoryUser", ...] = ()


class Place(NamedTuple):
    """A place where backups are kept: the S3 store of that name, or else the disk of that node."""

    store: str = ""
    node_id: str = ""


def place_of(repository: Repository) -> Place:
    """Returns the S3 store or the node that has a repository."""
    return Place(repository.store, repository.node_id)


def listed(view: View) -> list[Backup]:
    """Returns the backups that were not removed, oldest first. A backup on two hosts has an entry for each
    copy.
    """
    return sorted((b for b in view.backups.values() if not b.is_removed), key=lambda b: (b.made_at, b.id))


def existing(view: View, backups: Iterable[Backup]) -> list[Backup]:
    """Returns the backups that still protect their volume: those that are good, and are in an S3 store or on a
    node that was not removed.
    """
    return [b for b in backups if b.is_good and (b.repository.store or b.repository.node_id in view.nodes)]


def by_volume(backups: Iterable[Backup]) -> dict[str, list[Backup]]:
    """Groups backups by the ``uid`` of their volume, and keeps their order."""
    found: dict[str, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.repository.volume_id, []).append(backup)
    return found


def by_original(backups: Iterable[Backup]) -> dict[str, list[Backup]]:
    """Groups backups by ``original_id``, the ID that users see and that all copies of a backup on different hosts
    share, and keeps their order.
    """
    found: dict[str, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.original_id, []).append(backup)
    return found


def all_copies(view: View, backup: Backup) -> list[Backup]:
    """Returns the backup's copies on all hosts, the given one among them, except those that are marked as
    removed.
    """
    return [b for b in view.backups.values() if b.original_id == backup.original_id and not b.is_removed]


def distinct(view: View, backups: Iterable[Backup]) -> list[Backup]:
    """Returns one copy of each backup, and keeps their order. It prefers a copy that is intact and reachable, and
    then a copy that is not on its volume's host.
    """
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
    """Returns all copies of these backups, marked as removed, for the caller to store."""
    copies = by_original(listed(view))
    return [
        replace(copy, is_removed=True) if copy.id == backup.id else dropped(copy)
        for backup in backups
        for copy in copies[backup.original_id]
    ]


def dropped(copy: Backup) -> Backup:
    """Returns one copy of a backup marked as dropped: the copy is deleted, but that does not remove the backup's
    other copies.
    """
    return replace(copy, is_removed=True, is_dropped=True)


def by_repository(backups: Iterable[Backup]) -> dict[Repository, list[Backup]]:
    """Groups backups by their repository, and keeps their order."""
    found: dict[Repository, list[Backup]] = {}
    for backup in backups:
        found.setdefault(backup.repository, []).append(backup)
    return found


def repository_bytes(backups: Sequence[Backup]) -> int:
    """Estimates the size of the data in a repository with these backups, which are sorted by age.

    The oldest backup counts in full, and each later backup with what it has added. That leaves out what expired
    backups in between have added, so a backup counts at least with the growth since the backup before it.
    """
    size_bytes = backups[0].snapshot.size_bytes
    for earlier, later in pairwise(backup.snapshot for backup in backups):
        size_bytes += max(later.added_bytes, later.size_bytes - earlier.size_bytes)
    return size_bytes


def in_repository(view: View, repository: Repository) -> list[Backup]:
    """Returns the backups in a repository, oldest first, including the removed backups."""
    return sorted((b for b in view.backups.values() if b.repository == repository), key=lambda b: b.made_at)


def writable(view: View, repository: Repository, backups: Sequence[Backup] = ()) -> Repository:
    """Returns the restic repository that takes the volume's next backup, in the same S3 store or on the same node
    as ``repository``. That is the volume's latest repository there or, if it is damaged, a new one with the next
    ``generation`` number.

    A caller that has all backups of the volume passes them as ``backups``, which saves a search.
    """
    first = replace(repository, generation=0)
    own = (b for b in backups or view.backups.values() if replace(b.repository, generation=0) == first)
    generations = (backup.repository.generation + backup.is_repository_damaged for backup in own)
    return replace(repository, generation=max(generations, default=0))


def is_reachable(view: View, repository: Repository) -> bool:
    """Returns whether the repository is in an S3 store, or on a node that is up."""
    node = view.nodes.get(repository.node_id)
    return bool(repository.store) or (node is not None and not node.status.is_away)


def nearest_manager(view: View, repository: Repository, leader_id: str) -> str:
    """Returns the ID of the node whose disk has the repository if that is a manager and is up, and else
    ``leader_id``.
    """
    holder = view.nodes.get(repository.node_id)
    is_manager = holder is not None and holder.spec.role is NodeRole.MANAGER and not holder.status.is_away
    return repository.node_id if is_manager else leader_id


def find_backup(view: View, ref: str, foreign: Iterable[Backup] = ()) -> Backup:
    """Returns the best copy (intact and reachable, if possible) of the backup whose ID begins with ``ref``, or one
    of whose copies has the ID ``ref``. The ``foreign`` backups are searched too. Raises NotFound, or
    InvalidArgument if several backups match.
    """
    known = view.backups.get(ref)
    prefix = known.original_id if known is not None else ref
    found = distinct(
        view, (backup for backup in (*listed(view), *foreign) if ref and backup.original_id.startswith(prefix))
    )
    if not found:
        raise NotFound(f"backup {excerpt(ref)} not found: 'pyswarm backup ls' lists the backups")
    if len(found) > 1:
        raise InvalidArgument(f"backup {ref} is ambiguous ({len(found)} matches found)")
    return found[0]


def stack_label(labels: dict[str, str]) -> dict[str, str]:
    """Returns only the labels that say to which stacks a volume or path belongs."""
    return {key: text for key, text in labels.items() if key in (STACK_LABEL, STACKS_LABEL)}


def summary(backups: Sequence[Backup]) -> str:
    """Returns a text such as ``3 backups of app_data, app_logs``, for messages."""
    names = abridged(sorted({backup.spec.name for backup in backups}), _MAX_NAMES)
    return f"{len(backups)} backup{'s' if len(backups) > 1 else ''} of {names}"


def uid_of(op: Operation) -> str:
    """Returns the ``uid`` of the volume whose backups an unfinished operation uses, or an empty text if it uses
    none. For a backup of several volumes, it is that of the first.
    """
    return data_of(op, RepositoryUser).repository.volume_id if op.spec.kind in KINDS else ""


def uids_of(operations: Iterable[Operation]) -> set[str]:
    """Returns the ``uid`` of each volume whose backups these unfinished operations use, including all volumes of
    an operation that backs up several.
    """
    return {repository.volume_id for repository in repositories_of(operations)}


def repositories_of(operations: Iterable[Operation]) -> list[Repository]:
    """Returns the repositories that these unfinished operations use. Of an operation that copies backups, only the
    source is included.
    """
    users = (data_of(op, RepositoryUser) for op in operations if op.spec.kind in KINDS)
    return [member.repository for user in users for member in (user, *user.others)]


def wait_for_pruning(view: View, op: Operation) -> WaitForChange | None:
    """Returns a ``WaitForChange`` if the operation must not use its restic repositories yet, and else None.

    Pruning moves data within a repository, so other operations on the volume's backups wait for it. It starts only
    while none of them runs (``schedule.due_prunings``). A backup also waits while an operation that copies the
    volume's backups creates a repository, as two restic processes would give that repository two keys.
    """
    uids, running = uids_of([op]), unfinished(view)
    if uids & uids_of(other for other in running if other.spec.kind == PRUNE):
        return WaitForChange("the deletion of old backups")
    is_created = op.spec.kind == BACKUP and uids & uids_of(
        other for other in running if other.stage is Stage.CREATING_REPOSITORY
    )
    return WaitForChange("a copy of earlier backups") if is_created else None


def awaiting_records(view: View) -> dict[Place, list[str]]:
    """Returns, by backup store, the IDs of the backup operations that only wait for the files that describe their
    backups to be written there. Until then, a restored swarm would not find those backups.
    """
    waiting: dict[Place, list[str]] = {}
    for op in unfinished(view):
        if op.spec.kind == BACKUP and op.is_committed:
            waiting.setdefault(place_of(data_of(op, RepositoryUser).repository), []).append(op.id)
    return waiting


def finish(operation_ids: Sequence[str], error: str, tx: Transaction) -> None:
    """Completes the backup operations that waited for the files that describe their backups to be written to the
    backup store. An ``error`` says why the files could not be written, and becomes a warning.
    """
    warnings = (
        (f"a restored swarm will not find this backup until its record is written: {error}",) if error else ()
    )
    for op in map(tx.view.operations.get, operation_ids):
        if op is not None and op.state is OperationState.RUNNING:
            tx.update(completed(replace(op, warnings=(*op.warnings, *warnings)), op.result))


def is_holder_lost(view: View, repository: Repository, now: datetime) -> bool:
    """Returns whether the node whose disk has the repository was removed, or is down for longer than a reboot
    takes.
    """
    if (node := view.nodes.get(repository.node_id)) is None:
        return True
    return node.status.is_away and (node.status.since is None or now >= node.status.since + _HOLDER_LOST_AFTER)
