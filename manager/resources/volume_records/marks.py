"""Writes the marks of set-aside copies into their records: those that hosts report, and the fact that unsent
data has returned. Pure.
"""

from msgspec.structs import replace

from pyswarm.common.text import one_line
from pyswarm.common.types import Volume, VolumeInfo
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.outdated import mark_of, uid_of_outdated_path
from pyswarm.manager.resources.volume_records.states import set_aside_of, with_state

_MAX_TEXT_CHARS = 255


def with_reported_mark(view: View, record: Volume, listed: VolumeInfo) -> Volume:
    """Returns the record with the mark that its node has listed, unless the record has a mark or a claim."""
    mark = with_state(view, record.node_id, listed).set_aside
    if mark is None or record.set_aside is not None:
        return record
    checked = SetAside(
        reason=mark.reason,
        at=mark.at,
        seen_at=mark.seen_at,
        operation_id=one_line(mark.operation_id, _MAX_TEXT_CHARS),
        uid=one_line(mark.uid, _MAX_TEXT_CHARS),
        name=one_line(mark.name, _MAX_TEXT_CHARS),
    )
    return replace(record, set_aside=checked)


def restored_uid(view: View, volume: Volume) -> str:
    """Returns the identity of the data whose backup has last replaced the volume's data, or an empty text."""
    backup_id = volume.replacement.backup_id if volume.replacement is not None else ""
    backups = (backup for backup in view.backups.values() if backup_id and backup.original_id == backup_id)
    return next((backup.repository.volume_id for backup in backups), "")


def note_returned(tx: Transaction, volume_id: str, source_uid: str) -> None:
    """Records that the volume has been given the data with the identity ``source_uid``, if that is unsent data
    of the volume.
    """
    volume = tx.view.volumes.find(volume_id)
    outdated = []
    for copy in volume.outdated:
        if copy.is_unsent and uid_of_outdated_path(volume, copy) == source_uid:
            outdated.append(replace(copy, set_aside=replace(mark_of(volume, copy), is_returned=True)))
        else:
            outdated.append(copy)
    if tuple(outdated) != volume.outdated:
        tx.update(replace(volume, outdated=tuple(outdated)))
    for source in [record for record in tx.view.volumes.values() if record.uid == source_uid]:
        mark = set_aside_of(source)
        if mark is not None and mark.reason is SetAsideReason.UNSENT and mark.name == volume.spec.name:
            tx.update(replace(source, set_aside=replace(mark, is_returned=True)))
