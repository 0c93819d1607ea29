"""The base of the swarm's data types, such as services and tasks: a frozen struct whose JSON field names are
Docker's.
"""

from collections.abc import Callable
from datetime import UTC, datetime
from functools import cache
from typing import Any

import msgspec

_WORDS = {
    "id": "ID", "uid": "UID", "gid": "GID", "cpus": "CPUs", "tty": "TTY", "os": "OS", "tls": "TLS", "ca": "CA",
    "pid": "PID", "ipam": "IPAM", "ipv6": "IPv6", "dns": "DNS", "ips": "IPs", "mac": "MAC", "vni": "VNI",
    "cas": "CAs", "url": "URL", "ipv4": "IPv4",
}  # fmt: skip


@cache
def docker_name(name: str) -> str:
    """Returns a field's name in Docker's JSON: ``NodeID`` for ``node_id``. The unit suffixes ``_ns`` and ``_s``
    are dropped.
    """
    parts = name.split("_")
    if len(parts) > 1 and parts[-1] in ("ns", "s"):
        parts = parts[:-1]
    return "".join(_WORDS.get(part, part.capitalize()) for part in parts)


class Object(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name, omit_defaults=True):
    """The base class of the swarm's data types, such as services and tasks, and of their parts. They are immutable
    and compared by value, and every new field has a default.

    ``msgspec.msgpack`` encodes them for the Raft log and its snapshots, and ``msgspec.json`` gives Docker's JSON.
    The previous release would drop unknown fields when decoding, so a new field is annotated with the format that
    introduced it, as in ``Annotated[int, Since(11)]``.
    """


class Since(msgspec.Struct, frozen=True):
    """An annotation that says with which format a field was introduced.

    Only releases that know this ``format`` can read an object in which the field has another than its default
    value. With ``when``, that holds only for the values for which ``when`` returns True. See docs/design/raft.md,
    "Managers of two releases".
    """

    format: int
    #: For an older field of which only some values are new: returns whether a value is one of the new ones.
    when: Callable[[Any], bool] | None = None


class Version(Object, frozen=True):
    """The version of a stored object: the Raft index at which the object last changed. A client that updates an
    object, such as a service, names the version that its update is based on.
    """

    index: int = 0


EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def timestamp(epoch_s: float) -> datetime:
    """Converts seconds since the epoch to the UTC datetime that objects carry."""
    return datetime.fromtimestamp(epoch_s, UTC)
