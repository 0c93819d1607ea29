"""The gate before every deletion of a volume. No other code of the agent deletes one. The rules:

1. What a user names or prunes goes into the trash, unless the trash cannot keep it (``Trash.would_keep_s``).
   Then it is deleted, or stays if the user has been told that the trash would keep it.
2. What a user purges is deleted.
3. What is redundant is deleted, unless it is set aside.
4. Nothing happens to a volume that a container uses, or to a copy whose name another volume has taken.
"""

import enum
import os
from contextlib import suppress

from msgspec.structs import replace

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.local.marks import VolumeData, plain_data
from pyswarm.agent.volumes.local.shelter import Shelter
from pyswarm.agent.volumes.local.store import VolumeDamaged, VolumeStore, as_failed_precondition
from pyswarm.agent.volumes.local.transit import Transit
from pyswarm.agent.volumes.local.trash import discard
from pyswarm.common.errors import FailedPrecondition, NotFound, VolumeInUse
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.removal_messages import name_taken_by_other, trash_cannot_keep
from pyswarm.common.volumes.settings import VOLUME_NAME


class Why(enum.Enum):
    """The reason for a deletion."""

    #: A user has named the volume, or prunes it.
    NAMED = "named"
    #: The same, after the user has been told that the trash would keep the volume.
    PROMISED = "promised"
    #: A user wants no trash, or the volume is a cache.
    PURGED = "purged"
    #: A task's scratch volume, a pointer, an incomplete copy, or a copy of intact data.
    REDUNDANT = "redundant"

    @staticmethod
    def as_asked(*, purge: bool, must_keep: bool) -> "Why":
        """Returns the reason for a user's removal or prune."""
        if purge:
            return Why.PURGED
        return Why.PROMISED if must_keep else Why.NAMED

    @staticmethod
    def after_copy(volume: VolumeInfo) -> "Why":
        """Returns the reason to delete a volume that a user has had copied, as by a move."""
        return Why.REDUNDANT if volume.set_aside is None else Why.NAMED


class Part(enum.Flag):
    """The things that a host can have under one name. During a conversion, for example, it has two of them."""

    #: The engine's volume, which may be a pointer.
    ENGINE = enum.auto()
    SHELTERED = enum.auto()
    #: The volume with a size.
    IMAGE = enum.auto()
    PLAIN = ENGINE | SHELTERED
    ALL = PLAIN | IMAGE


class Deletions:
    """Deletes this host's volumes."""

    def __init__(self, engine: Engine, store: VolumeStore, shelter: Shelter) -> None:
        self._engine = engine
        self._store = store
        self._shelter = shelter
        self.transit = Transit(engine, store, shelter, lambda name: engine.remove_volume(name, force=True))

    def trash_s(self, volume: VolumeInfo) -> int:
        """Returns for how long the trash would keep a volume that is described as users see it."""
        if volume.usage is not None:
            return self._trash_s(self._store.data(volume.name))
        data = plain_data(volume)
        return 0 if data is None or volume.options else self._trash_s(data)

    def _trash_s(self, data: VolumeData) -> int:
        return self._store.trash.would_keep_s(data, self.transit.home_of(data))

    async def delete(
        self, name: str, why: Why, parts: Part, *, force: bool = True, uid: str = "", is_released: bool = False
    ) -> None:
        """Deletes ``parts`` of a volume. The caller holds the volume's lock. The trash notes ``uid``.

        Raises VolumeInUse if a container uses the volume, or if DRBD has it and ``is_released`` does not say that
        its resource is down. Without ``force``, raises NotFound for a missing volume.
        """
        listed = next(iter(await self._engine.volumes(name)), None) if Part.ENGINE in parts else None
        plain = plain_data(listed) if listed is not None else None
        if plain is not None and not plain.directory.exists():
            plain = None
        sheltered = self._shelter.data(name) if Part.SHELTERED in parts and self._shelter.has(name) else None
        has_image = Part.IMAGE in parts and self._store.has(name)
        image = self._store.data(name) if has_image and not self._store.is_incomplete(name) else None
        if why is Why.REDUNDANT and any(data and data.mark().set_aside for data in (plain, sheltered, image)):
            raise FailedPrecondition(f"volume {name} is set aside, and may have the only copy of some data")
        if sheltered is not None and listed is not None and self._shelter.is_name_taken(listed):
            raise FailedPrecondition(name_taken_by_other(name, os.uname().nodename))
        found = [data for data in (plain, sheltered, image) if data is not None]
        kept = [data for data in found if why in (Why.NAMED, Why.PROMISED) and self._trash_s(data)]
        if why is Why.PROMISED and kept != found:
            raise FailedPrecondition(trash_cannot_keep(name, os.uname().nodename))

        def entry_for(data: VolumeData | None) -> TrashEntry | None:
            if data is None or data not in kept:
                return None
            labels = data.mark().labels or (listed.labels if listed is not None else {})
            return TrashEntry(name=name, labels=labels, uid=uid, set_aside=data.mark().set_aside)

        with as_failed_precondition(f"volume {name} cannot be removed"):
            # The engine's volume comes first, because the engine refuses while a container has it.
            if listed is not None and plain is not None and not listed.options and (entry := entry_for(plain)):
                if listed.used_by:
                    raise VolumeInUse(f"remove {name}: volume is in use - [{', '.join(listed.used_by)}]")
                await self.transit.send(plain, entry)
            elif Part.ENGINE in parts:
                is_ours = self._shelter.has(name) or self._store.has(name)
                await self._engine.remove_volume(name, force=force or is_ours)
            if sheltered is not None and (entry := entry_for(sheltered)):
                await self.transit.send(sheltered, entry)
            folder = self._shelter.data(name).directory.parent
            if Part.SHELTERED in parts and VOLUME_NAME.fullmatch(name) and folder.exists():
                await discard(folder, self._shelter.home)
            if image is not None and (entry := entry_for(image)):
                await self._store.detach(name, is_released=is_released)
                await self.transit.send(image, self._with_size(entry))
            elif has_image:
                await self._store.remove(name, is_released=is_released)

    def _with_size(self, entry: TrashEntry) -> TrashEntry:
        with suppress(NotFound, VolumeDamaged):
            volume = self._store.get(entry.name)
            labels = entry.labels or volume.labels
            return replace(entry, labels=labels, size_bytes=volume.size_bytes, file_system=volume.file_system)
        return entry
