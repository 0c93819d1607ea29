"""Says which node a service stays on because clients expect its ports there. Pure.

A port on 127.0.0.1 answers only on the host of its task, typically for a web server on that host. When the swarm
takes such a service over from Docker Compose, ``compose up`` names the server in a label. That node is its port
host.

1. The service's task starts only on the port host, and waits while that node is down or drained. So do the other
   tasks of its group, the replicas that must share a node with it.
2. Data comes first: a group that has volumes runs where they are, and moves with them.
3. The label has no effect if the node was removed, if a constraint or an image of the group rules the node out, or
   if the service has several tasks, which could not share a port.
4. ``node failover`` and a drain with ``--move-data`` give the service another port host
   (``manager/volume_data/operations/port_moves.py``).
"""

from collections.abc import Callable

from pyswarm.common.docker.labels import PORT_HOST_LABEL
from pyswarm.common.types import Node
from pyswarm.manager.resources.volume_records.groups import Group, slot_count
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds


def port_host_of(group: Group, find_node: Callable[[str], Node | None]) -> Node | None:
    """Returns a group's port host, which a label of one of its services names.

    Returns None if there is no such node, if the group has volumes, or if a constraint or an image of the group
    rules the node out. The label of a global service, or of a service with several replicas, is ignored.
    """
    if group.volumes:
        return None
    for service in sorted(group.services.values(), key=lambda service: service.spec.name):
        if PORT_HOST_LABEL not in service.spec.labels or service.spec.mode.is_global or slot_count(service) > 1:
            continue
        node = find_node(service.spec.labels[PORT_HOST_LABEL])
        if node is not None and _suits_all_services(group, node):
            return node
    return None


def _suits_all_services(group: Group, node: Node) -> bool:
    for service in group.services.values():
        if not constraints.fits(constraints.readable(service.spec.task_template.placement.constraints), node):
            return False
        if not PlatformNeeds.of_service(service.spec).are_met_by(node):
            return False
    return True
