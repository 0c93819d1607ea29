"""The gate before every deletion of a volume. No other code of the agent deletes one that has data. This module
looks at what the host has, and carries out what ``deletion_plan.py`` decides.
"""

import os
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.local.deletion_plan import (
    DeletionFacts,
    DeletionRefusal,
    Disposal,
    Part,
    PartFiles,
    Why,
    plan_deletion,
)
from pyswarm.agent.volumes.local.marks import VolumeData, plain_data
from pyswarm.agent.volumes.local.shelter import Shelter
from pyswarm.agent.volumes.local.store import VolumeDamaged, VolumeStore, as_failed_precondition
from pyswarm.agent.volumes.local.transit import Transit
from pyswarm.agent.volumes.local.trash import discard
from pyswarm.common.errors import FailedPrecondition, NotFound, VolumeInUse
from pyswarm.common.system import strict_path
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.names import TRASH_VOLUME
from pyswarm.common.volumes.removal_messages import name_taken_by_other, trash_cannot_keep
from pyswarm.common.volumes.settings import VOLUME_NAME


class _FoundParts(NamedTuple):
    """The parts of a volume that are to be deleted, as the host has them."""

    listed: VolumeInfo | None
    plain: VolumeData | None
    sheltered: VolumeData | None
    #: This is None for an incomplete volume with a size, although ``has_image`` is true.
    image: VolumeData | None
    has_image: bool

    def entry_for(self, data: VolumeData, uid: str) -> TrashEntry:
        """Returns the entry under which the trash keeps one of the parts."""
        mark = data.mark()
        labels = mark.labels or (self.listed.labels if self.listed is not None else {})
        return TrashEntry(name=data.name, labels=labels, uid=uid, set_aside=mark.set_aside)


