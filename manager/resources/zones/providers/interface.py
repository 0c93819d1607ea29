"""What a DNS provider must do, and the helpers that providers share.

A provider's module has the function ``connect(request: ZoneRequest) -> Provider``.
"""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.manager.resources.zones.protocol import Failure, RecordChange, RecordSet

#: The timeout that the providers' libraries get. dnspython applies it to a whole zone transfer or update. For the
#: HTTP APIs, it applies to connecting and to each read, and Hetzner's library repeats a request that has timed
#: out, so a call can take much longer.
REQUEST_TIMEOUT_S = 10
NO_SUCH_ZONE = "the provider has no such zone, or hides it from these credentials"
_PARALLEL_REQUESTS = 4
_ONE_QUOTED_STRING = re.compile(r'"([^"\\]*)"')


class ZoneError(Exception):
    """An error that every further request for the zone would meet too, such as a rate limit."""


class ZoneContent(NamedTuple):
    """The record sets of a zone, each with sorted values, and the names of the zone's authoritative servers."""

    records: tuple[RecordSet, ...]
    nameservers: tuple[str, ...]


class Provider(Protocol):
    """The interface through which one DNS zone is read and changed at its provider. ``read`` is called once,
    before any ``write``.
    """

    def read(self) -> ZoneContent:
        """Returns the records of all types, except that DNSSEC's signatures and NSEC records may be left out.
        Raises an exception unless the whole zone was read.
        """

    def write(self, changes: Sequence[RecordChange]) -> list[Failure]:
        """Begins the changes of DNS records in their order, waits until they are made, and returns those that have
        failed. A changed record set gets the TTL ``TTL_S``, unless it is behind the provider's proxy, and keeps
        its other settings. Raises ZoneError if it recognizes an error as one that every further request would meet
        too, such as a rate limit.
        """


def write_each(write_one: Callable[[RecordChange], None], changes: Sequence[RecordChange]) -> list[Failure]:
    """Calls ``write_one`` for each change of DNS records, in a few threads, and returns a failure for each call
    that has raised an exception. A ZoneError, which every further request would meet too, is raised to the caller
    instead, and some of the later changes may then not have been tried.
    """

    def attempt(change: RecordChange) -> Failure | None:
        try:
            write_one(change)
        except ZoneError:
            raise
        except Exception as exc:  # noqa: BLE001 - the errors of the providers' libraries have no common base
            return Failure(change.name, change.type, reason_of(exc))
        return None

    with ThreadPool(_PARALLEL_REQUESTS) as pool:
        return [failure for failure in pool.map(attempt, changes) if failure is not None]


def reason_of(exc: Exception) -> str:
    """Returns the exception's message, or the name of its class if it has no message."""
    return str(exc) or type(exc).__name__


def value_of(record_type: str, text: str, origin: str) -> str:
    """Converts a DNS record's value from the notation of zone files to the provider-independent form. The target
    of a CNAME, DNAME or NS record becomes fully qualified, without a trailing dot: one that lacks the dot is
    relative to ``origin``, and ``@`` is the origin itself. A plain TXT value loses its quotes. Values of all types
    but TXT are put in lower case.
    """
    if record_type == "TXT":
        quoted = _ONE_QUOTED_STRING.fullmatch(text)
        return quoted[1] if quoted else text
    if record_type in ("CNAME", "DNAME", "NS"):
        return absolute_name(text, origin)
    return text.lower()


def absolute_name(name: str, origin: str) -> str:
    """Converts a DNS name from the notation of zone files to a fully qualified name in lower case, without a
    trailing dot. A name that lacks the dot is relative to ``origin``, and ``@`` is the origin itself.
    """
    if name == "@":
        return origin
    if name.endswith("."):
        return name.lower().removesuffix(".")
    return f"{name.lower()}.{origin}"


def text_of_value(record_type: str, value: str) -> str:
    """Returns an address or the answer to an ACME challenge in the notation of zone files, in which a TXT value
    has quotes.
    """
    return f'"{value}"' if record_type == "TXT" else value


def apex_nameservers(zone: str, records: Sequence[RecordSet]) -> tuple[str, ...]:
    """Returns the servers that the zone's own NS records name."""
    for record in records:
        if (record.name, record.type) == (zone, "NS"):
            return record.values
    return ()
