"""What the leader asks of the child process that talks to a DNS provider. Pure."""

import msgspec

CLOUDFLARE, HETZNER, RFC2136 = PROVIDERS = ("cloudflare", "hetzner", "rfc2136")
DNS_PORT = 53
CHALLENGE_LABEL = "_acme-challenge"
#: The lowest that Cloudflare and Hetzner accept.
TTL_S = 60


class Credentials(msgspec.Struct, frozen=True):
    """An API token, or a TSIG key with its name and algorithm."""

    secret: str
    key_name: str = ""
    algorithm: str = ""

    def __repr__(self) -> str:
        return "Credentials(...)"


class RecordSet(msgspec.Struct, frozen=True):
    """The records of one name and type. Names, also as values, are fully qualified, without a trailing dot."""

    name: str
    type: str
    values: tuple[str, ...]
    ttl_s: int = TTL_S


class Change(msgspec.Struct, frozen=True):
    """Replaces the values of a record set, if they still are ``before``. Without values there is no such set."""

    name: str
    type: str
    before: tuple[str, ...]
    after: tuple[str, ...]


class Request(msgspec.Struct, frozen=True):
    """Reads a zone, and then makes the ``changes``. ``server`` is a host for RFC 2136, else empty or a URL."""

    zone: str
    provider: str
    credentials: Credentials
    server: str = ""
    port: int = DNS_PORT
    changes: tuple[Change, ...] = ()


class Reply(msgspec.Struct, frozen=True):
    """The zone before the changes. With an ``error``, some of them may have been made."""

    records: tuple[RecordSet, ...] = ()
    nameservers: tuple[str, ...] = ()
    error: str = ""
