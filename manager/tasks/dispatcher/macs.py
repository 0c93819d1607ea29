"""Accepts the MAC addresses that agents report for their tasks' containers. Pure.

The manager plans a MAC address for each IP address, and the agent has the engine use it where possible. Otherwise
engines from version 28 on choose an address themselves. The agent reports that address, and other hosts learn it
with the rest of the task.
"""

from collections.abc import Mapping
from ipaddress import IPv4Network

from msgspec.structs import replace

from pyswarm.common.types import Task, TaskNetwork
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.allocator.pool import mac_of, planned_for


def networks_with(view: View, task: Task, macs: Mapping[str, str]) -> tuple[TaskNetwork, ...]:
    """Returns the task's network attachments with the MAC addresses in ``macs``, which its agent reported by
    network ID.

    A MAC address that another task on the network has or may get later is ignored, because this task's host would
    receive the other task's traffic.
    """
    networks = []
    for attached in task.networks:
        mac = macs.get(attached.network_id, attached.mac)
        if mac != attached.mac and not _is_taken(view, task, attached, mac):
            networks.append(replace(attached, mac=mac))
        else:
            networks.append(attached)
    return tuple(networks)


def _is_taken(view: View, task: Task, attached: TaskNetwork, mac: str) -> bool:
    """Returns whether the task must not use a MAC address, because another task has it or may get it later.

    Also returns True if the network no longer exists.
    """
    network = view.networks.get(attached.network_id)
    if network is None:
        return True
    if mac == mac_of(attached.addr):
        return False
    addr = planned_for(mac)
    if addr is not None and addr in IPv4Network(network.subnet):
        return True
    others = (other for other in view.tasks.by_network(network.id) if other.id != task.id)
    return any(held.network_id == network.id and held.mac == mac for other in others for held in other.networks)
