"""Encodes objects for clients without most of their secret parts, and splits lists into messages. Pure."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime

import msgspec
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Access, Cluster, GivenAuth, Object, RegistryAuth, Secret, Service, Task
from pyswarm.common.types.backup_store import BackupStores
from pyswarm.common.types.domain_certificate import HttpsKeys
from pyswarm.common.types.notify import Notifications
from pyswarm.manager.consensus.state import Stored
from pyswarm.proto.v1 import control_pb2 as pb

#: A reply has at most this size, or a single larger object.
PAGE_BYTES = 8 * 1024 * 1024


def encoded(obj: Object) -> bytes:
    """Encodes an object as MessagePack for clients. From secrets the payload is left out, and from services and
    tasks the registry credentials.

    From the cluster object, the private keys of CAs, the users, the registry logins, the settings of backup stores
    and notifications, and some internal fields are left out. Its join tokens and its unlock key stay in it.
    """
    if isinstance(obj, Secret):
        obj = replace(obj, spec=replace(obj.spec, data=b""), deployed_digest=b"")
    elif isinstance(obj, Cluster):
        rotation = replace(obj.root_rotation, new_key=b"") if obj.root_rotation is not None else None
        obj = replace(obj, root_ca_key=b"", root_rotation=rotation, access=Access(), registries=())
        obj = replace(obj, backup_stores=BackupStores(), removed_volumes=(), restored_at=None)
        obj = replace(obj, https_keys=HttpsKeys())
        obj = replace(obj, notifications=Notifications())
    elif isinstance(obj, Service) and (obj.pull_auth.value or obj.previous_pull_auth.value):
        obj = replace(obj, pull_auth=GivenAuth(), previous_pull_auth=GivenAuth())
    elif isinstance(obj, Task) and obj.pull_auth.value:
        obj = replace(obj, pull_auth=RegistryAuth())
    return msgspec.msgpack.encode(obj)


def object_reply(obj: Object, warnings: Iterable[str] = ()) -> pb.ObjectReply:
    """Returns a reply with one object, encoded for clients, and with the warnings."""
    return pb.ObjectReply(object=encoded(obj), warnings=warnings)


def list_reply(objects: Iterable[Object], warnings: Iterable[str] = ()) -> pb.ListReply:
    """Returns a reply with all objects, encoded for clients, and with the warnings. Use it for lists that need no
    pages.
    """
    return pb.ListReply(objects=map(encoded, objects), warnings=warnings)


def page(
    objects: Sequence[Stored], after: str, encode: Callable[[Stored], bytes] | None = None
) -> tuple[list[bytes], str]:
    """Returns as many encoded objects after the cursor ``after`` as fit into one reply, and the cursor for the
    next page, which is empty on the last page.

    The cursor is the creation time and the ID of a page's last object, so objects may come and go between two
    pages.
    """
    start = _index_after(objects, _position(after)) if after else 0
    found: list[bytes] = []
    size = 0
    for number in range(start, len(objects)):
        data = (encode or encoded)(objects[number])
        size += len(data)
        if found and size > PAGE_BYTES:
            created_at, object_id = _key(objects[number - 1])
            return found, f"{created_at.isoformat()} {object_id}"
        found.append(data)
    return found, ""


def _index_after(objects: Sequence[Stored], position: tuple[datetime, str]) -> int:
    """Returns the index that follows the object with this creation time and ID. If that object is gone, the index
    is found by the time, which is exact for lists that are sorted oldest first: all lists but that of backups.
    """
    for index, obj in enumerate(objects):
        if _key(obj) == position:
            return index + 1
    return bisect_right(objects, position, key=_key)


def _key(obj: Stored) -> tuple[datetime, str]:
    return obj.created_at, obj.id


def _position(after: str) -> tuple[datetime, str]:
    """Parses a page's cursor into a creation time and an ID. Raises InvalidArgument."""
    text, _, object_id = after.partition(" ")
    try:
        created_at = datetime.fromisoformat(text)
    except ValueError as exc:
        raise InvalidArgument("the list cannot be continued from there") from exc
    if created_at.tzinfo is None:
        raise InvalidArgument("the list cannot be continued from there")
    return created_at, object_id
