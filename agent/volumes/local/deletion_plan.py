"""Decides what a deletion does with each thing that a host has under a volume's name. Pure.

1. What a user names or prunes goes into the trash, unless the trash cannot keep it (``Trash.would_keep_s``).
   Then it is deleted, or stays if the user has been told that the trash would keep it.
2. What a user purges is deleted.
3. What is redundant is deleted, unless it is set aside.
4. Nothing happens to a volume that a container uses, or to a copy whose name another volume has taken.
5. An incomplete volume with a size never goes into the trash.
6. A volume whose directory is a mount point stays. The engine would delete its files, and then fail to remove it.
"""

import enum
from typing import NamedTuple

from pyswarm.common.types import VolumeInfo


class Why(enum.Enum):
    """The reason for a deletion."""

    #: A user has named the volume or prunes it.
    NAMED = "named"
    #: The same, after the user has been told that the trash would keep the volume.
    PROMISED = "promised"
    #: It is an anonymous volume in which a removed task has left data.
    LEFT_BY_TASK = "left by task"
    #: A user wants no trash, or the volume is a cache.
    PURGED = "purged"
    #: A task's scratch volume, a pointer, an incomplete copy, or a copy of intact data.
    REDUNDANT = "redundant"

    @property
    def wants_trash(self) -> bool:
        """Whether the data goes into the trash if the trash can keep it."""
        return self in (Why.NAMED, Why.PROMISED, Why.LEFT_BY_TASK)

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


class PartFiles(NamedTuple):
    """What is known about the files of one part."""

    is_set_aside: bool
    #: Whether the trash would keep the files. It matters only if the deletion wants the trash.
    fits_trash: bool


class DeletionFacts(NamedTuple):
    """What a host has of the parts that are to be deleted. A part is None if it has no files or is to stay."""

    plain: PartFiles | None
    sheltered: PartFiles | None
    #: This is also None for a volume with a size that is incomplete.
    image: PartFiles | None
    #: Whether a volume with a size is to be deleted, complete or not.
    has_image: bool
    #: Whether a container uses the engine's volume.
    is_used: bool
    #: Whether the engine has other files under the name of the sheltered copy.
    is_name_taken: bool
    #: Whether a disk is mounted at the directory of the engine's volume.
    is_mount_point: bool = False


class DeletionRefusal(enum.Enum):
    """The reason why a deletion must not touch any part."""

    SET_ASIDE = enum.auto()
    NAME_TAKEN = enum.auto()
    TRASH_CANNOT_KEEP = enum.auto()
    IN_USE = enum.auto()
    MOUNT_POINT = enum.auto()


class Disposal(enum.Enum):
    """What a deletion does with one part."""

    LEAVE = enum.auto()
    TRASH = enum.auto()
    DELETE = enum.auto()


class DeletionPlan(NamedTuple):
    """What a deletion does with each part."""

    engine: Disposal
    sheltered: Disposal
    image: Disposal


def plan_deletion(why: Why, parts: Part, facts: DeletionFacts) -> DeletionPlan | DeletionRefusal:
    """Returns what becomes of each part, or why all parts have to stay."""
    found = [files for files in (facts.plain, facts.sheltered, facts.image) if files is not None]
    if why is Why.REDUNDANT and any(files.is_set_aside for files in found):
        return DeletionRefusal.SET_ASIDE
    if facts.is_name_taken:
        return DeletionRefusal.NAME_TAKEN
    if facts.is_mount_point:
        return DeletionRefusal.MOUNT_POINT
    if why is Why.PROMISED and not all(files.fits_trash for files in found):
        return DeletionRefusal.TRASH_CANNOT_KEEP
    engine = _disposal(why, facts.plain, is_meant=Part.ENGINE in parts)
    # The engine itself refuses to delete a volume that is in use, but it cannot prevent a rename of the files.
    if engine is Disposal.TRASH and facts.is_used:
        return DeletionRefusal.IN_USE
    return DeletionPlan(
        engine=engine,
        sheltered=_disposal(why, facts.sheltered, is_meant=Part.SHELTERED in parts),
        image=_disposal(why, facts.image, is_meant=facts.has_image),
    )


def _disposal(why: Why, files: PartFiles | None, *, is_meant: bool) -> Disposal:
    if not is_meant:
        return Disposal.LEAVE
    if why.wants_trash and files is not None and files.fits_trash:
        return Disposal.TRASH
    return Disposal.DELETE
