"""Plans the moves of ``swarm rebalance`` for the store's current state, and starts them."""

from collections.abc import AsyncIterator, Iterable, Iterator

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.traefik_links import proxy_links
from pyswarm.common.types import Service, Task, TaskState
from pyswarm.common.types.rebalance import TaskMove
from pyswarm.common.types.task import MADE_BY_REBALANCE
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.tasks.orchestrator.actions import CreateTask, Step
from pyswarm.manager.tasks.orchestrator.commit import carry_out
from pyswarm.manager.tasks.orchestrator.plan_slots import grouped
from pyswarm.manager.tasks.rebalance.movable import why_stays
from pyswarm.manager.tasks.rebalance.plan import is_even, plan_moves
from pyswarm.manager.tasks.scheduler.scheduler import take_snapshot


async def planned_moves(view: View, slices: Slices) -> AsyncIterator[TaskMove]:
    """Yields the moves of tasks that would even out the number of tasks on the nodes, without starting them.

    ``slices`` gives way to the event loop meanwhile.
    """
    snapshot = await take_snapshot(view, view, slices)
    # The status asks all the time, and finding the movable tasks is most of the work.
    if is_even(snapshot):
        return
    partners, movable = _partners(view), list[Task]()
    for service in list(view.services.values()):
        movable += _movable(view, service, partners)
        await slices.pause()
    # The store may have changed during the pauses.
    counted = {
        t.id for node_id in snapshot.cluster.loads for t in snapshot.cluster.tasks_on(node_id) if t.is_serving
    }
    for move in plan_moves((task for task in movable if task.id in counted), snapshot):
        if move is not None:
            yield move
        await slices.pause()


async def would_help(view: View, slices: Slices) -> bool:
    """Returns whether ``swarm rebalance`` would move at least one task now."""
    return await anext(planned_moves(view, slices), None) is not None


def start_move(tx: Transaction, service: Service, slot: int, node_id: str) -> Task:
    """Starts moving a slot to another node: creates the slot's next task for that node, and returns the task.

    The scheduler later checks that the task fits there. Raises NotFound for an unknown node, and
    FailedPrecondition if the slot cannot move.
    """
    view = tx.view
    node, name = view.nodes.find(node_id), f"{service.spec.name}.{slot}"
    wanted = _wanted(view.tasks.by_slot(service.id, slot))
    source = view.nodes.get(wanted[0].node_id) if wanted else None
    if why := why_stays(service, versions_of(service).newest, wanted, source, _partners(view)):
        raise FailedPrecondition(f"task {name} cannot move: {why}")
    if wanted[0].node_id == node.id:
        raise FailedPrecondition(f"task {name} is on that node already")
    old = wanted[0]
    new = CreateTask(slot, TaskState.RUNNING, MADE_BY_REBALANCE, node.id, replaces=old.id)
    carry_out(tx, Step(service, (new,)))
    return next(task for task in _wanted(tx.view.tasks.by_slot(service.id, slot)) if task.id != old.id)


def _partners(view: View) -> dict[str, str]:
    """Returns the services that rebalancing must not move because of another service, by name, each with the words
    for the reason.

    The words are ``to stay with its proxy`` for a Traefik and the services behind it, and ``a sidecar`` for a
    service whose network namespace another service uses.
    """
    services = list(view.services.values())
    proxied = {
        view.services.find(service_id).spec.name: "to stay with its proxy" for service_id in proxy_links(services)
    }
    return proxied | {service.spec.task_template.pyswarm.network_service: "a sidecar" for service in services}


def _movable(view: View, service: Service, partners: dict[str, str]) -> Iterator[Task]:
    newest = versions_of(service).newest
    for wanted in grouped(_wanted(view.tasks.by_service(service.id))).values():
        if not why_stays(service, newest, wanted, view.nodes.get(wanted[0].node_id), partners):
            yield wanted[0]


def _wanted(tasks: Iterable[Task]) -> list[Task]:
    return [task for task in tasks if task.is_wanted]
