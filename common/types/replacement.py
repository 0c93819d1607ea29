"""The order with which a node replaces the data of a volume (``agent.volumes.replacement``). Not stored."""

import enum
import posixpath
from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object
from pyswarm.common.types.copies import SetAside

#: An inode number that a node reports.
Inode = Annotated[int, msgspec.Meta(ge=0)]
#: Ends the name of the volume into which the new data is restored.
STAGING_SUFFIX = ".pyswarm-restore"
#: Stands between the volume's name and the time in the name of its replaced data.
KEPT_INFIX = "-replaced-"
#: A mount point cannot be renamed, so its replaced and outdated data is kept in this directory inside it.
KEPT_DIRECTORY = ".pyswarm-kept"


class Swap(Object, frozen=True):
    """The order for a node to replace a volume's data: volume ``name`` gets the data of volume ``incoming``, and
    its former data becomes volume ``kept``.

    ``incoming`` and ``kept`` are the same if data that was replaced earlier is brought back.
    """

    name: str = ""
    incoming: str = ""
    kept: str = ""
    #: Whether the volume has a size, and so its own file system.
    is_sized: bool = False
    labels: dict[str, str] = {}
    kept_labels: dict[str, str] = {}
    #: The inode of the directory with the new data, by which a retried job sees where that data is now; 0 until it
    #: is known.
    inode: Inode = 0
    #: The volume's identity and its epoch after the swap.
    uid: str = ""
    epoch: int = 0
    #: For a path behind a symbolic link: where the link has to lead. ``incoming`` and ``kept`` have no links.
    real_path: str = ""
    #: What the replaced data is marked with. None in an operation that was stored before format 7.
    set_aside: SetAside | None = None
    #: The paths inside ``location``, relative to it, that stay as they are because they are backed up separately.
    #: Only a node of release 0.11 or later knows this field and the next.
    spared: tuple[str, ...] = ()
    #: Whether entries are exchanged although ``location`` is not a mount point.
    is_plain_directory: bool = False

    @property
    def location(self) -> str:
        """The name of the volume, or the host's path, whose data is replaced: ``real_path`` if the path lies
        behind a symbolic link, or else ``name``.
        """
        return self.real_path or self.name

    @property
    def exchanges_entries(self) -> bool:
        """Whether the host's path whose data is replaced cannot be renamed, because it is a mount point or
        contains other recorded paths. The files and directories in it are exchanged instead, and the replaced
        data is kept in a directory inside it.
        """
        return posixpath.dirname(self.kept) == posixpath.join(self.location, KEPT_DIRECTORY)

    @property
    def is_mount_point(self) -> bool:
        """Whether the leader has planned for a path that is a mount point."""
        return self.exchanges_entries and not self.is_plain_directory

    @property
    def is_staged(self) -> bool:
        """Whether the new data was restored just for this swap, and so may be deleted if the swap fails."""
        return self.incoming != self.kept


class FormerData(enum.Enum):
    """The state in which a node has found a volume's former data when it replaced that data."""

    INTACT = "intact"
    DAMAGED = "damaged"
    MISSING = "missing"


def kept_stem(path: str, *, is_mount_point: bool) -> str:
    """Returns the path that, with a suffix added, names the place where the old data of a host's ``path`` is set
    aside. That is ``path`` itself or, as a mount point cannot be renamed, ``PATH/.pyswarm-kept/BASENAME`` for a
    mount point.
    """
    return posixpath.join(path, KEPT_DIRECTORY, posixpath.basename(path)) if is_mount_point else path
