"""Defines the requests that restic makes of a backup repository, checks which of them a node may make, and carries
them out in the S3 bucket or directory that holds the repository.
"""

import hashlib
import re
from collections.abc import AsyncIterable, Awaitable, Callable
from contextlib import suppress
from typing import Annotated, Literal

import msgspec

from pyswarm.common.backupstores.keys import repository_path
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from pyswarm.common.types.backup_store import RepositoryAccess, RepositoryGrant

#: The largest file of a repository. A file is in memory while it is checked and passed on, and restic's packs have
#: about 16 MiB.
MAX_FILE_BYTES = 128 * 1024**2

#: The managers' stream services: for nodes that make requests, and for the node whose disk has the repository.
RELAY_SERVICE, DISK_SERVICE = "repository.relay", "repository.disk"
#: The directory of a store that has the record files, in a directory for each swarm.
RECORDS_DIRECTORY = "records"

Verb = Literal["list", "size", "get", "put", "delete"]
#: The kinds of files in a repository. All but ``records`` are restic's own.
FileType = Literal["config", "data", "index", "keys", "locks", "snapshots", "records"]
_Position = Annotated[int, msgspec.Meta(ge=0, le=MAX_FILE_BYTES)]
_NAME = re.compile("[0-9a-f]{64}")
_VOLUME_ID = re.compile("[A-Za-z0-9][A-Za-z0-9_.-]*")


class StoreRequest(msgspec.Struct, frozen=True):
    """One request to a restic repository: to list the files of a type, or to measure, get, put or delete one
    file.
    """

    verb: Verb
    type: FileType
    #: The SHA-256 of the file's content, or for ``records`` the result of ``record_name``. It is empty for a list
    #: and for the config.
    name: str = ""
    #: The range to get. A ``length`` of 0 means up to the end.
    offset: _Position = 0
    length: _Position = 0
    #: For a ``put`` of the config, the name of the key that opens it. If the repository has no snapshot, all other
    #: keys are removed.
    only_key: str = ""


#: Takes a request and its body to the store, and returns what ``execute`` returned there.
Send = Callable[[StoreRequest, bytes], Awaitable[bytes]]


class _File(msgspec.Struct):
    """An entry in the result of a ``list`` request."""

    name: str


class RelayRequest(msgspec.Struct, frozen=True):
    """The first message of a stream on which a node asks a manager to list, read, write or delete files of a
    restic repository. ``grant`` is the node's signed permission for that repository. The node then sends the
    request's body, and reads the result.
    """

    grant: RepositoryGrant
    request: StoreRequest


class DiskRequest(msgspec.Struct, frozen=True):
    """A request for files of a restic repository, which the leader has authorized and passes on to the node whose
    disk has the repository.

    That node opens a stream with ``id`` to the manager at ``addr``, reads the body, and sends the result.
    """

    id: str
    addr: str
    volume_id: str
    access: RepositoryAccess
    request: StoreRequest


def authorize(request: StoreRequest, access: RepositoryAccess) -> None:
    """Raises PermissionDenied unless the level ``access`` (read, append or delete) allows this request to a restic
    repository. Raises InvalidArgument if the request's file name is malformed.
    """
    if request.type == "records":
        raise PermissionDenied("only the leader may use the records of backups")
    is_named = request.verb != "list" and request.type != "config"
    if not (_NAME.fullmatch(request.name) if is_named else not request.name):
        raise InvalidArgument("this is not the name of a file in a restic repository")
    if request.verb in ("list", "size", "get") or request.type == "locks" or access is RepositoryAccess.DELETE:
        return
    if request.verb == "delete":
        raise PermissionDenied("this node may not delete backups")
    if access is RepositoryAccess.READ:
        raise PermissionDenied("this node may only read the backups of this volume")


