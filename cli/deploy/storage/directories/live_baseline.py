"""Tells the user's edits in a copy of a live path from what the application has written to the path itself. Pure.

A live path is a ``./directory`` or file that has stayed a path of a host when its project moved in. Other copies
of the project may have it too, and theirs soon differs from the host's without any edit. So the swarm remembers,
for each file, the versions that are *accepted*: those that a copy had at the move, or that were found on the host.

1. A file that has its last accepted version is no edit, whatever the host has. The host is not even asked.
2. A file that is the same on the host is no edit, and its version is accepted.
3. An earlier accepted version is an edit only while the host has the last one, as after ``git revert``.
4. Any other version is an edit, unless the file is unknown and this copy has had it since before the move.
5. If no copy has been seen before, a file that was modified on the host since the move is taken for the
   application's, because nothing says what the file was like at the move.
6. An edit is a conflict if it may replace the application's data: a version that was never accepted, or for an
   unknown file one that was modified since the move.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

import msgspec

_MAX_VERSIONS = 8


class LiveState(msgspec.Struct, frozen=True):
    """What the swarm remembers of a live path: when it moved in, and the versions of its files that are no edits.

    A live path is a ``./directory`` or file that has stayed a path of a host. Clients of later releases read this
    too.
    """

    #: When the path was recorded, in seconds since 1970.
    moved_at_s: float
    #: The digests of each file's accepted versions, the last one at the end. None until a copy has been seen.
    accepted: dict[bytes, tuple[bytes, ...]] | None = None

    def versions(self, name: bytes) -> tuple[bytes, ...]:
        """Returns the accepted versions of a file, which are none if the file is unknown."""
        return (self.accepted or {}).get(name, ())


class LiveBaseline(msgspec.Struct, frozen=True):
    """What the swarm stores with a recorded path: the state of each live path in it, by a spelling such as
    ``./conf``.
    """

    paths: dict[str, LiveState] = {}


class LocalFile(NamedTuple):
    """A file or symbolic link in this copy of the project."""

    digest: bytes
    #: When the file was last written, or came into this copy.
    changed_at_s: float


class HostFile(NamedTuple):
    """The digest that the host has at a file's name, and whether the file was modified since the project moved
    in.
    """

    digest: bytes
    is_modified_since_move: bool


class Edit(NamedTuple):
    """A file that the user has changed or added in this copy of the project, and of which the host lacks this
    version.
    """

    name: bytes
    is_conflict: bool


def names_to_compare(state: LiveState, local: Mapping[bytes, LocalFile]) -> list[bytes]:
    """Returns the names of the local files that differ from their last accepted version, and so may be edits.

    ``find_edits`` needs the host's versions of these files.
    """
    names = []
    for name, file in local.items():
        versions = state.versions(name)
        if not versions or versions[-1] != file.digest:
            names.append(name)
    return names


def find_edits(
    state: LiveState, local: Mapping[bytes, LocalFile], on_host: Mapping[bytes, HostFile]
) -> tuple[list[Edit], LiveState]:
    """Returns the edits in this copy, and the state with the versions that are accepted from now on."""
    edits = []
    accepted = {}
    for name in sorted(names_to_compare(state, local)):
        file, host_file, versions = local[name], on_host[name], state.versions(name)
        if file.digest == host_file.digest or (not versions and _is_from_before_move(state, file, host_file)):
            accepted[name] = file.digest
        elif file.digest not in versions or host_file.digest == versions[-1]:
            is_conflict = host_file.digest not in versions if versions else host_file.is_modified_since_move
            edits.append(Edit(name, is_conflict))
    return edits, with_accepted(state, accepted)


def with_accepted(state: LiveState, digests: Mapping[bytes, bytes]) -> LiveState:
    """Returns the state in which these digests are the last accepted versions of their files."""
    accepted = dict(state.accepted or {})
    for name, digest in digests.items():
        earlier = [version for version in state.versions(name) if version != digest]
        accepted[name] = (*earlier, digest)[-_MAX_VERSIONS:]
    return LiveState(state.moved_at_s, accepted)


def conflicts_in(edits: Collection[Edit]) -> list[bytes]:
    """Returns the names of the edits that would replace the host's own version of a file."""
    return [edit.name for edit in edits if edit.is_conflict]


def _is_from_before_move(state: LiveState, file: LocalFile, host_file: HostFile) -> bool:
    """Returns whether a local file without accepted versions is taken to be unedited since the project moved in.

    It is called for files that differ from the host's.
    """
    return file.changed_at_s <= state.moved_at_s or (state.accepted is None and host_file.is_modified_since_move)