class Deletions:
    """Deletes this host's volumes."""

    def __init__(self, engine: Engine, store: VolumeStore, shelter: Shelter) -> None:
        self._engine = engine
        self._store = store
        self._shelter = shelter
        self.transit = Transit(engine, store, shelter, lambda name: engine.remove_volume(name, force=True))

    def trash_s(self, volume: VolumeInfo) -> int:
        """Returns for how long the trash would keep a volume that is described as users see it."""
        data = self._store.data(volume.name) if volume.usage is not None else plain_data(volume)
        try:
            return 0 if data is None else self._trash_s(data)
        except OSError:
            return 0  # The other volumes are still listed, and ``delete`` raises the error.

    def _trash_s(self, data: VolumeData) -> int:
        return self._store.trash.would_keep_s(data, self.transit.home_of(data))

    async def delete(
        self,
        name: str,
        why: Why,
        parts: Part,
        *,
        force: bool = True,
        uid: str = "",
        deletion_id: str = "",
        display_name: str = "",
        is_released: bool = False,
    ) -> None:
        """Deletes ``parts`` of a volume. The caller holds the volume's lock. The trash notes ``uid``,
        ``deletion_id`` and, for a plain volume, ``display_name``.

        Raises VolumeInUse if a container uses the volume, or if DRBD has it and ``is_released`` does not say that
        its resource is down. Without ``force``, raises NotFound for a missing volume.
        """
        if name == TRASH_VOLUME:
            raise FailedPrecondition(
                f"volume {name} has the deleted volumes of {os.uname().nodename}, and goes with the last of them: "
                "see 'pyswarm volume ls --deleted'"
            )
        with as_failed_precondition(f"volume {name} cannot be removed"):
            found = await self._find(name, parts)
            plan = plan_deletion(why, parts, self._facts(found, why))
        if isinstance(plan, DeletionRefusal):
            raise _error_for(plan, name, found.listed)
        send = partial(self.transit.send, deletion_id=deletion_id, is_left_by_task=why is Why.LEFT_BY_TASK)
        with as_failed_precondition(f"volume {name} cannot be removed"):
            # The engine's volume comes first, because the engine refuses while a container has it.
            if plan.engine is Disposal.TRASH and found.plain is not None:
                options = found.listed.options if found.listed is not None else {}
                entry = replace(found.entry_for(found.plain, uid), display_name=display_name)
                await send(found.plain, entry, options=options)
            elif plan.engine is Disposal.DELETE:
                is_ours = self._shelter.has(name) or self._store.has(name)
                await self._engine.remove_volume(name, force=force or is_ours)
            if plan.sheltered is Disposal.TRASH and found.sheltered is not None:
                await send(found.sheltered, found.entry_for(found.sheltered, uid))
            if plan.sheltered is not Disposal.LEAVE:
                await self._clear_shelter(name)
            if plan.image is Disposal.TRASH and found.image is not None:
                entry = found.entry_for(found.image, uid)
                await self._store.detach(name, is_released=is_released)
                await send(found.image, self._with_size(entry))
            elif plan.image is Disposal.DELETE:
                await self._store.remove(name, is_released=is_released)

    async def _find(self, name: str, parts: Part) -> _FoundParts:
        listed = next(iter(await self._engine.volumes(name)), None) if Part.ENGINE in parts else None
        plain = plain_data(listed) if listed is not None else None
        if plain is not None and not strict_path.exists(plain.directory):
            plain = None
        sheltered = self._shelter.data(name) if Part.SHELTERED in parts and self._shelter.has(name) else None
        has_image = Part.IMAGE in parts and self._store.has(name)
        image = self._store.data(name) if has_image and not self._store.is_incomplete(name) else None
        return _FoundParts(listed, plain, sheltered, image, has_image)

    def _facts(self, found: _FoundParts, why: Why) -> DeletionFacts:
        listed = found.listed
        return DeletionFacts(
            plain=self._files(found.plain, why),
            sheltered=self._files(found.sheltered, why),
            image=self._files(found.image, why),
            has_image=found.has_image,
            is_mount_point=found.plain is not None and strict_path.is_mount(found.plain.directory),
            is_used=listed is not None and bool(listed.used_by),
            is_name_taken=found.sheltered is not None
            and listed is not None
            and self._shelter.is_name_taken(listed),
        )

    def _files(self, data: VolumeData | None, why: Why) -> PartFiles | None:
        if data is None:
            return None
        fits_trash = why.wants_trash and bool(self._trash_s(data))
        return PartFiles(is_set_aside=data.mark().set_aside is not None, fits_trash=fits_trash)

    async def _clear_shelter(self, name: str) -> None:
        """Deletes the shelter's directory for the name, with whatever is left in it."""
        folder = self._shelter.data(name).directory.parent
        if VOLUME_NAME.fullmatch(name) and strict_path.exists(folder):
            await discard(folder, self._shelter.home)

    def _with_size(self, entry: TrashEntry) -> TrashEntry:
        with suppress(NotFound, VolumeDamaged):
            volume = self._store.get(entry.name)
            labels = entry.labels or volume.labels
            return replace(entry, labels=labels, size_bytes=volume.size_bytes, file_system=volume.file_system)
        return entry


def _error_for(refusal: DeletionRefusal, name: str, listed: VolumeInfo | None) -> Exception:
    match refusal:
        case DeletionRefusal.SET_ASIDE:
            return FailedPrecondition(f"volume {name} is set aside, and may have the only copy of some data")
        case DeletionRefusal.NAME_TAKEN:
            return FailedPrecondition(name_taken_by_other(name, os.uname().nodename))
        case DeletionRefusal.TRASH_CANNOT_KEEP:
            return FailedPrecondition(trash_cannot_keep(name, os.uname().nodename))
        case DeletionRefusal.MOUNT_POINT:
            directory = listed.mountpoint if listed is not None else name
            return FailedPrecondition(
                f"volume {name} is a disk: unmount {directory} on {os.uname().nodename} first"
            )
        case DeletionRefusal.IN_USE:
            users = listed.used_by if listed is not None else ()
            return VolumeInUse(f"remove {name}: volume is in use - [{', '.join(users)}]")
