"""Keeps the files of plain volumes that are set aside outside the engine's volumes, where no prune finds them.

The engine has only a *pointer*: a volume of the same name that bind-mounts the files. Removing it deletes nothing.

If the engine's folder ``volumes`` is a mount of its own, no rename leads out of it. The copies then stay volumes
of the engine, and are listed as unsheltered.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.engine import DockerEngine, Engine
from pyswarm.agent.volumes.local.marks import VolumeData, is_empty, plain_data
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.system import strict_path
from pyswarm.common.types import VolumeInfo
from pyswarm.common.volumes.settings import VOLUME_NAME


def bind_options(directory: Path) -> dict[str, str]:
    """Returns the options with which a volume of the driver ``local`` bind-mounts a directory."""
    return {"type": "none", "o": "bind", "device": str(directory)}


def engine_home(root_dir: str) -> Path:
    """Returns our directory below an engine's root directory."""
    return Path(root_dir, "pyswarm")


class Shelter:
    """Finds the sheltered copies, and shows them as ordinary volumes. ``default_home`` serves for an engine that
    has no root directory.
    """

    def __init__(self, engine: Engine, default_home: Path) -> None:
        self._engine = engine
        self._default_home = default_home

    @property
    def home(self) -> Path:
        """Our directory on the engine's file system. It has the shelter, and the trash of plain volumes."""
        root = self._engine.root_dir if isinstance(self._engine, DockerEngine) else ""
        return engine_home(root) if root else self._default_home

    def data(self, name: str) -> VolumeData:
        """Returns the place for the files of a sheltered copy, whether or not they exist."""
        return VolumeData(name, self.home / "set-aside" / name / "_data")

    def has(self, name: str) -> bool:
        """Returns whether the shelter has the files of a copy of this name."""
        return VOLUME_NAME.fullmatch(name) is not None and strict_path.is_dir(self.data(name).directory)

    def names(self) -> list[str]:
        """Returns the sorted names of the sheltered copies."""
        with suppress(FileNotFoundError):
            return sorted(filter(self.has, os.listdir(self.home / "set-aside")))
        return []

    def pointer_options(self, name: str) -> dict[str, str]:
        """Returns the driver options of a copy's pointer."""
        return bind_options(self.data(name).directory)

    def is_pointer(self, volume: VolumeInfo) -> bool:
        """Returns whether a volume of the engine is a pointer."""
        return "device" in volume.options and volume.options == self.pointer_options(volume.name)

    def is_name_taken(self, volume: VolumeInfo) -> bool:
        """Returns whether a volume of the engine has the name of a sheltered copy, and may have other files."""
        data = plain_data(volume)
        has_files = volume.driver != "local" or (data is not None and not is_empty(data.directory))
        return has_files and self.has(volume.name)

    def shown(self, listed: Mapping[str, VolumeInfo], name: str = "") -> dict[str, VolumeInfo]:
        """Returns the engine's volumes as users see them: with their marks, and with the sheltered copies in place
        of their pointers. If ``name`` is given, ``listed`` is the engine's answer for that name.
        """
        found = dict(listed)
        sheltered = filter(self.has, [name]) if name else self.names()
        for each in {*sheltered, *(volume.name for volume in listed.values() if self.is_pointer(volume))}:
            data, volume = self.data(each), listed.get(each) or VolumeInfo(name=each, scope="local")
            # The managers take a volume without this label for somebody else's, and the copy for lost.
            labels = (data.mark().labels or (volume.labels if self.is_pointer(volume) else {})) | {
                VOLUME_LABEL: ""
            }
            found[each] = replace(
                volume,
                driver="local",
                mountpoint=str(data.directory),
                options={},
                labels=labels,
                is_name_taken=each in listed and self.is_name_taken(volume),
            )
        for volume in list(found.values()):
            if (plain := plain_data(volume)) is not None and (mark := plain.mark().set_aside) is not None:
                is_unsheltered = not self.has(volume.name) and not self._can_take(plain)
                found[volume.name] = replace(volume, set_aside=mark, is_unsheltered=is_unsheltered)
        return found

    def _can_take(self, data: VolumeData) -> bool:
        try:
            return data.can_be_renamed_into(self.home)
        except OSError:
            return False  # One volume on a failing disk must not hide the others.
