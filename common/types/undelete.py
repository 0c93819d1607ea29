"""The request to bring deleted volumes back from the trash, and its reply. Not stored."""

from pyswarm.common.types.base import Object


class UndeleteRequest(Object, frozen=True):
    """A request to undelete volumes. Repeating it continues where an earlier attempt has stopped."""

    #: Each as ``[NODE/]NAME[@ID]``, or as the reference of a ``ProjectDeletion``.
    volumes: tuple[str, ...] = ()
    #: Whether a volume whose place is taken comes back as a copy, to be swapped in by a further request.
    replace: bool = False
    #: Whether to begin the swap of all those copies.
    swap: bool = False
    #: For the swap: the ID of a backup of each copy that needs one, by the copy's name.
    backups: dict[str, str] = {}


class UndeletedVolume(Object, frozen=True):
    """One volume in the reply to an ``UndeleteRequest``."""

    #: The volume that has the data or is to get it, as ``HOST/NAME``.
    volume: str = ""
    #: The copy that has the data until the swap. Empty if the volume has the data already.
    copy: str = ""
    #: Whether the copy is on another host or of another kind than the volume, which then gets a backup of it.
    needs_backup: bool = False


class Undeleted(Object, frozen=True):
    """The reply to an ``UndeleteRequest``."""

    volumes: tuple[UndeletedVolume, ...] = ()
    #: The project that is stopped for the swap. Empty unless all services that use the volumes are in one project.
    project: str = ""
    #: The operation that swaps the data, once it has begun.
    operation_id: str = ""
    #: Names a backup in progress. If it is set, the swap has not begun, and the client asks again.
    waits_for: str = ""
    warnings: tuple[str, ...] = ()
