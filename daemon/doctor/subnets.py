"""Finds the networks that take addresses which this host may need for other machines, and says how to give them
other subnets. Pure.
"""

from collections.abc import Iterator
from ipaddress import IPv4Network

from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.common.text import abridged
from pyswarm.common.types.node import overlapping_route
from pyswarm.daemon.doctor.facts import DoctorFacts

#: Many VLANs and VPNs use this range, and releases before 0.8 took their first subnets from it.
_COMMON_RANGE = IPv4Network("10.0.0.0/16")


def route_overlaps(facts: DoctorFacts) -> Iterator[str]:
    """Yields a text with a remedy for each network on this host whose subnet overlaps a route of the host."""
    for bridge in facts.bridges:
        others = (route for route in facts.routes if route.device != bridge.device)
        if route := overlapping_route(bridge.subnet, others):
            yield (
                f"network {bridge.network} ({bridge.subnet}) overlaps with {route.described_for('this host')}. "
                f"To renumber the network, {_how_to_renumber(bridge.network)}"
            )


def common_range_notes(facts: DoctorFacts) -> Iterator[str]:
    """Yields notes on this host's overlay networks in ``_COMMON_RANGE``. They are not warnings, because a host
    cannot know which addresses are in use behind its default route.
    """
    by_remedy: dict[str, list[str]] = {}
    for bridge in facts.bridges:
        if bridge.network != EGRESS and bridge.subnet.overlaps(_COMMON_RANGE):
            by_remedy.setdefault(_how_to_renumber(bridge.network), []).append(
                f"{bridge.subnet} ({bridge.network})"
            )
    for remedy, subnets in by_remedy.items():
        yield (
            f"this host cannot answer other machines in {abridged(subnets)}. If a VLAN or VPN of yours has such "
            f"addresses, renumber the network: {remedy}"
        )


def _how_to_renumber(network: str) -> str:
    if network == EGRESS:
        return "drain this node, run 'docker network rm docker_gwbridge' here, and make the node active again"
    if network == "ingress":
        return (
            "remove the services that use it, run 'pyswarm network rm ingress' and "
            "'pyswarm network create --ingress -d overlay ingress', and create the services again"
        )
    return (
        "delete any fixed subnet in its project's file, and run 'pyswarm compose down' and 'pyswarm compose up'. "
        "The project is down in between, and keeps its volumes unless you prune them. Outside a project, remove "
        "the network with its services, and create them again"
    )
