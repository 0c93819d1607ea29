"""Chooses the slots that are an update's canaries (``../transitions.py``). Pure.

- Slots that have left the stable version already come first, then slots that serve, then the lowest numbers.
  A slot without a node is chosen only if there is no other.
- A canary stays a canary until its slot is removed, or the node of a global service's slot is gone.
- A canary that finds no node, and would find none with the stable version either, gives way to a slot that serves.
  It does not if the service keeps data, which the new version may have changed.
- Once the update awaits promotion, it gets further canaries only if none is left. So a scale-up adds replicas of
  the stable version.
- After a scale-down that brings no new version, the last stable replica does not become a canary, even if the
  update then has none.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime

from pyswarm.common.services.service_versions import is_canary, versions_of
from pyswarm.common.types import Node, NodeState, Service, Task, TaskState
from pyswarm.manager.resources.volume_records.mounts import keeps_data
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Step
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_halted, started


def has_stranded_canary(service: Service, tasks: Sequence[Task]) -> bool:
    """Returns whether one of these tasks is a canary's, and lacks a node for no fault of the new version."""
    return any(_is_stranded(task) and is_canary(service, task.slot_key) for task in tasks)


def plan_canary_slots(
    service: Service, tasks: Sequence[Task], nodes: Mapping[str, Node], now: datetime
) -> tuple[Step, ...]:
    """Returns the step that changes which slots are the service's canaries, if they have to change. ``tasks`` are
    all tasks of the service.
    """
    if service.canaries is None or is_halted(service):
        return ()
    slots = _present_slots(service, tasks, nodes)
    kept = [key for key in service.canaries.slots if key in slots]
    others = _candidates(service, slots, nodes)
    placeable = [key for key in others if all(_has_live_node(task, nodes) for task in slots[key])]
    replaced: list[act.Action] = []
    if not keeps_data(service) and any(task.is_serving for key in placeable for task in slots[key]):
        for key in list(kept):
            if actions := _give_way(slots[key], nodes):
                kept.remove(key)
                replaced += actions
    added = placeable if kept or placeable else others
    if kept and service.awaits_promotion:
        added = []
    if service.canaries.keeps_stable:
        added = added[: max(min(len(slots), service.spec.replicas) - len(kept) - 1, 0)]
    chosen = tuple([*kept, *added][: service.spec.canary_count])
    if chosen == service.canaries.slots:
        return ()
    actions = [act.SetCanaries(chosen), *replaced]
    if service.awaits_promotion and not kept:
        actions.append(act.SetUpdateStatus(started(now)))
    return (Step(service, tuple(actions)),)


def _present_slots(service: Service, tasks: Sequence[Task], nodes: Mapping[str, Node]) -> dict[str, list[Task]]:
    """Returns the tasks that are to run, by the key of each slot that the service has. A slot whose task was
    stopped or is not restarted has an empty list.
    """
    slots: dict[str, list[Task]] = {}
    if service.spec.mode.is_global:
        fitness = Fitness(service, nodes)
        slots = {node.id: [] for node in nodes.values() if fitness.is_open(node)}
    for task in tasks:
        if task.is_wanted:
            slots.setdefault(str(task.slot_key), []).append(task)
        elif task.slot and act.is_given_up(task):
            slots.setdefault(str(task.slot), [])
    if len(slots) < service.spec.replicas:
        # The slots of a service that was stopped are about to be filled again.
        for task in tasks:
            if task.slot and task.desired_state is not TaskState.REMOVE:
                slots.setdefault(str(task.slot), [])
    return slots


def _candidates(service: Service, slots: Mapping[str, Sequence[Task]], nodes: Mapping[str, Node]) -> list[str]:
    """Returns the keys of the slots that could become canaries, the best first."""
    stable, fitness = versions_of(service).stable, Fitness(service, nodes)

    def rank(key: str) -> tuple[bool, bool, int, str]:
        is_stable = all(is_clean(stable, task, nodes.get(task.node_id)) for task in slots[key])
        return is_stable, not any(task.is_serving for task in slots[key]), len(key), key

    keys = [key for key in slots if not is_canary(service, key)]
    if service.spec.mode.is_global:
        keys = [key for key in keys if fitness.is_open(nodes.get(key))]
    return sorted(keys, key=rank)


def _give_way(wanted: Sequence[Task], nodes: Mapping[str, Node]) -> list[act.Action]:
    """Returns the actions that give a canary's slot the stable version again if its task is stranded, or else an
    empty list. That task must not find a node after another slot has become the canary.
    """
    if not any(map(_is_stranded, wanted)) or any(_has_live_node(task, nodes) for task in wanted):
        return []
    slot = wanted[0].slot
    if not slot:
        return []  # a global service's task is tied to its node
    stops = [
        act.ChangeTask(task, TaskState.SHUTDOWN, act.NODE_DOWN if task.is_placed else act.CANARY_GIVES_WAY)
        for task in wanted
    ]
    return [*stops, act.CreateTask(slot, TaskState.READY, act.SCALE, detail=act.CANARY_GIVES_WAY)]


def _has_live_node(task: Task, nodes: Mapping[str, Node]) -> bool:
    node = nodes.get(task.node_id)
    return task.is_placed and node is not None and node.status.state is not NodeState.DOWN


def _is_stranded(task: Task) -> bool:
    return task.is_wanted and task.lacks_node and task.may_lack_node
