"""Builds and parses the names by which commands refer to deleted volumes: ``[NODE/]NAME[@ID]``. Pure."""

from typing import NamedTuple

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.names import split_ref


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
