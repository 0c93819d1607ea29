"""Relates a new volume to the removed volume whose place it takes, so that a swarm which is restored from before
the removal recognizes the new volume as its *successor*. Pure.

A volume's ``uid``, its lasting identity, consists of a lineage (a prefix that successors keep), a generation (a
counter that each successor raises by one) and a random rest. So everything that carries a ``uid`` (the volume, its
standby copy and its backups) shows whose successor the volume is.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.ids import ID_LENGTH, base36, new_id
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.types import Task, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import RemovedVolume
from pyswarm.common.volumes.epochs import epoch_label
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.locations import follows_data

_LINEAGE_CHARS, _GENERATION_CHARS = 12, 4
_GENERATIONS: int = 36**_GENERATION_CHARS
#: The epoch of a new successor. It is above the 0 to which ``continue_as`` resets a record, so that a successor on
#: another node counts as the newer copy.
FIRST_EPOCH = 1


def successor_uid(uid: str) -> str:
    """Returns the ``uid`` for a new volume that takes the place of the removed volume with this ``uid``. It has
    the same first 12 characters, then the counter in the next four raised by one, and a new random rest.
    """
    generation = base36((_generation(uid) + 1) % _GENERATIONS, _GENERATION_CHARS)
    return _lineage(uid) + generation + new_id()[_LINEAGE_CHARS + _GENERATION_CHARS :]


def succeeds(uid: str, earlier: str) -> bool:
    """Returns whether the volume with the identity ``uid`` has taken the place of the removed volume with the
    identity ``earlier``, directly or after other volumes. Its ``uid`` then has the same prefix and a later
    counter.
    """
    if len(uid) != ID_LENGTH or not (uid.isascii() and uid.isalnum()) or _lineage(uid) != _lineage(earlier):
        return False
    return 0 < (_generation(uid) - _generation(earlier)) % _GENERATIONS < _GENERATIONS // 2


def _lineage(uid: str) -> str:
    return uid[:_LINEAGE_CHARS].ljust(_LINEAGE_CHARS, "0")


def _generation(uid: str) -> int:
    return int(uid[_LINEAGE_CHARS : _LINEAGE_CHARS + _GENERATION_CHARS] or "0", 36)


def _removed(view: View, name: str) -> list[RemovedVolume]:
    """Returns the removed volumes of this name that the swarm remembers, the most recently removed first."""
    if view.cluster is None:
        return []
    return [removed for removed in reversed(view.cluster.removed_volumes) if removed.name == name]


def _removed_without_successor(view: View, name: str) -> list[RemovedVolume]:
    """Returns the removed volumes of this name whose place no existing volume has taken, the most recently removed
    first.
    """
    taken = {_lineage(volume.uid) for volume in view.volumes.named(name)}
    return [removed for removed in _removed(view, name) if _lineage(removed.uid) not in taken]


def predecessor_for(view: View, task: Task, name: str) -> RemovedVolume | None:
    """Returns the removed volume of this name that the task would have used if it still existed. None if there is
    no such volume, or if another volume has taken its place already.
    """
    if not follows_data(task, view.services.get):
        return None
    candidates = _removed_without_successor(view, name)
    for removed in candidates:
        if any((claim.service_name, claim.slot) == (task.service_name, task.slot) for claim in removed.claims):
            return removed
    if candidates and follows_by_name(view.services.get(task.service_id)):
        return candidates[0]
    return None


def as_successor(volume: Volume, removed_uid: str) -> Volume:
    """Returns the record of a new volume, changed to show that it takes the place of the removed volume
    ``removed_uid``. Its ``uid`` is derived from that one, and its epoch is ``FIRST_EPOCH``.
    """
    return replace(volume, uid=successor_uid(removed_uid), replication=Replication(epoch=FIRST_EPOCH))


def as_restored(view: View, volume: Volume, backup: Backup | None) -> Volume:
    """Returns the record of a volume that a restore creates, related to a removed volume of the same name if there
    is one.

    If ``backup`` is from that removed volume, the new volume gets the next higher epoch. If the data comes from an
    archive, another swarm or a volume of another name, the new volume gets a ``uid`` which shows that it takes the
    removed volume's place, but only if it belongs to a stack.
    """
    name, removed = volume.spec.name, _removed_without_successor(view, volume.spec.name)
    if backup is None or backup.is_foreign or backup.spec.name != name:
        is_successor = removed and STACK_LABEL in volume.spec.labels
        return replace(volume, uid=successor_uid(removed[0].uid)) if is_successor else volume
    uid = backup.repository.volume_id
    if (
        original := next((candidate for candidate in removed if _lineage(candidate.uid) == _lineage(uid)), None)
    ) is None:
        return volume
    spec = replace(volume.spec, labels=volume.spec.labels | epoch_label(uid, original.epoch + 1, name))
    return replace(volume, spec=spec, replication=Replication(epoch=original.epoch + 1))


def succeeded_by(view: View, uid: str, name: str) -> Volume | None:
    """Returns the record that a swarm which was restored from its own backup still has of a removed volume,
    although a new volume with this ``uid`` and name has taken its place. None if there is no such record, or if
    the swarm knows the new volume.

    The record of a volume on DRBD is never returned. It says which host may write, so only the reports of DRBD's
    hosts may reset it.
    """
    found = outdated_record(view, uid, name)
    return None if found is None or found.is_on_drbd else found


def outdated_record(view: View, uid: str, name: str) -> Volume | None:
    """Returns the record that a swarm which was restored from its own backup still has of a removed volume,
    although a new volume with this ``uid`` and name has taken its place. None if there is no such record, or if
    the swarm knows the new volume.

    Only records from before the swarm's restore are returned, so a node cannot change the identity of any other
    volume.
    """
    restored_at = view.cluster.restored_at if view.cluster is not None else None
    if restored_at is None:
        return None
    named = [volume for volume in view.volumes.named(name) if volume.spec.name == name]
    earlier = (volume for volume in named if volume.created_at < restored_at)
    found = next((volume for volume in earlier if succeeds(uid, volume.uid)), None)
    known_uids = [volume.uid for volume in named] + [removed.uid for removed in _removed(view, name)]
    is_known = any(known_uid == uid or succeeds(known_uid, uid) for known_uid in known_uids)
    return None if is_known else found


def backed_up_successors(view: View) -> Iterator[tuple[str, str]]:
    """Yields the ``uid`` and name of each volume that has taken the place of a removed volume, and that a swarm
    which was restored from before that removal knows only from a backup. It does so only if the volume on record
    is lost, and that backup is newer than all its copies. A volume is yielded once for each such backup.
    """
    for backup in view.backups.values():
        volume = succeeded_by(view, backup.repository.volume_id, backup.spec.name)
        if volume is None or not Dataset(volume).is_lost(view) or volume.is_superseded(backup.fresh_at):
            continue
        if backup.is_good and all(copy.at < backup.fresh_at for copy in Dataset(volume).copies(view)):
            yield backup.repository.volume_id, backup.spec.name


def continue_as(uid: str, name: str, tx: Transaction) -> None:
    """Makes the record of a removed volume, which a swarm that was restored from its own backup still has, stand
    for the new volume that has taken its place, by giving the record that volume's ``uid``. Does nothing if there
    is no such record, or if it is on DRBD.

    The record's replication state is reset, and then learnt from the nodes, as for any volume after a restore of
    the swarm.
    """
    if (volume := succeeded_by(tx.view, uid, name)) is not None:
        tx.update(replace(volume, uid=uid, replication=Replication(), replacement=None))
