"""Builds and parses the names by which commands refer to deleted volumes: ``[NODE/]NAME[@ID]``. Pure.

``PROJECT@DELETION-COUNT`` means all volumes that one command has deleted of a project. That command chooses a
deletion ID, with which the IDs of its entries begin. The count shows whether the trash still has all of them.
"""

import re
from typing import NamedTuple

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.names import split_ref

DELETION_ID = re.compile("[0-9a-f]{6}")


class ProjectDeletion(NamedTuple):
    """The volumes that one command, such as ``compose down -v``, has moved to the trash."""

    project: str
    id: str
    volume_count: int

    @property
    def ref(self) -> str:
        """The reference that means these volumes and no others, whatever is deleted later."""
        return trash_ref(self.project, f"{self.id}-{self.volume_count}")


class TrashRef(NamedTuple):
    """A parsed reference to entries of the trash. An empty ``node`` or ``entry_id`` means any."""

    node: str
    name: str
    entry_id: str

    def matches(self, name: str, entry_id: str) -> bool:
        """Returns whether the reference fits an entry on one of its nodes."""
        return name == self.name and self.entry_id in ("", entry_id)


def parse_trash_ref(ref: str) -> TrashRef:
    """Splits a reference into its parts. Raises InvalidArgument if the name is empty, or the ID after an ``@``."""
    node, rest = split_ref(ref)
    name, separator, entry_id = rest.partition("@")
    if not name or (separator and not entry_id):
        raise InvalidArgument(f'invalid name "{excerpt(ref)}": write a deleted volume as [NODE/]VOLUME[@ID]')
    return TrashRef(node, name, entry_id)


def trash_ref(name: str, entry_id: str) -> str:
    """Returns the reference that means this entry and no other, whatever is deleted later."""
    return f"{name}@{entry_id}"


def entry_ref(entry: TrashEntry) -> str:
    """Returns ``trash_ref`` of an entry."""
    return trash_ref(entry.name, entry.id)


def parse_deletion(ref: str) -> ProjectDeletion | None:
    """Returns the deletion that a reference means, or None if the reference has another form."""
    found = re.fullmatch(rf"([^/@]+)@({DELETION_ID.pattern})-([0-9]{{1,6}})", ref)
    return ProjectDeletion(found[1], found[2], int(found[3])) if found else None
