"""Which queries of a container on an encrypted network leave the host."""

import pytest
from dnslib import DNSRecord
from prometheus_client import CollectorRegistry

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState


@pytest.mark.parametrize(
    ("name", "transport", "is_forwarded"),
    [
        ("db", NetworkTransport.VXLAN, True),
        ("db", NetworkTransport.ENCRYPTED, False),
        ("tasks.db", NetworkTransport.ENCRYPTED, False),
        ("7.1.0.10.in-addr.arpa", NetworkTransport.ENCRYPTED, False),
        ("example.com", NetworkTransport.ENCRYPTED, True),
    ],
)
async def test_only_outside_names_are_forwarded(
    name: str, transport: NetworkTransport, is_forwarded: bool
) -> None:
    # Without name servers, a forwarded query fails.
    resolver = Resolver(Upstream(tuple), DnsMetrics(CollectorRegistry()), own_addr="127.0.0.1")
    network = NetworkEntry("n1", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1370, transport=transport)
    resolver.update(OverlayState(networks={"n1": network}))
    resolver.set_client("client", ["10.0.1.9"], ["n1"])
    query = messages.read(bytes(DNSRecord.question(name).pack()), tcp=False)
    assert isinstance(query, messages.DnsQuery)
    reply = await resolver.answer(query, "10.0.1.9", tcp=False)
    assert messages.rcode_name(reply) == ("SERVFAIL" if is_forwarded else "NXDOMAIN")
