"""The order with which a node replaces the data of a volume (``agent.volumes.replacement``). Not stored."""

import enum
import posixpath
from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object

#: An inode number that a node reports.
Inode = Annotated[int, msgspec.Meta(ge=0)]
#: Ends the name of the volume into which the new data is restored.
STAGING_SUFFIX = ".pyswarm-restore"
#: Stands between the volume's name and the time in the name of its replaced data.
KEPT_INFIX = "-replaced-"
#: A mount point cannot be renamed, so its replaced and outdated data is kept in this directory inside it.
KEPT_DIRECTORY = ".pyswarm-kept"


class Swap(Object, frozen=True):
    """Volume ``name`` gets the data of volume ``incoming``, and its own becomes volume ``kept``. The last two are
    the same if replaced data is brought back."""

    name: str = ""
    incoming: str = ""
    kept: str = ""
    is_sized: bool = False
    labels: dict[str, str] = {}
    kept_labels: dict[str, str] = {}
    #: That of the directory with the new data, by which a repeated job sees where that is; 0 until it is known.
    inode: Inode = 0
    #: The volume's identity and its epoch afterwards.
    uid: str = ""
    epoch: int = 0
    #: Of a path behind a symbolic link: where the link has to lead. ``incoming`` and ``kept`` have no links.
    real_path: str = ""

    @property
    def location(self) -> str:
        """The name under which the data is replaced."""
        return self.real_path or self.name

    @property
    def exchanges_entries(self) -> bool:
        """Whether the volume is a mount point, which keeps its replaced data inside itself."""
        return posixpath.dirname(self.kept) == posixpath.join(self.location, KEPT_DIRECTORY)

    @property
    def is_staged(self) -> bool:
        """Whether the new data was restored for this swap, and so may be deleted if that fails."""
        return self.incoming != self.kept


class FormerData(enum.Enum):
    """What a node has found in the volume that it swapped."""

    INTACT = "intact"
    DAMAGED = "damaged"
    MISSING = "missing"


def kept_stem(path: str, *, is_mount_point: bool) -> str:
    """Returns the path that, with a suffix, names the replaced or outdated data of a path."""
    return posixpath.join(path, KEPT_DIRECTORY, posixpath.basename(path)) if is_mount_point else path
