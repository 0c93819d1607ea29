"""Finds the name servers that a host's own programs reach on loopback addresses. Blocking."""

import re
import sys
from contextlib import suppress
from ipaddress import IPv4Address
from pathlib import Path

from pyswarm.common.services.host_ports import DNS_PORT
from pyswarm.overlay.types.proxy import RELAY_UID

#: Captures the address and the owner of each unconnected socket on port 53 in the kernel's table of UDP sockets.
#: Of IPv6 sockets, only those on all addresses can get IPv4 queries.
_ROW = re.compile(
    rf"^ *\d+: ([0-9A-F]{{8}}|0{{32}}):{DNS_PORT:04X} \S+ 07(?: +\S+){{3}} +(\d{{1,10}}) ", re.ASCII | re.MULTILINE
)


def stub_resolvers() -> frozenset[str]:
    """Returns the IPv4 loopback addresses on which a name server listens in the calling thread's network
    namespace.
    """
    tables = ""
    for name in ("udp", "udp6"):
        with suppress(FileNotFoundError):  # a kernel without IPv6
            tables += Path("/proc/thread-self/net", name).read_text()
    return stub_resolvers_in(tables)


def stub_resolvers_in(table: str) -> frozenset[str]:
    """Returns the IPv4 loopback addresses with a name server in the text of ``/proc/net/udp`` or ``udp6``. A
    server that listens on all addresses counts for 127.0.0.1.
    """
    words = {int(addr, 16) for addr, uid in _ROW.findall(table) if int(uid) != RELAY_UID}
    addrs = (IPv4Address(word.to_bytes(4, sys.byteorder) if word else "127.0.0.1") for word in words)
    return frozenset(str(addr) for addr in addrs if addr.is_loopback)
