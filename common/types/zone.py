"""The DNS zones in which the swarm keeps the records of its domains."""

from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version


class ZoneSpec(Object, frozen=True):
    """How the zone's provider is reached. ``server`` is ``HOST[:PORT]`` for RFC 2136, and for other providers
    empty or the URL of their API."""

    provider: str = ""
    secret_id: str = ""
    server: str = ""


class Withdrawal(Object, frozen=True):
    """When an address has left the last of the zone's records, and until when resolvers may still have it."""

    addr: str
    at: datetime
    cached_until: datetime


class Zone(Object, frozen=True):
    """A zone, and what the swarm knows of its records. Its id is its name. All names are fully qualified, without
    a trailing dot."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    name: Annotated[str, Since(5)] = ""
    spec: ZoneSpec = ZoneSpec()
    #: The values of each name's A and TXT records that are the swarm's, and that it may remove. Each is stored
    #: before it is published, and forgotten after it was removed.
    addrs: dict[str, tuple[str, ...]] = {}
    challenges: dict[str, tuple[str, ...]] = {}
    #: The addresses that names had before the swarm took them over, and get back when it no longer uses them.
    originals: dict[str, tuple[str, ...]] = {}
    #: The records of others that each name of the swarm has, such as ``CNAME example.net``. The record of a
    #: proxied wildcard begins with the wildcard's name.
    conflicts: dict[str, str] = {}
    withdrawals: tuple[Withdrawal, ...] = ()
    #: Until when resolvers may have records that were replaced.
    cached_until: datetime = EPOCH
    #: The authoritative servers, each a name or an address, with its port.
    nameservers: tuple[tuple[str, int], ...] = ()
    #: The end of the last attempt to bring the records up to date, and why it failed. None after a new spec.
    checked_at: datetime | None = None
    error: str = ""
    #: From a restore of the swarm until the zone is added again: the original swarm may still keep its records.
    is_paused: bool = False
    #: Why the provider has not changed the records of single names at the last attempt.
    failures: Annotated[dict[str, str], Since(6)] = {}
    #: The names whose unproxied records the swarm has created, each with the proxied wildcard that it bypasses.
    bypassed_wildcards: Annotated[dict[str, str], Since(6)] = {}


class ZoneHost(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A node as a zone has it. ``addr`` is empty if the node has no address to publish."""

    node_id: str
    hostname: str
    addr: str
    published: bool
    #: Its records stay whatever happens to it, as no other host could take its place.
    last: bool
    withdrawn_at: datetime | None
    #: For how many more seconds resolvers may have the withdrawn address.
    cached_for_s: int


class ZoneStatus(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A zone as clients see it. Made on request, never stored."""

    name: str
    provider: str
    server: str
    secret_name: str
    #: Those whose A records the swarm keeps.
    names: tuple[str, ...]
    hosts: tuple[ZoneHost, ...]
    checked_at: datetime | None
    error: str
    warnings: tuple[str, ...]
