"""The base of all domain objects: a frozen struct whose JSON field names are Docker's."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import msgspec

_WORDS = {
    "id": "ID", "uid": "UID", "gid": "GID", "cpus": "CPUs", "tty": "TTY", "os": "OS", "tls": "TLS", "ca": "CA",
    "pid": "PID", "ipam": "IPAM", "ipv6": "IPv6", "dns": "DNS", "ips": "IPs", "mac": "MAC", "vni": "VNI",
    "cas": "CAs", "url": "URL",
}  # fmt: skip


def docker_name(name: str) -> str:
    """Returns a field's name in Docker's JSON: ``NodeID`` for ``node_id``. The unit suffixes ``_ns`` and ``_s``
    are dropped.
    """
    parts = name.split("_")
    if len(parts) > 1 and parts[-1] in ("ns", "s"):
        parts = parts[:-1]
    return "".join(_WORDS.get(part, part.capitalize()) for part in parts)


class Object(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name, omit_defaults=True):
    """Base of all domain objects and their parts: immutable, compared by value, every new field with a default.

    ``msgspec.msgpack`` encodes them for log and snapshots, ``msgspec.json`` gives Docker's JSON. Decoding drops
    unknown fields, so a new field is marked: ``raft: Annotated[RaftSettings, Since(2)] = RaftSettings()``.
    """


class Since(msgspec.Struct, frozen=True):
    """An annotation that says with which format a field was introduced.

    An object needs at least this ``format`` unless the field has its default value. See docs/design/raft.md,
    "Managers of two releases".
    """

    format: int
    #: For an older field of which only some values are new: returns whether a value is one of the new ones.
    when: Callable[[Any], bool] | None = None


class Version(Object, frozen=True):
    """The version of a stored object: the Raft index at which the object last changed. An update must name the
    version that it is based on.
    """

    index: int = 0


EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def timestamp(epoch_s: float) -> datetime:
    """Converts seconds since the epoch to the UTC datetime that objects carry."""
    return datetime.fromtimestamp(epoch_s, UTC)
