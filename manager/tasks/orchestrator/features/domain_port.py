"""Updates the port and protocol by which the swarm's HTTPS proxy reaches each task when its service's settings
change, without replacing the task. Pure.
"""

from collections.abc import Iterable, Mapping

from pyswarm.common.types import Node, Service, Task
from pyswarm.manager.tasks.orchestrator.actions import SetDomainPort, Step
from pyswarm.manager.tasks.orchestrator.dirty import domain_port_of, is_clean


def plan_domain_port(service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node]) -> tuple[Step, ...]:
    """Returns the steps that give the tasks their service's current ports and protocol for requests from the
    swarm's HTTPS proxy. Tasks that have ended or were told to stop are skipped.

    A task that an update has yet to replace keeps its old values, because it still listens with them. That
    exception does not apply when the service gets its first domain name or loses its last.
    """
    port, target = domain_port_of(service), service.endpoint.domain_target
    return tuple(
        Step(service, (SetDomainPort(task, port, target),))
        for task in tasks
        if (task.domain_port, task.domain_target) != (port, target)
        and not task.status.state.ended
        and task.is_wanted
        and (None in (port, task.domain_port) or is_clean(service, task, nodes.get(task.node_id)))
    )
