"""Reads and writes DNS messages.

Nearly every packet is a query for one name, or its response with addresses. These are read and written by hand,
several times faster than by dnslib, which handles everything else and detects malformed packets.
"""

import socket
import struct
from collections.abc import Sequence

import msgspec
from dnslib import EDNS0, QTYPE, RCODE, RR, DNSBuffer, DNSError, DNSHeader, DNSRecord
from dnslib import PTR as NameData
from dnslib.label import DNSLabelError

from pyswarm.overlay.dns.answers import Answer

HEADER_BYTES = 12
PLAIN_UDP_BYTES = 512
#: The largest UDP response with addresses that the resolver writes itself; forwarded responses may be larger. It
#: fits into one packet on nearly every network, so that answers are not lost to fragmentation.
MAX_UDP_BYTES = 1232
MAX_TCP_BYTES = 65535
#: The largest query that is accepted. Thousands of queries may wait in memory, and few have over 512 bytes.
MAX_QUERY_BYTES = 4096
#: Answers are not to be cached: addresses change with every task, and asking again costs a tenth of a millisecond.
TTL_S = 0
NOERROR, FORMERR, SERVFAIL, NOTIMP, REFUSED = 0, 1, 2, 4, 5
_OPT, _IN, _ANY_CLASS = 41, 1, 255
_HEADER, _TYPE_CLASS, _OPT_HEADER = struct.Struct("!6H"), struct.Struct("!2H"), struct.Struct("!BHHIH")
_OPCODE = 0x7800
_PLAIN_COUNTS = ([1, 0, 0, 0], [1, 0, 0, 1])
_MAX_LABEL_BYTES, _MAX_NAME_BYTES = 63, 254
#: The beginning of an answer record: a pointer to the question's name, type A, class IN, TTL and length.
_ADDRESS = struct.pack("!3HIH", 0xC000 | HEADER_BYTES, 1, _IN, TTL_S, 4)
_OWN_OPT = _OPT_HEADER.pack(0, _OPT, MAX_UDP_BYTES, 0, 0)
_MALFORMED = (
    DNSError,
    DNSLabelError,
    BufferError,
    ValueError,
    LookupError,
    struct.error,
    RecursionError,
    TypeError,
)


class DnsQuery(msgspec.Struct, frozen=True):
    """A parsed DNS query for one name. ``labels`` are in lower case, ``raw`` is the encoded question section, and
    ``limit_bytes`` is the largest response that may be sent.
    """

    packet: bytes
    labels: tuple[str, ...]
    qtype: int
    raw: bytes
    edns: bool
    limit_bytes: int

    @property
    def record(self) -> DNSRecord:
        """The packet in dnslib's form."""
        return DNSRecord.parse(self.packet)


class DnsRefusal(msgspec.Struct, frozen=True):
    """The result of parsing a packet that is not an acceptable DNS query. ``packet`` is the error response to
    send, or None if nothing is to be sent.
    """

    packet: bytes | None


def read(packet: bytes, *, tcp: bool) -> DnsQuery | DnsRefusal:
    """Parses a received packet as a DNS query. Returns a `DnsRefusal` instead of raising if the packet is
    malformed or not supported.
    """
    if len(packet) < HEADER_BYTES or packet[2] & 0x80:
        return DnsRefusal(None)  # answering an answer could go on for ever
    if len(packet) > MAX_QUERY_BYTES:
        return _refuse(packet, FORMERR)
    return _read_plain(packet, tcp) or _read_any(packet, tcp)


def _read_plain(packet: bytes, tcp: bool) -> DnsQuery | None:
    """Parses an ordinary DNS query for one name, with or without an EDNS record, on a fast path without dnslib.
    Returns None for any other packet.
    """
    _, flags, *counts = _HEADER.unpack_from(packet)
    if flags & _OPCODE or counts not in _PLAIN_COUNTS:
        return None
    labels, at, end = [], HEADER_BYTES, len(packet)
    while at < end and (size := packet[at]):
        if size > _MAX_LABEL_BYTES:
            return None
        label = packet[at + 1 : at + 1 + size]
        if not label.isascii():
            return None
        labels.append(label.decode("ascii").lower())
        at += 1 + size
    at += 1
    if not labels or at - HEADER_BYTES > _MAX_NAME_BYTES or at + 4 > end:
        return None
    qtype, qclass = _TYPE_CLASS.unpack_from(packet, at)
    at += 4
    if qclass not in (_IN, _ANY_CLASS):
        return None
    udp_bytes, edns = PLAIN_UDP_BYTES, bool(counts[-1])
    if edns:
        if at + _OPT_HEADER.size > end:
            return None
        root, kind, size, _, data_bytes = _OPT_HEADER.unpack_from(packet, at)
        if root or kind != _OPT or data_bytes:
            return None
        at += _OPT_HEADER.size
        udp_bytes = max(PLAIN_UDP_BYTES, min(size, MAX_UDP_BYTES))
    if at != end:
        return None
    raw = packet[HEADER_BYTES : end - (_OPT_HEADER.size if edns else 0)]
    return DnsQuery(packet, tuple(labels), qtype, raw, edns, MAX_TCP_BYTES if tcp else udp_bytes)


