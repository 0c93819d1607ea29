"""The MAC addresses of tasks' containers: as planned, or as the engines really gave them. Pure.

The manager plans one for each address, and the agent has the engine take it where it can. Otherwise engines from
28 on choose one themselves; the agent reports it, and other hosts learn it with the rest of the task.
"""

from collections.abc import Mapping
from ipaddress import IPv4Network

from msgspec.structs import replace

from pyswarm.common.types import Task, TaskNetwork
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.allocator.pool import mac_of, planned_for


def networks_with(view: View, task: Task, macs: Mapping[str, str]) -> tuple[TaskNetwork, ...]:
    """Returns the task's networks with the MAC addresses that were reported, by network id.

    An address that another task has on the network is not taken: this task's host would receive what is meant for
    the other one.
    """
    return tuple(
        replace(attached, mac=mac)
        if (mac := macs.get(attached.network_id, attached.mac)) != attached.mac
        and not _is_others(view, task, attached, mac)
        else attached
        for attached in task.networks
    )


def _is_others(view: View, task: Task, attached: TaskNetwork, mac: str) -> bool:
    """Whether a MAC address belongs to another task, or is planned for one that may still come."""
    network = view.networks.get(attached.network_id)
    if network is None or mac == mac_of(attached.addr):
        return network is None
    addr = planned_for(mac)
    if addr is not None and addr in IPv4Network(network.subnet):
        return True
    others = (other for other in view.tasks.by_network(network.id) if other.id != task.id)
    return any(held.network_id == network.id and held.mac == mac for other in others for held in other.networks)
