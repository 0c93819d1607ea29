"""Which nodes can take a volume together with its tasks. Pure."""

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Node, Volume
from pyswarm.manager.orchestrator.fitness import Fitness
from pyswarm.manager.state import View
from pyswarm.manager.volumes.slots import slots_of


def require_open(view: View, volume: Volume, node: Node) -> None:
    """Refuses a node on which the volume's slots could not start: their tasks would stop for nothing."""
    for service_id, _ in slots_of(volume):
        service = view.services.get(service_id)
        if service is None or (fitness := Fitness(service, {node.id: node})).is_open(node):
            continue
        hostname, name = node.description.hostname, service.spec.name
        if not fitness.matches(node):
            raise FailedPrecondition(f"{hostname} does not meet the constraints of {name}: change them first")
        raise FailedPrecondition(
            f"{hostname} takes no new tasks, so {name} could not start there: "
            f"run 'pyswarm node update --availability active {node.id}' first"
        )