def _read_any(packet: bytes, tcp: bool) -> DnsQuery | DnsRefusal:
    try:
        record = DNSRecord.parse(packet)
        if record.header.opcode:
            return _refuse(packet, NOTIMP)
        if len(record.questions) != 1:
            return _refuse(packet, FORMERR)
        asked = record.q
        if asked.qclass not in (_IN, _ANY_CLASS):
            return _refuse(packet, REFUSED)
        size = next((rr.rclass for rr in record.ar if rr.rtype == _OPT), None)
        udp_bytes = PLAIN_UDP_BYTES if size is None else max(PLAIN_UDP_BYTES, min(size, MAX_UDP_BYTES))
        labels = tuple(label.decode("latin-1").lower() for label in asked.qname.label)
        buffer = DNSBuffer()
        asked.pack(buffer)
        limit_bytes = MAX_TCP_BYTES if tcp else udp_bytes
        return DnsQuery(packet, labels, asked.qtype, bytes(buffer.data), size is not None, limit_bytes)
    except _MALFORMED:
        return _refuse(packet, FORMERR)


def _refuse(packet: bytes, rcode: int) -> DnsRefusal:
    """Returns a refusal whose response has the error ``rcode`` and consists of a header only, as the rest of the
    query cannot be relied on.
    """
    flags = 0x8000 | (packet[2] & 0x79) << 8 | 0x80 | rcode
    return DnsRefusal(packet[:2] + struct.pack("!5H", flags, 0, 0, 0, 0))


def write(question: DnsQuery, answer: Answer, addrs: Sequence[str]) -> bytes:
    """Encodes the DNS response to ``question``: a PTR record if ``answer`` has a name, and otherwise as many of
    ``addrs`` as fit. The response is marked as truncated if not all fit.
    """
    if answer.name:
        return _write_name(question, answer.name)
    return _write_addrs(question, answer.rcode, addrs)


def _write_name(question: DnsQuery, name: str) -> bytes:
    asked = question.record
    header = DNSHeader(id=asked.header.id, qr=1, aa=0, ra=1, rd=asked.header.rd)
    reply = DNSRecord(header, q=asked.q)
    if question.edns:
        reply.add_ar(EDNS0(udp_len=MAX_UDP_BYTES))
    # As labels, not as one string: a label could contain a dot.
    reply.add_answer(RR(asked.q.qname, QTYPE.PTR, rdata=NameData(name.encode().split(b".")), ttl=TTL_S))
    return bytes(reply.pack())


def _write_addrs(question: DnsQuery, rcode: int, addrs: Sequence[str]) -> bytes:
    more = _OWN_OPT if question.edns else b""
    room = (question.limit_bytes - HEADER_BYTES - len(question.raw) - len(more)) // (len(_ADDRESS) + 4)
    fitting = addrs[: max(room, 0)]
    # The flags are: response, truncated, recursion desired (copied from the query), recursion available.
    flags = 0x8000 | (0x0200 if len(fitting) < len(addrs) else 0) | (question.packet[2] & 1) << 8 | 0x80 | rcode
    counts = struct.pack("!5H", flags, 1, len(fitting), 0, bool(more))
    # Not inet_pton: PySyncObj replaces it with one that works on Windows only.
    answers = b"".join([_ADDRESS + socket.inet_aton(addr) for addr in fitting])
    return question.packet[:2] + counts + question.raw + answers + more


def failure(question: DnsQuery, rcode: int = SERVFAIL) -> bytes:
    """Returns a DNS response to ``question`` that has the error ``rcode`` and no records."""
    return _write_addrs(question, rcode, ())


def rcode_of(packet: bytes) -> int:
    """Returns the result code in an answer's header."""
    return packet[3] & 0x0F


def has_records(packet: bytes) -> bool:
    """Returns whether a DNS response has any record in its answer section."""
    return packet[6:8] != b"\0\0"


def addresses_in(packet: bytes) -> list[str]:
    """Returns the addresses in a response's answer section; none if it is malformed."""
    try:
        return [str(rr.rdata) for rr in DNSRecord.parse(packet).rr if rr.rtype in (QTYPE.A, QTYPE.AAAA)]
    except _MALFORMED:
        return []


def rcode_name(packet: bytes) -> str:
    """Returns the result code's name, for metrics."""
    return str(RCODE.get(rcode_of(packet)))


def answers(packet: bytes, query_id: bytes, question: DnsQuery) -> bool:
    """Returns whether a received packet is the DNS response to ``question`` with the ID ``query_id``. This has to
    be checked, as anybody may send a packet to the socket.
    """
    if len(packet) < HEADER_BYTES or packet[:2] != query_id or not packet[2] & 0x80:
        return False
    if packet[4:6] == b"\0\0":
        return rcode_of(packet) != NOERROR
    echoed = packet[HEADER_BYTES : HEADER_BYTES + len(question.raw)]
    return echoed.lower() == question.raw.lower()
