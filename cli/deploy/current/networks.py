"""Finds out which of a project's networks can get the addresses that its files ask for.

Releases before 0.8 ignored ``ipv4_address``, ``gateway`` and ``ip_range``, so other tasks may have the addresses.
No running task has to give way, as the keys stay ignored until the project is removed and deployed again:

- on a network of the project that has no range, which only those releases create;
- on an external network, while the project's services are on it without the addresses of the files.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.addresses import (
    POOL_KEYS,
    STANDALONE_CONTAINER,
    SwarmNetwork,
    written_addresses,
)
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.parsing.typed_command import typed_compose
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import STACK_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import IPAMConfig, Network, Service


class _Deployed(NamedTuple):
    """The swarm's services, and those of them that a deployment updates or removes."""

    services: list[Service]
    #: The names in the files, by the names in the swarm.
    updated: Mapping[str, str]
    removed: Collection[str]


def known_networks(
    client: Client, project: Project, *, kept: Collection[str] = (), remove_orphans: bool = False
) -> dict[str, SwarmNetwork]:
    """Returns what the swarm says about each network for which the project's files have addresses, by its key in
    the files. Most projects have none, and cause no request.

    ``kept`` are the selected services that the deployment does not update, by their names in the files.
    """
    declared = {
        key: given for key, given in project.model.get("networks", {}).items() if _has_addresses(project, key)
    }
    if not declared:
        return {}
    present = {network["Name"]: network for network in client.listed("networks", {"scope": ["swarm"]})}
    services = client.listed("services", {})
    defined = {service_name(project.name, name): name for name in project.all_services}
    own = {s["Spec"]["Name"] for s in services if s["Spec"]["Labels"].get(STACK_LABEL) == project.name}
    selected = project.model["services"].keys() - set(kept)
    deployed = _Deployed(
        services,
        updated={full: name for full, name in defined.items() if full in own and name in selected},
        removed=own - defined.keys() if remove_orphans else set(),
    )
    found = {}
    for key, given in declared.items():
        network = present.get(given["name"])
        if network is not None and _pool_of(network):
            found[key] = _existing(client, project, key, network, deployed)
        elif given.get("external"):
            found[key] = SwarmNetwork(f"the swarm has no overlay network {given['name']} with that subnet")
        else:
            found[key] = SwarmNetwork()
    return found


def _pool_of(network: Network) -> IPAMConfig:
    pools = network["IPAM"].get("Config")
    return pools[0] if pools else {}


def _has_addresses(project: Project, key: str) -> bool:
    pools = project.model["networks"][key].get("ipam", {}).get("config", [])
    return bool(written_addresses(project, key)) or any(option in pool for pool in pools for option in POOL_KEYS)


def _existing(client: Client, project: Project, key: str, network: Network, deployed: _Deployed) -> SwarmNetwork:
    """Returns what the swarm says about ``network``, which is the project's network ``key``."""
    pool, services = _pool_of(network), deployed.services
    wanting = {service_name(project.name, name) for name in written_addresses(project, key)}
    held = [_fixed_address(s, network["Id"]) for s in services if s["Spec"]["Name"] in wanting]
    down, up = quoted_command(typed_compose(), "down"), quoted_command(typed_compose(), "up")
    advice = f"; {down} and then {up} apply the addresses"
    is_external = project.model["networks"][key].get("external")
    was_ignored = ("" in held and not any(held)) if is_external else not pool.get("IPRange")
    if was_ignored:
        return SwarmNetwork(f"network {key} was deployed without it{advice}")
    holders = _holders(client, network["Id"], deployed)
    if not is_external:
        return SwarmNetwork(ip_range=pool["IPRange"], holders=holders, advice=advice)
    holders |= {text: f"the auxiliary address {name}" for name, text in pool.get("AuxiliaryAddresses", {}).items()}
    return SwarmNetwork(subnet=pool["Subnet"], gateway=pool.get("Gateway", ""), holders=holders)


def _holders(client: Client, network_id: str, deployed: _Deployed) -> dict[str, str]:
    """Returns who has each address, by address. It leaves out the fixed addresses that this deployment can hand
    over. Addresses of other networks are included, and do no harm, as no subnets overlap.
    """
    found: dict[str, str] = {}
    dynamic_names, handed_over = {"": STANDALONE_CONTAINER}, set()
    for service in deployed.services:
        name, address = service["Spec"]["Name"], _fixed_address(service, network_id)
        if not address:
            dynamic_names[name] = name
            found |= {vip["Addr"]: name for vip in service["Endpoint"].get("VirtualIPs", ())}
        elif name not in deployed.updated and name not in deployed.removed:
            found[address] = name
        else:
            handed_over.add(address)
    # Standalone containers are listed under the empty name.
    for name, listed in client.get(f"/networks/{network_id}", verbose="true")["Services"].items():
        if name in dynamic_names:
            found |= {task["EndpointIP"]: dynamic_names[name] for task in listed["Tasks"]}
    unmasked = {text.partition("/")[0]: name for text, name in found.items()}
    return {text: name for text, name in unmasked.items() if text not in handed_over}


def _fixed_address(service: Service, network_id: str) -> str | None:
    """Returns the service's fixed address on a network, "" if it has none, or None if it is not on the network."""
    for attached in service["Spec"]["TaskTemplate"].get("Networks") or ():
        if attached["Target"] == network_id:
            return attached.get("IPv4Address", "")
    return None
