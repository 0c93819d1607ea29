"""Chooses the subnet of the egress network, and lists the subnets that pyswarm's bridges take on this host.

The engine would choose the egress network's subnet itself. But it overlooks routes through a gateway, and routes
in other tables than the main one, as VPNs add them. So pyswarm chooses from the engine's address pools.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any, NamedTuple

from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.common.docker.ownership import cluster_network_of
from pyswarm.overlay.api import ResolvConf, host_routes

#: The pools of an engine without ``default-address-pools``, in the form of ``GET /info``, which leaves them out.
_BUILT_IN_POOLS = (
    *({"Base": f"172.{number}.0.0/16", "Size": 16} for number in range(17, 32)),
    {"Base": "192.168.0.0/16", "Size": 20},
)
#: With systemd-resolved, only the second file has the real name servers.
_RESOLV_CONFS = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")


class BridgeSubnet(NamedTuple):
    """The subnet and the device of an overlay network or of the egress network on this host."""

    network: str
    subnet: IPv4Network
    device: str


async def egress_ipam(client: EngineClient, networks: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    """Returns the ``IPAM`` of a new egress network, with a subnet that avoids the engine's ``networks``, and
    the host's routes and name servers. If there is no such subnet, the choice is left to the engine, because no
    task could start otherwise.
    """
    async with client.call("info"):
        info = await client.docker.system.info()
    taken = await asyncio.to_thread(_destinations_of_host)
    taken += [subnet for shown in networks for subnet in _subnets_of(shown)]
    subnet = free_engine_subnet(info.get("DefaultAddressPools") or _BUILT_IN_POOLS, taken)
    config = [] if subnet is None else [{"Subnet": str(subnet), "Gateway": str(next(iter(subnet.hosts())))}]
    return {"Driver": "default", "Config": config}


def free_engine_subnet(pools: Iterable[Mapping[str, Any]], taken: Sequence[IPv4Network]) -> IPv4Network | None:
    """Returns the first IPv4 subnet of an engine's pools that overlaps nothing ``taken``, or None. Pure."""
    for pool in pools:
        for base in _ipv4_networks([pool["Base"]]):
            if any(map(base.subnet_of, taken)):
                continue
            for subnet in base.subnets(new_prefix=max(pool["Size"], base.prefixlen)):
                if not any(map(subnet.overlaps, taken)):
                    return subnet
    return None


async def bridge_subnets(client: EngineClient) -> tuple[BridgeSubnet, ...]:
    """Returns the subnets of the egress network and of the overlay networks that the engine has, in order."""
    async with client.call("network_list"):
        networks = await client.docker.networks.list()
    found: list[BridgeSubnet] = []
    for shown in networks:
        if shown["Name"] == EGRESS or cluster_network_of(shown.get("Labels") or {}):
            device = (shown.get("Options") or {}).get("com.docker.network.bridge.name", f"br-{shown['Id'][:12]}")
            found += (BridgeSubnet(shown["Name"], subnet, device) for subnet in _subnets_of(shown))
    return tuple(sorted(found))


def _destinations_of_host() -> list[IPv4Network]:
    """Returns the destinations of this host's routes, and the addresses of its name servers. Blocking."""
    servers = [addr for path in _RESOLV_CONFS for addr, _port in ResolvConf(path, own_addr="")()]
    return list(_ipv4_networks([*servers, *(route.subnet for route in host_routes())]))


def _subnets_of(shown: Mapping[str, Any]) -> Iterator[IPv4Network]:
    return _ipv4_networks(config.get("Subnet", "") for config in (shown.get("IPAM") or {}).get("Config") or ())


def _ipv4_networks(texts: Iterable[str]) -> Iterator[IPv4Network]:
    return (IPv4Network(text, strict=False) for text in texts if text and ":" not in text)
