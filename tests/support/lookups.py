"""Sends DNS queries as a container does: from its network namespace, to the name server in its resolv.conf."""

from dnslib import QTYPE, DNSRecord

from pyswarm.overlay.linux.netns import entered

_NAME_SERVER = "127.0.0.11"


def records(pid: int, name: str, qtype: str = "A", *, tcp: bool = False, timeout_s: float = 5.0) -> list[str]:
    """Returns the sorted data of the records that process ``pid`` gets for a name. Raises OSError."""
    with entered(f"/proc/{pid}/ns/net"):
        packet = DNSRecord.question(name, qtype).send(_NAME_SERVER, tcp=tcp, timeout=timeout_s)
    found = DNSRecord.parse(packet).rr
    return sorted(str(record.rdata).removesuffix(".") for record in found if QTYPE[record.rtype] == qtype)
