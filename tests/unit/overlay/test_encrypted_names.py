"""Which queries of a container on an encrypted network leave the host."""

import pytest
from dnslib import DNSRecord
from prometheus_client import CollectorRegistry

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import A, ClusterNames
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork


@pytest.mark.parametrize(
    ("name", "transport", "is_forwarded"),
    [
        ("db", NetworkTransport.VXLAN, True),
        ("db", NetworkTransport.ENCRYPTED, False),
        ("tasks.db", NetworkTransport.ENCRYPTED, False),
        ("7.1.0.10.in-addr.arpa", NetworkTransport.ENCRYPTED, False),
        ("db.shop_app", NetworkTransport.ENCRYPTED, False),
        ("db SRV", NetworkTransport.ENCRYPTED, False),
        ("com NS", NetworkTransport.ENCRYPTED, True),
        ("example.app", NetworkTransport.ENCRYPTED, True),
        ("example.com", NetworkTransport.ENCRYPTED, True),
    ],
)
async def test_only_outside_names_are_forwarded(
    name: str, transport: NetworkTransport, is_forwarded: bool
) -> None:
    # Without name servers, a forwarded query fails.
    resolver = Resolver(Upstream(tuple), DnsMetrics(CollectorRegistry()), own_addr="127.0.0.1")
    network = NetworkEntry("n1", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1370, transport=transport)
    of_stack = NetworkEntry("n2", "shop_app", 4098, "10.0.2.0/24", "10.0.2.1", 1370, transport=transport)
    resolver.update(OverlayState(networks={"n1": network, "n2": of_stack}))
    resolver.set_client("client", ["10.0.1.9"], ["n1", "n2"])
    query = messages.read(bytes(DNSRecord.question(*name.split()).pack()), tcp=False)
    assert isinstance(query, messages.DnsQuery)
    reply = await resolver.answer(query, "10.0.1.9", tcp=False)
    assert messages.rcode_name(reply) == ("SERVFAIL" if is_forwarded else "NXDOMAIN")


def test_a_service_is_found_on_an_encrypted_network_before_a_clear_one() -> None:
    clear = NetworkEntry("n1", "a", 4097, "10.0.1.0/24", "10.0.1.1", 1450)
    encrypted = NetworkEntry(
        "n2", "b", 4098, "10.0.2.0/24", "10.0.2.1", 1370, transport=NetworkTransport.ENCRYPTED
    )
    vips = (ServiceNetwork(network_id="n1", vip="10.0.1.2"), ServiceNetwork(network_id="n2", vip="10.0.2.2"))
    service = ServiceEntry(service_id="s", name="db", networks=vips)
    names = ClusterNames(OverlayState(networks={"n1": clear, "n2": encrypted}, services={"s": service}))
    answer = names.answer(["db"], A, frozenset({"n1", "n2"}))
    assert answer is not None
    assert answer.addrs == ("10.0.2.2",)