def execute(
    store: ObjectStore, volume_id: str, access: RepositoryAccess, request: StoreRequest, body: bytes
) -> bytes:
    """Carries out a request that ``authorize`` has allowed, or a manager's own request, in the restic repository
    of a volume. Blocks.

    Returns the content for ``get``, the decimal number for ``size``, restic's JSON for ``list``, and no bytes
    otherwise.

    Files of the type ``records`` are not restic's: they hold the managers' metadata of backups. Those of all
    volumes are in one directory, so that one request lists them. In a request for them, ``volume_id`` is the
    swarm's ID.
    """
    if not _VOLUME_ID.fullmatch(volume_id):
        raise InvalidArgument("this is not the identity of a volume")
    root = repository_path(volume_id)
    # The keys follow restic's own layout, so that restic can also read the store directly.
    subdirectory = request.name[:2] if request.type == "data" else ""
    key = "/".join(filter(None, (root, request.type, subdirectory, request.name)))
    if request.type == "records":
        key = f"{RECORDS_DIRECTORY}/{volume_id}/{request.name}".removesuffix("/")
    match request.verb:
        case "list":
            files = ((found.rpartition("/")[2], size) for found, size in store.sizes(key).items())
            return msgspec.json.encode([{"name": n, "size": size} for n, size in files if _NAME.fullmatch(n)])
        case "size":
            return str(store.size(key)).encode()
        case "get":
            return store.get(key, request.offset, request.length or MAX_FILE_BYTES)
        case "put":
            _refuse_changes(store, root, request, body)
            # restic writes before it deletes, so a full store could otherwise never be emptied.
            store.put(key, body, use_reserve=access is RepositoryAccess.DELETE)
            if request.type == "config" and request.only_key:
                _remove_other_keys(store, root, request.only_key)
        case "delete":
            store.delete(key)
    return b""


def listed_names(listing: bytes) -> set[str]:
    """Returns the valid file names in the result of a ``list`` request. Raises FailedPrecondition if the result
    cannot be read, as it may come from an untrusted node.
    """
    try:
        return {file.name for file in msgspec.json.decode(listing, type=list[_File]) if _NAME.fullmatch(file.name)}
    except UNREADABLE_DATA as exc:
        raise FailedPrecondition(f"the store's list of files cannot be read: {exc}") from exc


def _refuse_changes(store: ObjectStore, root: str, request: StoreRequest, body: bytes) -> None:
    """Raises an error for a ``put`` that would corrupt a file of a restic repository, or change its config or
    keys.

    InvalidArgument means that the content's SHA-256 is not the file's name. PermissionDenied means that the
    request would change the config, or write a key file, in an existing repository. Writing any other file again
    with the same content is allowed, which makes retries safe and repairs a truncated file.
    """
    if request.type not in ("config", "records") and hashlib.sha256(body).hexdigest() != request.name:
        raise InvalidArgument("the content of a file does not match its name")
    if request.type in ("config", "keys"):
        # restic tries only so many keys, so adding useless ones would lock everybody out.
        with suppress(NotFound):
            config = store.get(f"{root}/config", 0, MAX_FILE_BYTES)
            if config and (request.type == "keys" or body != config):
                raise PermissionDenied("the config and keys of an existing repository cannot be changed")


def _remove_other_keys(store: ObjectStore, root: str, name: str) -> None:
    """Removes all keys of a repository but the named one, if that key exists and the repository has no snapshot.
    The store cannot tell which key is right, so a worker could otherwise make backups unreadable.
    """
    keys, kept = store.sizes(f"{root}/keys"), f"{root}/keys/{name}"
    if kept in keys and not store.sizes(f"{root}/snapshots"):
        for key in keys.keys() - {kept}:
            store.delete(key)


async def read_file(pieces: AsyncIterable[bytes]) -> bytes:
    """Joins the pieces in which a file of a restic repository arrives, and returns its content. Raises
    InvalidArgument if it exceeds ``MAX_FILE_BYTES``.
    """
    received, size = [], 0
    async for piece in pieces:
        size += len(piece)
        if size > MAX_FILE_BYTES:
            raise InvalidArgument(f"a file of a repository may have at most {MAX_FILE_BYTES // 1024**2} MiB")
        received.append(piece)
    return b"".join(received)
