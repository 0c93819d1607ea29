"""Ends the deadlock of services that exchange their fixed addresses, or their ports in mode ``host``. Pure.

An old task usually stops once its successor is prepared. If each successor waits for the other service's old task,
none would ever be. So an old task stops first if another service waits for its address or port, and its own
successor waits for an address or port too.
"""

from collections.abc import Sequence

from pyswarm.common.services.host_ports import HostPort, in_the_way
from pyswarm.common.types import Service, Task, TaskState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.tables import held_addresses
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active
from pyswarm.manager.tasks.scheduler.requirements import host_ports


def release_steps(view: View, service: Service, tasks: Sequence[Task]) -> tuple[act.Step, ...]:
    """Returns the steps that stop the service's old tasks which are part of such a deadlock."""
    if not is_active(service):
        return ()
    waiting = {t.slot_key: t for t in tasks if t.is_wanted and (t.waits_for_address or t.lacks_node)}
    steps = []
    for old in tasks:
        new = waiting.get(old.slot_key)
        if new is None or not (old.is_wanted and old.is_placed):
            continue
        if _address_owner_ids(view, old) if new.waits_for_address else _exchanges_ports(view, old, new):
            steps.append(act.Step(service, (act.ChangeTask(old, TaskState.SHUTDOWN, act.UPDATE),)))
    return tuple(steps)


def hands_over(view: View, service: Service, taker: Service) -> bool:
    """Returns whether a task of the service still has a fixed address or a host port that ``taker`` needs."""
    ports = {HostPort.of(port) for port in taker.endpoint.ports if port.publish_mode == "host"}
    ports.difference_update(in_the_way(ports, map(HostPort.of, service.endpoint.ports)))
    return any(
        task.is_wanted and (in_the_way(host_ports(task), ports) or taker.id in _address_owner_ids(view, task))
        for task in view.tasks.by_service(service.id)
    )


def _address_owner_ids(view: View, task: Task) -> set[str]:
    """Returns the IDs of the other services that now own a fixed address of the task."""
    if not task.spec.fixed_addresses:
        return set()
    owners = (view.services.by_address(*key) for key in held_addresses(task))
    return {owner.id for owner in owners if owner is not None} - {task.service_id}


def _exchanges_ports(view: View, old: Task, new: Task) -> bool:
    """Returns whether the task ``new`` lacks a node because another update's task has its host port, while another
    update waits for a host port of the task ``old``.
    """
    given, taken = {*host_ports(old)} - {*host_ports(new)}, {*host_ports(new)} - {*host_ports(old)}
    if not (given and taken):
        return False
    # A version that fits nowhere for another reason must stop no task.
    wanted, former = new.spec, old.spec
    if wanted.placement != former.placement or wanted.resources.reservations != former.resources.reservations:
        return False
    updated = (other for other in view.services.values() if other.id != old.service_id and is_active(other))
    others = [task for other in updated for task in view.tasks.by_service(other.id) if task.is_wanted]
    is_awaited = any(task.lacks_node and in_the_way(given, host_ports(task)) for task in others)
    return is_awaited and any(task.is_placed and in_the_way(host_ports(task), taken) for task in others)
