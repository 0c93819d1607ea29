"""Updates the port and protocol by which the swarm's HTTPS proxy reaches each task when its service's settings
change, without replacing the task. Pure.
"""

from collections.abc import Iterable, Mapping

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Node, Service, Task
from pyswarm.manager.tasks.orchestrator.actions import SetDomainPort, Step
from pyswarm.manager.tasks.orchestrator.dirty import domain_port_of, is_clean


def plan_domain_port(service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node]) -> tuple[Step, ...]:
    """Returns the steps that give the tasks their version's ports and protocol for requests from the swarm's
    HTTPS proxy. Tasks that have ended or were told to stop are skipped.

    A task that an update has yet to replace keeps its old values, because it still listens with them. That
    exception does not apply when the service gets its first domain name or loses its last.
    """
    versions, steps = versions_of(service), []
    for task in tasks:
        version = versions.for_slot(task.slot_key) if versions.canary_slots else versions.stable
        port, target = domain_port_of(version), version.endpoint.domain_target
        if (
            (task.domain_port, task.domain_target) == (port, target)
            or task.status.state.ended
            or not task.is_wanted
        ):
            continue
        if None in (port, task.domain_port) or is_clean(version, task, nodes.get(task.node_id)):
            steps.append(Step(service, (SetDomainPort(task, port, target),)))
    return tuple(steps)
