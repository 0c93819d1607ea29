"""Finds the directory of a volume's data, and keeps a small file beside it that says what the data is: the mark.

The mark of a plain volume lies in the engine's directory for that volume, and so is deleted with the volume.
"""

import errno
import os
from pathlib import Path
from typing import NamedTuple

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.ids import new_id
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import rename_durably, write_durably
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import SetAside


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """What the host knows of a volume's data, beyond what the engine can store."""

    #: The mark counts only while the data has this name. So a mark can take effect with a rename.
    name: str = ""
    set_aside: SetAside | None = None
    #: Whether the volume holds data for a move or a restore, which will give that data another name.
    is_incoming: bool = False
    #: The labels of data in the shelter, which the engine forgets with the pointer.
    labels: dict[str, str] = {}
    #: The entry of the trash from which the data was undeleted.
    entry_id: str = ""


class VolumeData(NamedTuple):
    """The directory that is renamed to move a volume's data. For a volume with a size, it has the image file."""

    name: str
    directory: Path
    is_sized: bool = False

    @property
    def _mark_file(self) -> Path:
        return (self.directory if self.is_sized else self.directory.parent) / "pyswarm-mark.json"

    def mark(self) -> Mark:
        """Returns the data's mark, which is empty if there is none. A damaged mark counts as set aside."""
        try:
            mark = msgspec.json.decode(self._mark_file.read_bytes(), type=Mark)
        except (FileNotFoundError, NotADirectoryError):
            return Mark()
        except (OSError, *UNREADABLE_DATA):
            return Mark(name=self.name, set_aside=SetAside())
        return mark if mark.name == self.name else Mark()

    def write_mark(self, mark: Mark) -> None:
        """Writes the mark durably. Without a name, it counts under the data's present name."""
        named = msgspec.structs.replace(mark, name=mark.name or self.name)
        write_durably(self._mark_file, msgspec.json.encode(named) + b"\n")

    def can_be_renamed_into(self, directory: Path) -> bool:
        """Returns whether the data can be renamed into ``directory``, which need not exist yet. Of data
        behind a symbolic link, only the link is renamed. Raises OSError if a disk cannot tell.
        """
        if not strict_path.is_dir(self.directory) or strict_path.is_mount(self.directory):
            return False
        return can_rename(self.directory.parent, directory)


def can_rename(source: Path, target: Path) -> bool:
    """Returns whether a file can be renamed from the directory ``source`` into the directory ``target``, which
    need not exist yet. Raises OSError if a disk cannot tell.
    """
    # Two mounts of one file system have the same device. But the kernel refuses a rename between mounts before
    # it looks for the file, so renaming a file that does not exist is an exact test.
    missing = new_id()
    try:
        os.rename(source / missing, strict_path.nearest_existing(target) / missing)
    except FileNotFoundError:
        return True
    except OSError as exc:
        if exc.errno != errno.EXDEV:
            raise
    return False


def plain_data(volume: VolumeInfo) -> VolumeData | None:
    """Returns where a plain volume has its files, or None if its driver or its options keep them elsewhere."""
    if volume.driver != "local" or "device" in volume.options or not volume.mountpoint:
        return None
    return VolumeData(volume.name, Path(volume.mountpoint))


def make_link_absolute(directory: Path) -> None:
    """Rewrites a relative symbolic link that stands for a volume's directory, so that the link can be moved."""
    if strict_path.is_symlink(directory) and not directory.readlink().is_absolute():
        absolute = directory.with_name(new_id())
        absolute.symlink_to(directory.resolve())
        rename_durably(absolute, directory)


def rename_data(source: Path, target: Path) -> None:
    """Renames a volume's directory, or the link that stands for it, to a place that is missing or empty."""
    make_link_absolute(source)
    if strict_path.is_symlink(source) and strict_path.is_dir(target):
        target.rmdir()  # Only a directory can be renamed over a directory.
    rename_durably(source, target)


def is_empty(directory: Path) -> bool:
    """Returns whether a directory exists and has no entries."""
    try:
        with os.scandir(directory) as entries:
            return next(entries, None) is None
    except OSError:
        return False
