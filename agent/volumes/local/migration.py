"""Marks what releases before 0.7 have left without a mark. No other code of the agent takes a meaning from a
volume's name.

A name alone could be a user's choice, so the label or the flag with which those releases made such a volume has to
agree. Only replaced data with a size had neither, and its name has a time in it.
"""

from contextlib import suppress

import msgspec

from pyswarm.agent.volumes.local.marks import Mark, VolumeData
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.labels import MOVE_LABEL, RESTORE_LABEL, VOLUME_LABEL
from pyswarm.common.types import VolumeInfo, timestamp
from pyswarm.common.types.base import EPOCH
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.move import STAGING_PREFIX
from pyswarm.common.types.replacement import STAGING_SUFFIX
from pyswarm.common.volumes.legacy_names import mark_in_name

#: On a plain volume with unsent data. Its value is ``UID/EPOCH``.
_UNSENT_LABEL = "com.pyswarm.unsent"


class _Flags(msgspec.Struct):
    """The part of ``volume.json`` that says that a volume with a size is an unsent or a standby copy."""

    is_salvaged: bool = False


class _Identity(msgspec.Struct):
    """The part of ``replica.json`` that says whose data a volume with a size has."""

    uid: str = ""


def migrate(volume: VolumeInfo, data: VolumeData, store: VolumeStore) -> None:
    """Marks a volume that an earlier release has set aside or was filling, unless it has a mark."""
    name, labels = volume.name, volume.labels
    if data.mark().name:
        return
    if (name.startswith(STAGING_PREFIX) and VOLUME_LABEL in labels) or (
        name.endswith(STAGING_SUFFIX) and RESTORE_LABEL in labels
    ):
        data.write_mark(Mark(is_incoming=True))
    elif (mark := mark_in_name(name)) is not None and _is_confirmed(mark, volume, data, store):
        uid = _stored_uid(name, store) if data.is_sized else labels.get(_UNSENT_LABEL, "").partition("/")[0]
        # The directory got its name when it was set aside.
        at = timestamp(data.directory.stat().st_ctime) if mark.at == EPOCH else mark.at
        data.write_mark(Mark(set_aside=msgspec.structs.replace(mark, uid=uid, at=at)))


def _is_confirmed(mark: SetAside, volume: VolumeInfo, data: VolumeData, store: VolumeStore) -> bool:
    if mark.reason is SetAsideReason.REPLACED:
        return data.is_sized or RESTORE_LABEL in volume.labels or MOVE_LABEL in volume.labels
    if not data.is_sized:
        return _UNSENT_LABEL in volume.labels
    with suppress(OSError, *UNREADABLE_DATA):
        return msgspec.json.decode(store.paths(volume.name).record.read_bytes(), type=_Flags).is_salvaged
    return False


def _stored_uid(name: str, store: VolumeStore) -> str:
    with suppress(OSError, *UNREADABLE_DATA):
        return msgspec.json.decode(store.paths(name).replica_record.read_bytes(), type=_Identity).uid
    return ""
