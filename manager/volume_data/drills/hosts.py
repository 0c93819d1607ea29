"""Chooses the host of a drill. Pure.

Among the active nodes, these criteria count, in this order:

1. It meets the constraints and platforms of the most services with a check, then of the most services with data,
   and then of the most services.
2. It seems to have the disk space and the memory. The node itself has the last word on that.
3. It has none of the live data.
4. It runs the fewest tasks.
"""

from collections.abc import Sequence

from pyswarm.common.docker.labels import HOST_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Node, NodeAvailability, NodeState, Task, Volume
from pyswarm.common.types.usage import Usage
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.volume_data.drills.copies import ServiceCopy


def choose_host(
    view: View, copies: Sequence[ServiceCopy], volumes: Sequence[Volume], size_bytes: int, usage: Usage
) -> Node:
    """Returns the best node for these copies and for the backups of ``volumes``, which need ``size_bytes``. Raises
    FailedPrecondition if no node is ready and active.
    """
    live_ids = {volume.node_id for volume in volumes}
    memory_bytes = sum(copy.service.memory_bytes for copy in copies)

    def lacks_room(node: Node) -> bool:
        space, used = node.description.volume_space, usage.nodes.get(node.id)
        if space is not None and space.free_bytes < size_bytes:
            return True
        return used is not None and node.description.resources.memory_bytes - used.memory_bytes < memory_bytes

    def rank(node: Node) -> tuple[int, int, int, bool, bool, int, str]:
        unfit = [copy for copy in copies if not fits(copy.service.task, node)]
        tasks = sum(task.is_wanted for task in view.tasks.by_node(node.id))
        with_data = sum(bool(copy.volumes) for copy in unfit)
        with_check = sum(bool(copy.service.check) for copy in unfit)
        return with_check, with_data, len(unfit), lacks_room(node), node.id in live_ids, tasks, node.display_name

    ready = [node for node in view.nodes.values() if node.status.state is NodeState.READY]
    active = [node for node in ready if node.spec.availability is NodeAvailability.ACTIVE]
    if not active:
        raise FailedPrecondition("no node is ready and active: 'pyswarm node ls' shows the nodes")
    return min(active, key=rank)


def fits(task: Task, node: Node) -> bool:
    """Returns whether the node meets the task's constraints and can run its image. The constraint by which
    ``compose up`` keeps a service with its live data does not count.
    """
    own = [text for text in task.spec.placement.constraints if text != task.service_labels.get(HOST_LABEL)]
    return PlatformNeeds.of_task(task).are_met_by(node) and constraints.fits(constraints.readable(own), node)
