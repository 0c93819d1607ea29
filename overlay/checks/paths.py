"""Chooses the containers on other hosts that are probed, and the sender of each probe.

A host can answer through the tunnel while a container on it cannot be reached: its MAC may differ from the tables,
or one of its entries may be wrong. So the containers themselves are probed, by an ARP request that is sent into
the network's bridge with the MAC of a container of this host. The request passes through the tunnel, even on a
network that routes its IP packets without one.
"""

import random
from collections.abc import Collection, Iterable, Iterator

import msgspec

from pyswarm.common.types import UnreachableContainer
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState, endpoint_name
from pyswarm.overlay.forwarding.plan import remote_entries
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.types.addresses import normal_addr, normal_mac
from pyswarm.overlay.types.network import ArpRequest, LocalNetwork


class ContainerPath(msgspec.Struct, frozen=True):
    """A container on another host that can be probed on one network, with the ARP request that probes it."""

    request: ArpRequest
    network: LocalNetwork
    endpoint: EndpointEntry


def paths(
    state: OverlayState,
    networks: Iterable[LocalNetwork],
    node_id: str,
    underlay_addr: str,
    hosts: Collection[str],
    transports: Transports,
) -> list[ContainerPath]:
    """Returns the ARP requests, each with its network and target, with which the host ``node_id`` can probe the
    ready containers on ``hosts`` (node IDs) on each of the networks.

    A network without a ready container on this host is skipped: nothing here uses it, and the other host would not
    know where to send the answer.
    """
    by_network: dict[str, list[EndpointEntry]] = {}
    for endpoint in state.endpoints.values():
        by_network.setdefault(endpoint.network_id, []).append(endpoint)
    found: list[ContainerPath] = []
    for network in networks:
        endpoints = by_network.get(network.network_id, [])
        local = [endpoint for endpoint in endpoints if endpoint.node_id == node_id and endpoint.ready]
        askers = sorted(mac for endpoint in local if (mac := normal_mac(endpoint.mac)))
        if network.network_id not in state.networks or not askers:
            continue
        transport = transports.of(network)
        peers = transport.peers(state.nodes.values(), node_id, underlay_addr)
        entries = remote_entries(endpoints, network, node_id, peers)
        for endpoint in endpoints:
            addr, mac = normal_addr(endpoint.addr), normal_mac(endpoint.mac)
            if addr is None or mac is None or not endpoint.ready or endpoint.node_id not in hosts:
                continue
            if entries.neighbours.get(addr) == mac:  # otherwise another container holds the address
                found.append(ContainerPath(transport.probe(network, askers[0], mac, addr), network, endpoint))
    return found


def sample(
    found: Iterable[ContainerPath], limit: int, rng: random.Random, suspect_ids: Collection[str] = ()
) -> list[ContainerPath]:
    """Returns a random sample of at most ``limit`` of the remote containers to probe, spread evenly: first one
    container for each pair of network and host, then a second, and so on. The choice is random so that all hosts
    together probe most containers. The tasks in ``suspect_ids`` come before all others.
    """
    groups: dict[tuple[str, str], list[ContainerPath]] = {}
    for path in found:
        groups.setdefault((path.network.network_id, path.endpoint.node_id), []).append(path)
    ranked: list[tuple[int, float, ContainerPath]] = []
    for group in groups.values():
        rng.shuffle(group)
        ranked += [(rank, rng.random(), path) for rank, path in enumerate(group)]
    ranked.sort(key=lambda entry: (entry[2].endpoint.endpoint_id not in suspect_ids, *entry[:2]))
    return [path for _, _, path in ranked[:limit]]


def unanswered(
    asked: Iterable[ContainerPath], answered: Collection[ArpRequest], state: OverlayState
) -> Iterator[UnreachableContainer]:
    """Yields the probed containers that did not answer. ``state`` is newer than the probes, and containers that
    have moved or are no longer ready in it are left out.
    """
    for path in asked:
        known = path.endpoint
        now = state.endpoints.get((known.network_id, known.endpoint_id))
        if path.request in answered or now is None or not now.ready:
            continue
        if (now.addr, now.mac, now.node_id) == (known.addr, known.mac, known.node_id):
            yield UnreachableContainer(
                network=path.network.name,
                name=endpoint_name(known),
                addr=known.addr,
                mac=known.mac,
                node_id=known.node_id,
                own=not known.service_id,
            )
