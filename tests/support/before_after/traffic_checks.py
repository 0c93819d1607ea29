"""The behaviours of a network on which name servers, VPN servers and clustered programs rely, each with its result
under Docker Compose. In the swarm, ``near`` is on the host of ``client``, and the other peers are on another host.
"""

from collections.abc import Callable
from ipaddress import IPv4Address
from socket import IPPROTO_ESP, SOCK_DGRAM
from typing import NamedTuple

from support.before_after.network import NO_ANSWER
from support.before_after.servers import (
    DEFAULT_GROUP,
    LARGE_COUNT,
    LARGE_NAME,
    NETWORK_GROUP,
    OUTSIDE_ADDRESS,
    OUTSIDE_NAME,
    SLOW_NAME,
    SOURCE_NAME,
)
from support.before_after.traffic import BEHIND, ROUTED_BY_ADDRESS, ROUTED_BY_NAME, Traffic


class Check(NamedTuple):
    """One behaviour, and its result under Docker Compose."""

    what: str
    observe: Callable[[Traffic], str]
    result: str
    #: The row of ``DIFFERENCES`` that allows the swarm another result, and that result.
    declared: tuple[str, str] | None = None


def _reverse(address: str) -> str:
    return IPv4Address(address).reverse_pointer


def _of_peer(peer: str) -> list[Check]:
    """Returns the checks that hold for any service, wherever it runs and whichever address its name has."""
    seen = f"{peer} sees client"
    return [
        Check(f"TCP to {peer}", lambda t: t.echo("client", peer, size_bytes=2**18), seen),
        Check(f"UDP to {peer}", lambda t: t.echo("client", peer, SOCK_DGRAM), seen),
        Check(f"UDP of 1472 bytes to {peer}", lambda t: t.echo("client", peer, SOCK_DGRAM, 1472), seen),
        Check(f"UDP of 60000 bytes to {peer}", lambda t: t.echo("client", peer, SOCK_DGRAM, 60000), seen),
        Check(f"a closed TCP port of {peer}", lambda t: t.echo("client", peer, port=9), "refused"),
        Check(f"a closed UDP port of {peer}", lambda t: t.echo("client", peer, SOCK_DGRAM, port=9), "refused"),
        Check(f"ping of {peer}", lambda t: t.ping(peer), "answered"),
        Check(f"ping of {peer} in fragments", lambda t: t.ping(peer, 4000), "answered"),
        Check(
            f"ESP to the address of {peer}", lambda t: t.send_raw(t.addresses[peer], peer, IPPROTO_ESP), "arrives"
        ),
        Check(
            f"the reverse name of {peer} resolves", lambda t: t.confirms_reverse_name(t.addresses[peer]), "True"
        ),
        Check(f"TCP from behind the VPN to {peer}", lambda t: t.echo(BEHIND, peer), f"{peer} sees vpn"),
        Check(
            f"UDP in fragments from behind the VPN to {peer}",
            lambda t: t.echo(BEHIND, peer, SOCK_DGRAM, 4000),
            f"{peer} sees vpn",
        ),
    ]


def _of_name_server(service: str, where: str) -> list[Check]:
    """Returns the checks for a service whose ``dns`` names a server."""

    def check(what: str, result: str, name: str, qtype: str = "A", **options: object) -> Check:
        return Check(
            f"{what} of a name server {where}", lambda t: t.lookup(service, name, qtype, **options), result
        )

    everything = f"{LARGE_COUNT} records"
    return [
        check("an answer", OUTSIDE_ADDRESS, OUTSIDE_NAME),
        check("an answer after 3 s", OUTSIDE_ADDRESS, SLOW_NAME),
        check("an unknown name", "NXDOMAIN", "unknown.example.test"),
        check("an SRV record", f"0 0 2380 {OUTSIDE_NAME}.", "_peers._tcp.example.test", "SRV"),
        check("a reverse lookup", f"{OUTSIDE_NAME}.", _reverse(OUTSIDE_ADDRESS), "PTR"),
        check("a large answer", "truncated", LARGE_NAME),
        check("a large answer with EDNS", everything, LARGE_NAME, edns_bytes=4096),
        check("a large answer over TCP", everything, LARGE_NAME, is_tcp=True),
        Check(f"a service's name beside a name server {where}", lambda t: t.lookup(service, "fixed"), "fixed"),
    ]


def _of_container(service: str) -> list[Check]:
    """Returns the checks of what a container finds out about itself."""
    return [
        Check(
            f"the address of the hostname of {service}",
            lambda t: t.owner(t.resolve(service, t.inspected(service)["Config"]["Hostname"])),
            service,
        ),
        Check(
            f"the interface of the default route of {service}", lambda t: t.default_route(service)["dev"], "eth0"
        ),
        Check(
            f"the address of the default route of {service}",
            lambda t: t.owner(t.default_route(service)["prefsrc"]),
            service,
            ("interfaces", "no container"),
        ),
        Check(
            f"the interface of {service} on the network",
            lambda t: t.interface(service)["ifname"],
            "eth0",
            ("interfaces", "eth1"),
        ),
        Check(f"the MTU of {service}", lambda t: str(t.interface(service)["mtu"]), "1500", ("mtu", "1370")),
    ]


