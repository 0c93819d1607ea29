"""Sets copies aside. The rules:

1. A copy that is set aside has a mark beside its data, from the moment at which it has its new name.
2. A plain copy lies in the shelter. While a container uses it, or if it cannot be renamed there, it stays a volume
   of the engine. A volume with a size is outside the engine's volumes anyway.
3. A sheltered copy has a pointer. A volume that has taken the pointer's name gives way if it is empty and unused.
"""

import itertools
import os
from collections.abc import Awaitable, Callable, Sequence

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.local.deletion import Deletions
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.marks import Mark, VolumeData, is_empty, plain_data, rename_data
from pyswarm.agent.volumes.local.shelter import Shelter
from pyswarm.agent.volumes.local.store import VolumeStore, as_failed_precondition
from pyswarm.common.docker.labels import STACK_LABEL, VOLUME_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system import strict_path
from pyswarm.common.types import VolumeInfo, timestamp
from pyswarm.common.types.copies import SetAside, SetAsideReason, TrashEntry, Undeletion
from pyswarm.common.volumes.removal_messages import name_taken_by_other

_MAX_STEM_CHARS = 230
#: On a copy that cannot be sheltered: the volume that it was made from. The engine cannot rename a volume, so a
#: repeated call has to find the volume that an interrupted call has created.
_MADE_FROM_LABEL = "com.pyswarm.made-from"


class SetAsideCopies:
    """Marks, renames and shelters copies. ``listing`` returns the host's volumes as users see them."""

    def __init__(
        self,
        engine: Engine,
        store: VolumeStore,
        shelter: Shelter,
        deletions: Deletions,
        listing: Callable[[], Awaitable[Sequence[VolumeInfo]]],
    ) -> None:
        self._engine = engine
        self._store = store
        self._shelter = shelter
        self._deletions = deletions
        self._listing = listing

    def noted(self, reason: SetAsideReason, uid: str, name: str) -> SetAside:
        """Returns what the host itself knows of a copy that it sets aside now, for an order without a mark."""
        return SetAside(reason=reason, at=timestamp(self._store.clock.now()), uid=uid, name=name)

    async def free_name(self, name: str, suffix: str, *, for_copy: str = "") -> str:
        """Returns ``NAME-SUFFIX`` as an unused volume name, with a number appended if this host has such a volume
        already, even an incomplete volume. A very long ``name`` is shortened.

        ``for_copy`` is the present name of the incomplete volume that is to be renamed. That name counts as
        unused, because an interrupted attempt may have renamed the volume already.
        """
        taken = {volume.name for volume in await self._listing()}
        taken.update(stored for stored in self._store.names() if stored != for_copy)
        stem = f"{name[:_MAX_STEM_CHARS]}-{suffix}"
        names = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
        return next(free for free in names if free not in taken)

    async def rename_sized(
        self, key: str, name: str, suffix: str, mark: SetAside, *, is_released: bool = False
    ) -> str:
        """Sets aside the volume with a size that is called ``key`` and has data of the volume ``name``. Returns
        its new name, which is ``NAME-SUFFIX`` if that is free. The engine must have no pointer to it.
        """
        new_name = await self.free_name(name, suffix, for_copy=key)
        with as_failed_precondition(f"volume {key} cannot be renamed"):
            self._store.data(key).write_mark(Mark(name=new_name, set_aside=mark))
        await self._store.rename(key, new_name, is_released=is_released)
        return new_name

    async def rename_plain(self, data: VolumeData, labels: dict[str, str], suffix: str, mark: SetAside) -> str:
        """Sets aside a plain volume that no container uses. Returns its new name, ``NAME-SUFFIX`` if that is
        free, or an empty string if an interrupted call has taken the files away already.
        """
        kept_labels = {key: value for key, value in labels.items() if key == STACK_LABEL} | {VOLUME_LABEL: ""}
        new_name = await self._unfilled(data.name) or await self.free_name(data.name, suffix)
        async with self._store.lock(data.name), self._store.lock(new_name):
            if not strict_path.exists(data.directory):
                await self._deletions.delete(data.name, Why.REDUNDANT, Part.PLAIN)
                return ""
            with as_failed_precondition(f"cannot rename volume {data.name} to {new_name}"):
                if self._shelter.has(data.name):
                    await self._deletions.delete(data.name, Why.REDUNDANT, Part.ENGINE)
                if data.can_be_renamed_into(self._shelter.home):
                    await self._send(data, kept_labels, new_name, mark)
                    return new_name
                kept = plain_data(
                    await self._engine.create_volume(new_name, {}, kept_labels | {_MADE_FROM_LABEL: data.name})
                )
                if kept is None:
                    raise FailedPrecondition(f"another kind of volume has the name {new_name}: remove it first")
                kept.write_mark(Mark(set_aside=mark))
                rename_data(data.directory, kept.directory)
                await self._deletions.delete(data.name, Why.REDUNDANT, Part.ENGINE)
        return new_name

    async def _unfilled(self, name: str) -> str:
        """Returns the name of an empty volume that an interrupted ``rename_plain`` has created for the files of
        volume ``name``, or an empty string.
        """
        for volume in await self._engine.volumes():
            data = plain_data(volume)
            if volume.labels.get(_MADE_FROM_LABEL) == name and data is not None and is_empty(data.directory):
                return volume.name
        return ""

    async def secure(self, name: str) -> None:
        """Shelters a plain copy that is set aside, if that is possible now, and makes its pointer if that is
        missing. It does nothing to any other volume. The caller holds the volume's lock.
        """
        if self._shelter.has(name):
            await self._point_at(name)
            return
        for volume in await self._engine.volumes(name):
            data = plain_data(volume)
            if data is None or volume.used_by or volume.options or (mark := data.mark().set_aside) is None:
                continue
            if data.can_be_renamed_into(self._shelter.home):
                with as_failed_precondition(f"volume {name} cannot be moved out of the engine's directory"):
                    await self._send(data, volume.labels, name, mark)

    async def _send(self, data: VolumeData, labels: dict[str, str], name: str, mark: SetAside) -> None:
        entry = TrashEntry(name=data.name, labels=labels)
        await self._deletions.transit.send(data, entry, Undeletion(name=name, set_aside=mark))
        await self._point_at(name)

    async def _point_at(self, name: str) -> None:
        for volume in await self._engine.volumes(name):
            if self._shelter.is_pointer(volume):
                return
            # A pointer has other options after the engine's root directory was moved.
            if volume.used_by or self._shelter.is_name_taken(volume):
                raise FailedPrecondition(name_taken_by_other(name, os.uname().nodename))
            await self._deletions.delete(name, Why.REDUNDANT, Part.ENGINE)
        labels = self._shelter.data(name).mark().labels
        await self._engine.create_volume(name, self._shelter.pointer_options(name), labels)
