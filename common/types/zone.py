"""The DNS zones in which the swarm keeps the records of its domains."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version


class ZoneSpec(Object, frozen=True):
    """Says which DNS provider has a zone, and how the swarm reaches that provider."""

    provider: str = ""
    #: The secret with the provider's credentials.
    secret_id: str = ""
    #: ``HOST[:PORT]`` for RFC 2136. For other providers it is empty, or the URL of their API.
    server: str = ""


class Withdrawal(Object, frozen=True):
    """Records when the swarm removed an IP address from the last DNS record of a zone that had it, and until when
    resolvers may still have the address in their caches.
    """

    addr: str
    at: datetime
    cached_until: datetime


class Zone(Object, frozen=True):
    """What the managers store about a DNS zone, including the DNS records that the swarm maintains in it. ``id``
    is the zone's name. All names are fully qualified, without a trailing dot.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    name: str = ""
    spec: ZoneSpec = ZoneSpec()
    #: For each name, the values of the A records that are the swarm's, and that it may remove. Each value is
    #: stored before it is published, and forgotten after it was removed.
    addrs: dict[str, tuple[str, ...]] = {}
    #: The same as ``addrs`` for the TXT records of DNS-01 challenges.
    challenges: dict[str, tuple[str, ...]] = {}
    #: The addresses that names had before the swarm took them over. When the swarm no longer uses a name, the name
    #: gets back those of its addresses that still belong to the swarm's hosts.
    originals: dict[str, tuple[str, ...]] = {}
    #: The records of others that each name of the swarm has, such as ``CNAME example.net``. The record of a
    #: proxied wildcard begins with the wildcard's name. A wildcard that a new record would end for another
    #: name is written as ``wildcard *.example.org for blog.example.org``.
    conflicts: dict[str, str] = {}
    withdrawals: tuple[Withdrawal, ...] = ()
    #: Until when resolvers may have records that were replaced.
    cached_until: datetime = EPOCH
    #: The authoritative servers, each a name or an address, with its port.
    nameservers: tuple[tuple[str, int], ...] = ()
    #: The end of the last attempt to bring the records up to date, and why it failed. None after a new spec.
    checked_at: datetime | None = None
    error: str = ""
    #: Whether the swarm leaves the zone alone. That is so from a restore of the swarm until the zone is added
    #: again, because the original swarm may still keep the records.
    is_paused: bool = False
    #: For each name whose records the provider did not change at the last attempt, the reason.
    failures: dict[str, str] = {}
    #: The names whose unproxied records the swarm has created, each with the proxied wildcard that it bypasses.
    bypassed_wildcards: dict[str, str] = {}
    #: The names at which the swarm's records end a wildcard of the user, each with that wildcard. It answers
    #: neither for such a name nor for the names below it.
    ended_wildcards: dict[str, str] = {}


class ZoneHost(Object, frozen=True, kw_only=True, omit_defaults=False):
    """Tells clients whether a node's address is published in a DNS zone."""

    node_id: str
    hostname: str
    #: Empty if the node has no address to publish.
    addr: str
    published: bool
    #: Whether the node's records stay whatever happens to the node, because no other host could take its place.
    last: bool
    withdrawn_at: datetime | None
    #: For how many more seconds resolvers may have the withdrawn address.
    cached_for_s: int


class ZoneStatus(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A DNS zone that the swarm maintains, as clients see it: for example its provider, the names and hosts in its
    records, and any error. Made on request, never stored.
    """

    name: str
    provider: str
    server: str
    secret_name: str
    #: The names whose A records the swarm keeps.
    names: tuple[str, ...]
    hosts: tuple[ZoneHost, ...]
    checked_at: datetime | None
    error: str
    warnings: tuple[str, ...]
    #: The names of the swarm below which a wildcard of the user no longer answers.
    wildcard_ends: tuple[str, ...] = ()