_NAMES = [
    Check(
        "the address of a service's name",
        lambda t: t.lookup("client", "far"),
        "far",
        ("virtual-ip", "no container"),
    ),
    Check("the address of the own name", lambda t: t.lookup("far", "far"), "far", ("virtual-ip", "no container")),
    Check("the address of a name with dnsrr", lambda t: t.lookup("client", "direct"), "direct"),
    Check("a service's name over TCP", lambda t: t.lookup("client", "fixed", is_tcp=True), "fixed"),
    Check("a service's name in capitals", lambda t: t.lookup("client", "FIXED"), "fixed"),
    Check("a service's name with its network", lambda t: t.lookup("client", "fixed.traffic_default"), "fixed"),
    Check("a service's IPv6 address", lambda t: t.lookup("client", "far", "AAAA"), "0 records"),
    Check("the TTL of a service's name", lambda t: str(t.query("client", "far").a.ttl), "600", ("dns-ttl", "0")),
    Check(
        "the reverse name of a peer",
        lambda t: t.lookup("client", _reverse(t.addresses["far"]), "PTR"),
        "traffic-far-1.traffic_default.",
        ("reverse-name", "traffic_far.1.ID.traffic_default."),
    ),
    Check(
        "the reverse name of a service's address resolves",
        lambda t: t.confirms_reverse_name(t.resolve("client", "far")),
        "True",
    ),
    Check("the client that a name server sees", lambda t: t.lookup("client", SOURCE_NAME), "client"),
    Check(
        "the second name server if the first is dead", lambda t: t.lookup("near", OUTSIDE_NAME), OUTSIDE_ADDRESS
    ),
    Check("a name without a dot, from a peer", lambda t: t.lookup("client", "printer"), OUTSIDE_ADDRESS),
    Check(
        "a name without a dot, from behind the tunnel",
        lambda t: t.lookup("vpn", "printer"),
        OUTSIDE_ADDRESS,
        ("short-name", "NXDOMAIN"),
    ),
    Check("an external name on an internal network", lambda t: t.lookup("closed", OUTSIDE_NAME), "SERVFAIL"),
]

_LIMITED_BROADCAST = "255.255.255.255"
_BOTH = "far, near"
_PACKETS = [
    Check("TCP to the own name", lambda t: t.echo("far", "far"), "far sees far"),
    Check(
        "UDP of 1472 bytes that must not be fragmented",
        lambda t: t.echo("client", "direct", SOCK_DGRAM, 1472, may_fragment=False),
        "direct sees client",
        ("mtu", "too large"),
    ),
    Check(
        "ESP to a service's name",
        lambda t: t.send_raw("far", "far", IPPROTO_ESP),
        "arrives",
        ("virtual-ip", "lost"),
    ),
    Check("ESP to a name with dnsrr", lambda t: t.send_raw("direct", "direct", IPPROTO_ESP), "arrives"),
    Check("a route through a peer's address", lambda t: t.echo("client", ROUTED_BY_ADDRESS), "behind sees client"),
    Check(
        "a route through the address of a service's name",
        lambda t: t.echo("client", ROUTED_BY_NAME),
        "behind sees client",
        ("virtual-ip", NO_ANSWER),
    ),
    Check("an address that near has added", lambda t: t.echo("client", t.floating["near"]), "near sees client"),
    Check(
        "an address that vpn has added",
        lambda t: t.echo("client", t.floating["vpn"]),
        "vpn sees client",
        ("added-address", NO_ANSWER),
    ),
    Check(
        "a broadcast to the subnet",
        lambda t: t.listeners(str(t.subnet.broadcast_address)),
        _BOTH,
        ("broadcast", "near"),
    ),
    Check(
        "a broadcast on the network's interface",
        lambda t: t.listeners(_LIMITED_BROADCAST, names_interface=True),
        _BOTH,
        ("broadcast", "near"),
    ),
    Check(
        "a multicast on the network's interface",
        lambda t: t.listeners(NETWORK_GROUP, names_interface=True),
        _BOTH,
        ("broadcast", "near"),
    ),
    Check(
        "a broadcast by the default route",
        lambda t: t.listeners(_LIMITED_BROADCAST),
        _BOTH,
        ("broadcast", NO_ANSWER),
    ),
    Check(
        "a multicast by the default route", lambda t: t.listeners(DEFAULT_GROUP), _BOTH, ("broadcast", NO_ANSWER)
    ),
]

CHECKS = [
    *(check for peer in ("near", "far", "direct", "fixed") for check in _of_peer(peer)),
    *_of_name_server("client", "at a fixed address"),
    *_of_name_server("far", "on the loopback device"),
    *_of_name_server("vpn", "behind the tunnel"),
    # Engine 28 would choose the right order of interfaces for one container in two by chance.
    *(check for service in ("client", "near", "one", "far") for check in _of_container(service)),
    *_NAMES,
    *_PACKETS,
    Check(
        "peers whose health checks need each other",
        lambda t: ", ".join(t.inspected(member)["State"]["Health"]["Status"] for member in ("one", "two")),
        "healthy, healthy",
    ),
]
