"""Finds out which of a project's networks can get the addresses that its files ask for.

Releases before 0.8 ignored ``ipv4_address``, ``gateway`` and ``ip_range``, so other tasks may have the addresses.
No running task has to give way, as the keys stay ignored until the project is removed and deployed again:

- on a network of the project that has no range, which only those releases create;
- on an external network, while the project's services are on it without the addresses of the files.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.addresses import POOL_KEYS, SwarmNetwork, written_addresses
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.parsing.typed_command import typed_compose
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import NodeDescription

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Network, Service


def known_networks(client: Client, project: Project) -> dict[str, SwarmNetwork]:
    """Returns what the swarm says about each network for which the project's files have addresses, by its key in
    the files. Most projects have none, and cause no request.
    """
    declared = {
        key: given for key, given in project.model.get("networks", {}).items() if _has_addresses(project, key)
    }
    if not declared:
        return {}
    present = {network["Name"]: network for network in client.listed("networks", {"scope": ["swarm"]})}
    is_upgraded = _is_upgraded(client)
    found = {}
    for key, given in declared.items():
        network = present.get(given["name"])
        pool = _pool_of(network) if network is not None else {}
        if not is_upgraded:
            found[key] = SwarmNetwork("some nodes run a release of pyswarm before 0.8")
        elif pool.get("IPRange") and not given.get("external"):
            found[key] = SwarmNetwork(ip_range=pool["IPRange"])
        elif not given.get("external"):
            found[key] = SwarmNetwork() if network is None else _deployed_without(key)
        elif network is not None and pool:
            found[key] = _external(client, project, key, network)
        else:
            found[key] = SwarmNetwork(f"the swarm has no overlay network {given['name']} with that subnet")
    return found


def _pool_of(network: Mapping[str, Any]) -> dict[str, Any]:
    return next(iter(network["IPAM"].get("Config") or ()), {})


def _has_addresses(project: Project, key: str) -> bool:
    pools = project.model["networks"][key].get("ipam", {}).get("config", [])
    return bool(written_addresses(project, key)) or any(option in pool for pool in pools for option in POOL_KEYS)


def _is_upgraded(client: Client) -> bool:
    """Returns whether all nodes know fixed addresses. A node that has never reported does not count."""
    for node in client.listed("nodes", {}):
        description = msgspec.convert(node.get("Description", {}), NodeDescription)
        has_reported = node["Status"]["State"] != "unknown" or read_by(description) > 1
        if has_reported and read_by(description) < features.FIXED_ADDRESSES:
            return False
    return True


def _deployed_without(key: str) -> SwarmNetwork:
    down, up = quoted_command(typed_compose(), "down"), quoted_command(typed_compose(), "up")
    return SwarmNetwork(f"network {key} was deployed without it; {down} and then {up} apply the addresses")


def _external(client: Client, project: Project, key: str, network: Network) -> SwarmNetwork:
    """Returns what the swarm says about ``network``, which is the project's external network ``key``."""
    network_id, pool = network["Id"], _pool_of(network)
    services = {service["ID"]: service for service in client.listed("services", {})}
    wanting = {service_name(project.name, name) for name in written_addresses(project, key)}
    held = [_fixed_address(s, network_id) for s in services.values() if s["Spec"]["Name"] in wanting]
    if "" in held and not any(held):
        return _deployed_without(key)
    # The files decide about the fixed addresses of the project's own services.
    own_ids = set()
    taken = list(pool.get("AuxiliaryAddresses", {}).values())
    for service_id, service in services.items():
        address = _fixed_address(service, network_id)
        if address and service["Spec"]["Labels"].get(STACK_LABEL) == project.name:
            own_ids.add(service_id)
        else:
            taken += [address or "", *(vip["Addr"] for vip in service["Endpoint"].get("VirtualIPs", ()))]
    for task in client.listed("tasks", {"desired-state": ["running"]}):
        if task["ServiceID"] in services and task["ServiceID"] not in own_ids:
            taken += [text for attached in task.get("NetworksAttachments", ()) for text in attached["Addresses"]]
    # Subnets do not overlap, so the addresses on other networks do no harm.
    addresses = frozenset(text.partition("/")[0] for text in taken).difference(filter(None, held))
    return SwarmNetwork(subnet=pool["Subnet"], gateway=pool.get("Gateway", ""), taken=addresses)


def _fixed_address(service: Service, network_id: str) -> str | None:
    """Returns the service's fixed address on a network, "" if it has none, or None if it is not on the network."""
    for attached in service["Spec"]["TaskTemplate"].get("Networks") or ():
        if attached["Target"] == network_id:
            return attached.get("IPv4Address", "")
    return None
