"""Ends the deadlock of services that exchange their fixed addresses. Pure.

An old task usually stops once its successor is prepared. If each successor waits for the other service's old task,
none would ever be. So an old task stops first if another service owns its address, and its own update has to wait.
"""

from collections.abc import Sequence

from pyswarm.common.types import Service, Task, TaskState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.tables import held_addresses
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active, waited_for


def address_release_steps(view: View, service: Service, tasks: Sequence[Task]) -> tuple[act.Step, ...]:
    """Returns the steps that stop the service's tasks whose fixed address another service owns, if the service's
    update waits for an address, or for that other service.
    """
    if not is_active(service):
        return ()
    lacks_address = any(task.is_wanted and task.waits_for_address for task in tasks)
    awaited = {needed.service for needed in service.spec.pyswarm.depends_on} if waited_for(service) else set()
    steps = []
    for task in tasks:
        if not (task.is_wanted and task.spec.fixed_addresses):
            continue
        owners = filter(None, (view.services.by_address(*key) for key in held_addresses(task)))
        if any(owner.id != service.id and (lacks_address or owner.spec.name in awaited) for owner in owners):
            steps.append(act.Step(service, (act.ChangeTask(task, TaskState.SHUTDOWN, act.UPDATE),)))
    return tuple(steps)
