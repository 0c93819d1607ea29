"""Name servers such as BIND, which are read by a zone transfer and changed by dynamic updates (RFC 2136).

An update is all or nothing, so each record set has an update of its own.
"""

import socket
from collections.abc import Sequence

import dns.name
import dns.query
import dns.rcode
import dns.rdatatype
import dns.tsig
import dns.update
import dns.zone

from pyswarm.manager.resources.zones.protocol import TTL_S, Failure, RecordChange, RecordSet, ZoneRequest
from pyswarm.manager.resources.zones.providers.interface import (
    REQUEST_TIMEOUT_S,
    Provider,
    ZoneContent,
    absolute_name,
    apex_nameservers,
    text_of_value,
    value_of,
    write_each,
)

#: A signed zone has these for every name, and they say nothing about where a name points.
_DNSSEC_TYPES = ("RRSIG", "NSEC", "NSEC3")


def connect(request: ZoneRequest) -> Provider:
    """Returns the provider that reads the request's zone by a zone transfer from its primary server, and changes
    it by dynamic updates. Only the server's address is resolved so far.
    """
    return _PrimaryServer(request)


class _PrimaryServer:
    def __init__(self, request: ZoneRequest) -> None:
        credentials = request.credentials
        self._zone = request.zone
        self._addr = _address_of(request.server)
        self._port = request.port
        self._key = dns.tsig.Key(credentials.key_name, credentials.secret, credentials.algorithm)
        #: The text that dnspython writes for each value that was read, by name and type, and then by the value in
        #: its provider-independent form.
        self._texts: dict[tuple[str, str], dict[str, str]] = {}

    def read(self) -> ZoneContent:
        transfer = dns.query.xfr(
            self._addr,
            self._zone,
            port=self._port,
            keyring={self._key.name: self._key},
            keyname=self._key.name,
            keyalgorithm=self._key.algorithm,
            lifetime=REQUEST_TIMEOUT_S,
            relativize=False,
        )
        records = []
        for owner, rdataset in dns.zone.from_xfr(transfer, relativize=False).iterate_rdatasets():
            name, record_type = absolute_name(owner.to_text(), self._zone), dns.rdatatype.to_text(rdataset.rdtype)
            if record_type in _DNSSEC_TYPES:
                continue
            texts = {value_of(record_type, rdata.to_text(), self._zone): rdata.to_text() for rdata in rdataset}
            self._texts[name, record_type] = texts
            records.append(RecordSet(name, record_type, tuple(sorted(texts)), rdataset.ttl))
        return ZoneContent(tuple(records), apex_nameservers(self._zone, records))

    def write(self, changes: Sequence[RecordChange]) -> list[Failure]:
        return write_each(self._update, changes)

    def _update(self, change: RecordChange) -> None:
        update = dns.update.UpdateMessage(self._zone, keyring=self._key)
        name = dns.name.from_text(change.name)
        present = self._texts.get((change.name, change.type), {})
        update.delete(name, change.type)
        for value in change.after:
            update.add(name, TTL_S, change.type, present.get(value) or text_of_value(change.type, value))
        answer = dns.query.tcp(update, self._addr, port=self._port, timeout=REQUEST_TIMEOUT_S)
        if answer.rcode() != dns.rcode.NOERROR:
            raise OSError(f"the server answered the update with {dns.rcode.to_text(answer.rcode())}")


def _address_of(host: str) -> str:
    """Returns an address of the host. IPv4 is preferred, as many hosts have no route for IPv6."""
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    addrs = [str(socket_addr[0]) for *_, socket_addr in found]
    return min(addrs, key=lambda addr: ":" in addr)
