"""Decides when the data of removed backups is deleted, and when the ``Volume`` objects of failed restores are.
Pure.
"""

from collections.abc import Container
from datetime import datetime, timedelta

from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping.prune import lock_of
from pyswarm.manager.volume_data.operations.retries import has_just_failed
from pyswarm.manager.volume_data.operations.steps import running_on, unfinished

RETRY_PRUNING_AFTER = timedelta(minutes=30)


def latest_operations(view: View, kind: str) -> dict[str, Operation]:
    """Returns the latest stored operation of a kind for each name that such operations lock in their
    ``spec.volumes``: a volume's ID or, for example, a name for a repository. Backups before deployments are left
    out.
    """
    of_kind = (op for op in view.operations.values() if op.spec.kind == kind and not op.spec.is_for_deployment)
    return {locked: op for op in sorted(of_kind, key=lambda op: op.created_at) for locked in op.spec.volumes}


def due_prunings(view: View, now: datetime, waiting_ids: Container[str] = ()) -> list[list[Backup]]:
    """Returns the removed backups whose data is to be deleted now, with one list for each repository, and at most
    one repository of each volume. The backups with ``waiting_ids`` are left out.

    A repository waits while an operation uses its volume's backups. After a failed or cancelled pruning it waits
    for a while, unless a further backup was removed since. It also waits while its node is down, as restores from
    other hosts would wait for that pruning.
    """
    removed: dict[Repository, list[Backup]] = {}
    for backup in view.backups.values():
        holder = view.nodes.get(backup.repository.node_id)
        if backup.is_removed and backup.id not in waiting_ids and (holder is None or not holder.status.is_away):
            removed.setdefault(backup.repository, []).append(backup)
    used, attempts = records.uids_of(unfinished(view)), latest_operations(view, records.PRUNE)
    due = []
    for repository, backups in removed.items():
        attempt = attempts.get(lock_of(backups[0]))
        # A user who removes a further backup may be making room in a store that is full.
        waits = (
            attempt is not None
            and has_just_failed(attempt, now, RETRY_PRUNING_AFTER)
            and all(backup.updated_at <= attempt.created_at for backup in backups)
        )
        if not waits and repository.volume_id not in used:
            used.add(repository.volume_id)
            due.append(backups)
    return due


def failed_restores(view: View) -> list[Volume]:
    """Returns the volumes that are still marked as being restored, although their restore has failed or was
    cancelled.
    """
    running = (volume for volume in view.volumes.values() if Dataset(volume).is_being_restored)
    return [volume for volume in running if running_on(view, volume.id) is None]


def must_stay(view: View, volume: Volume) -> bool:
    """Returns whether the ``Volume`` object of a failed restore must be kept, so that it keeps tasks from
    starting.

    It must if the restore has left warnings, as a failed cleanup does, because a task could otherwise start on
    partial data. It also must if a task of a replicated service waits for the volume, and would otherwise get an
    empty volume.
    """
    attempt, name = latest_operations(view, records.RESTORE).get(volume.id), volume.spec.name
    if attempt is not None and attempt.warnings:
        return True
    for task in view.tasks.values():
        is_pending = task.is_wanted and task.slot and not task.is_placed
        mounts_volume = is_pending and any(spec.name == name for spec in named_volumes(task))
        if mounts_volume and not view.volumes.claimed_by(claim_of(task), name):
            return True
    return False
