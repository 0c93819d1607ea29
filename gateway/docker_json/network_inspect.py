"""Builds the parts that ``network inspect`` adds to a network: how many addresses are in use and, with
``--verbose``, its services and where their tasks are. Pure.
"""

import ipaddress
from collections.abc import Sequence
from typing import Any

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Network, Node, PortConfig, Service, Task
from pyswarm.common.types.network import IPAMConfig

#: Docker lists endpoints that belong to no service under the empty name.
_NO_SERVICE = ""


def network_services(
    network: Network, services: Sequence[Service], tasks: Sequence[Task], nodes: Sequence[Node]
) -> dict[str, Any]:
    """Returns the field ``Services`` of ``network inspect --verbose``: each service on the network by name, with
    its virtual IP, ports and tasks. ``tasks`` are the tasks with an address on the network.
    """
    hosts = {node.id: node for node in nodes}
    shown: dict[str, Any] = {}
    for service in services:
        attached = any(
            a.target == network.id for version in versions_of(service).running for a in version.template.networks
        )
        if attached or service.endpoint.mesh_network_id == network.id:
            vips = [v.addr for v in service.endpoint.virtual_ips if v.network_id == network.id]
            shown[service.spec.name] = {
                "VIP": vips[0].partition("/")[0] if vips else "",
                "Ports": [_port(port) for port in service.endpoint.ports],
                "LocalLBIndex": 0,
                "Tasks": [],
            }
    for task in sorted(tasks, key=lambda t: (t.slot, t.node_id, t.id)):
        addr = next((a.addr for a in task.networks if a.network_id == network.id), "")
        if not task.is_wanted or not addr:
            continue
        name = _NO_SERVICE if task.is_attachment else task.service_name
        entry = shown.setdefault(name, {"VIP": "", "Ports": [], "LocalLBIndex": 0, "Tasks": []})
        host = hosts.get(task.node_id)
        entry["Tasks"].append(
            {
                "Name": task.name if task.is_attachment else task.container_name,
                "EndpointID": task.id,
                "EndpointIP": addr.partition("/")[0],
                "Info": {
                    "Host IP": host.effective_data_path_addr or host.status.addr if host is not None else "",
                    "Host": host.description.hostname if host is not None else "",
                },
            }
        )
    return shown


def _port(port: PortConfig) -> str:
    return f"Target: {port.target_port}, Publish: {port.published_port}"


def address_status(network: Network, services: Sequence[Service], tasks: Sequence[Task]) -> dict[str, Any]:
    """Returns the field ``Status`` of ``network inspect``: how many of the network's addresses are in use, and how
    many can still be assigned. ``tasks`` are the tasks with an address on the network.
    """
    if not network.subnet:
        return {"IPAM": {"Subnets": {}}}
    subnet = ipaddress.ip_network(network.subnet, strict=False)
    asked = network.spec.ipam[0] if network.spec.ipam else IPAMConfig()
    taken = {subnet.network_address, subnet.broadcast_address}
    texts = [network.gateway, *asked.auxiliary_addresses.values()]
    for service in services:
        texts += [vip.addr for vip in service.endpoint.virtual_ips if vip.network_id == network.id]
        texts.append(service.endpoint.fixed_addresses.get(network.id, ""))
    for task in tasks:
        if not task.status.state.ended:
            texts += [attachment.addr for attachment in task.networks if attachment.network_id == network.id]
    taken |= {ipaddress.ip_interface(text).ip for text in texts if text}
    dynamic = ipaddress.ip_network(asked.ip_range or network.subnet, strict=False)
    left = dynamic.num_addresses - sum(addr in dynamic for addr in taken)
    return {"IPAM": {"Subnets": {str(subnet): {"IPsInUse": len(taken), "DynamicIPsAvailable": left}}}}
