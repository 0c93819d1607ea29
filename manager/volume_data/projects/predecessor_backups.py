"""Decides when a project's volume gets a backup of a predecessor, and words what users are told about it. Pure.

1. A restore to a time uses a predecessor's backups only if the predecessor still existed at that time.
2. A restore of named backups, as in a rollback, uses them for the volume that has taken their volume's place. It
   fails if the deployment mounts a volume that would not get its backup.
3. Any other restore only names the newest of these backups.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import datetime

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import ServiceSpec, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.project_data import Part, ProjectRestoreRequest
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import mounts_of_volume, stand_in
from pyswarm.manager.resources.volume_records.outdated import removed_volumes
from pyswarm.manager.tasks.deployments.history import history_of

#: Backups by the identity of their volume, the oldest first.
BackupsByUid = Mapping[str, Sequence[Backup]]


def inherited(volume: Volume, backups: BackupsByUid, request: ProjectRestoreRequest) -> list[Backup]:
    """Returns the backups of other volumes from which the requested restore may choose for this volume."""
    found: list[Backup] = []
    for predecessor in volume.predecessors:
        if request.backups or (request.at is not None and request.at <= predecessor.removed_at):
            found += backups.get(predecessor.uid, ())
    if request.backups and volume.replacement is not None:
        # By restoring a backup into the volume, the user has said that it belongs there.
        others = (backup for uid, own in backups.items() if uid != volume.uid for backup in own)
        found += [b for b in others if b.original_id == volume.replacement.backup_id and b not in found]
    return found


def note_for(view: View, project: str, volume: Volume, backups: BackupsByUid, chosen: Backup | None) -> str:
    """Returns what the plan of a restore says about the volume's predecessors: that the ``chosen`` backup is from
    one of them, or else how to restore their newest backup. Empty if they have no backup.
    """
    for predecessor in volume.predecessors:
        if chosen is not None and chosen.repository.volume_id == predecessor.uid:
            removed = f"{predecessor.removed_at:%Y-%m-%d %H:%M:%S %Z}"
            return f"its backup is from the earlier volume {predecessor.name}, which was removed at {removed}"
    for predecessor in volume.predecessors:
        if good := [backup for backup in backups.get(predecessor.uid, ()) if backup.is_good]:
            command = restore_command(view, project, good[-1], predecessor.removed_at)
            return (
                f"the removed volume {predecessor.name} before it has the backup {short_id(good[-1])}, "
                f"which {command} restores"
            )
    return ""


def without_successor(view: View, project: str, backups: BackupsByUid, at: datetime) -> list[Part]:
    """Returns the entries for the plan of a restore to the time ``at`` that name the backups of removed volumes of
    images. The volume in the place of such a volume has no record until a task has written to it.
    """
    recorded = {volume.spec.image_mount for volume in view.volumes.values()}
    parts = []
    for removed in removed_volumes(view):
        record, removed_at = removed.record, removed.removed_at
        if (
            record is None
            or removed_at is None
            or removed_at < at
            or not Dataset(record).owners.is_own_volume_of(project)
        ):
            continue
        mount = record.spec.image_mount
        if mount is None or mount in recorded or view.services.by_name(mount.service_name) is None:
            continue
        if good := [backup for backup in backups.get(removed.uid, ()) if backup.is_good and backup.made_at <= at]:
            command = quoted_command("pyswarm volume restore", short_id(good[-1]), removed.name)
            reason = (
                f"{mount.service_name}.{mount.slot} has not written to {mount.target} since this volume was "
                f"removed: {command} restores its backup"
            )
            parts.append(Part(volume=removed.name, backup_id=good[-1].original_id, reason=reason))
    return parts


def short_id(backup: Backup) -> str:
    """Returns a backup's ID as lists show it."""
    return backup.original_id[:12]


def restore_command(view: View, project: str, backup: Backup, removed_at: datetime) -> str:
    """Returns the quoted ``compose restore`` that takes the last backup of a volume which was removed at
    ``removed_at``.

    ``down -v`` removes volumes one after the other. The command has the time of the project's first removal after
    the backup, at which all of them still existed.
    """
    at = removed_at
    for removed in removed_volumes(view):
        is_own = removed.record is not None and Dataset(removed.record).owners.was_made_for(project)
        if is_own and removed.removed_at is not None and backup.made_at <= removed.removed_at < at:
            at = removed.removed_at
    if (whole_second := at.replace(microsecond=0)) >= backup.made_at:
        at = whole_second
    time = at.isoformat().replace("+00:00", "Z")
    return quoted_command("pyswarm compose", option("-p", project), "restore", option("--at", time))


def require_volumes(view: View, project: str, unused: Iterable[Backup], volumes: Collection[Volume]) -> None:
    """Raises FailedPrecondition if a deployment of the project mounts the volume of one of its backups, but none
    of the project's ``volumes`` would get that backup. ``unused`` are the requested backups that no volume gets.
    """
    present_uids = {volume.uid for volume in view.volumes.values()}
    for backup in unused:
        holders = (d for d in history_of(view, project) if backup.original_id in d.backups)
        users = {
            spec.name for deployment in holders for spec in deployment.spec.services if is_mounted_by(spec, backup)
        }
        if not users or backup.repository.volume_id in present_uids:
            continue
        name, mount = backup.spec.name, backup.spec.image_mount
        in_place = [v for v in volumes if v.spec.name == name or (mount and v.spec.image_mount == mount)]
        if in_place:
            target = on_host(view.nodes.ref_of(in_place[0].node_id), in_place[0].spec.name)
            command = quoted_command("pyswarm volume restore --replace", short_id(backup), target)
        else:
            # A service needs all its volumes on one host.
            beside = (v for v in volumes if any(claim.service_name in users for claim in v.claims))
            target = next((on_host(view.nodes.ref_of(volume.node_id), name) for volume in beside), name)
            command = quoted_command("pyswarm volume restore", short_id(backup), target)
        raise FailedPrecondition(
            f"volume {name} was removed after its backup {short_id(backup)} was made, and the other data would "
            f"not fit without it: run {command}, and then repeat this command"
        )


def is_mounted_by(spec: ServiceSpec, backup: Backup) -> bool:
    """Returns whether a replica of the service mounts the named volume from which the backup was made."""
    if backup.spec.image_mount is not None:
        return backup.spec.image_mount.service_name == spec.name
    slots = range(1, max(spec.replicas, 1) + 1)
    return any(mounts_of_volume(stand_in(spec, slot), backup.spec.name) for slot in slots)
