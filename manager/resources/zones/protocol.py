"""The messages between the leader and the child process that talks to a DNS provider. Pure."""

import msgspec

DNS_PORT = 53
#: The TTL of the swarm's records, except for those behind a provider's proxy. It is the lowest that both
#: Cloudflare and Hetzner accept.
TTL_S = 60


class ProviderCredentials(msgspec.Struct, frozen=True):
    """An API token, or a TSIG key with its name and algorithm."""

    secret: str
    key_name: str = ""
    algorithm: str = ""

    def __repr__(self) -> str:
        return "Credentials(...)"


class RecordSet(msgspec.Struct, frozen=True):
    """The records of one name and type. The name, and the values of CNAME, DNAME and NS records, are fully
    qualified, without a trailing dot.
    """

    name: str
    type: str
    values: tuple[str, ...]
    ttl_s: int = TTL_S
    #: Whether the provider answers with the addresses of its own proxy, and so hides these values.
    is_proxied: bool = False


class RecordChange(msgspec.Struct, frozen=True):
    """A change that replaces the values of a DNS record set with ``after``, if they still are ``before``. An empty
    ``before`` creates the set, and an empty ``after`` deletes it.
    """

    name: str
    type: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    #: Whether the records that are added go behind the provider's proxy.
    is_proxied: bool = False


class Failure(msgspec.Struct, frozen=True):
    """A change of DNS records that the DNS provider has not confirmed. It may have been made, in whole or in
    part.
    """

    name: str
    type: str
    reason: str


class ZoneRequest(msgspec.Struct, frozen=True):
    """A request to read a DNS zone and then make the ``changes``, which the leader sends to the child process that
    talks to DNS providers. For the provider RFC 2136, ``server`` is the primary name server. For other providers,
    it is the URL of their API, or empty for the default.
    """

    zone: str
    provider: str
    credentials: ProviderCredentials
    server: str = ""
    port: int = DNS_PORT
    changes: tuple[RecordChange, ...] = ()


class ZoneReply(msgspec.Struct, frozen=True):
    """The reply of the child process that talks to DNS providers: the DNS zone as it was before the requested
    changes, and the changes that have failed. An ``error`` concerns the whole zone, and leaves open which changes
    were made.
    """

    records: tuple[RecordSet, ...] = ()
    nameservers: tuple[str, ...] = ()
    failures: tuple[Failure, ...] = ()
    error: str = ""
