"""Explains from a service's own task history why a slot does not run. Pure.

The causes are failed attempts, restarts that are delayed or used up, and a task that is still starting.
``scheduler.why`` explains why a task has no node.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta

from pyswarm.common.causes import DecisionCause
from pyswarm.common.command_lines import in_quotes, quoted_command, stack_or_compose
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.services.canaries import promote_command
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.task_texts import without_task_prefix
from pyswarm.common.types import EPOCH, Node, NodeState, Service, Task, TaskDiagnosis, TaskState
from pyswarm.manager.consensus.state.taskhistory import held_for
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.details import ended_unasked
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.orchestrator.plan_rollback import waited_for

_HALTED = {"paused": "its update is paused", "rollback_paused": "its rollback is paused"}


def why_slot(
    service: Service, tasks: Sequence[Task], node_of: Callable[[str], Node | None], now: datetime
) -> TaskDiagnosis | None:
    """Returns a diagnosis of why the newest task of a slot is not running, or is paused. ``tasks`` are tasks of
    that slot, oldest first; the earlier ones supply the failed attempts. A step that hangs, also of an earlier
    task, comes before every other cause.

    Returns None if the newest task runs and is not paused, and for a job's slot that has completed. Also returns
    None if the task was told to stop, unless it has ended and the orchestrator has decided not to restart it.
    """
    for task in tasks:
        if task.status.is_stuck:
            return _diagnosis(task, task.status.err, what=f"stuck{_on(node_of(task.node_id))}")
    newest = tasks[-1]
    status, node = newest.status, node_of(newest.node_id)
    if service.spec.mode.is_job and any(task.status.state is TaskState.COMPLETE for task in tasks):
        return None
    delay_s = versions_of(service).for_slot(newest.slot_key).template.restart_policy.effective_delay_s
    due = newest.created_at + timedelta(seconds=delay_s)
    is_delayed = newest.desired_state is TaskState.READY and newest.reason == act.RESTART and due > now
    if status.state.ended:
        # A task that ends while it is held, for example because its image is missing, is replaced after its delay.
        return _diagnose_ended(newest, tasks, due if is_delayed else EPOCH)
    if newest.is_wanted and status.is_paused:
        text = f"it gets no new connections until {quoted_command('docker unpause', newest.container_name)}"
        return _diagnosis(newest, text, what=f"paused{_on(node)}", since=status.timestamp)
    if not newest.is_wanted or status.state is TaskState.RUNNING:
        return None
    before = _describe_failures(tasks[:-1])
    if is_delayed:
        return _diagnosis(newest, before or "held for its restart delay", due=due)
    if newest.desired_state is TaskState.READY:
        return _diagnosis(newest, held_for(newest) or status.message, what="held", since=status.timestamp)
    text = "; before it: ".join(part for part in (status.err or status.message, before) if part)
    return _diagnosis(newest, text, what=f"{status.state.value}{_on(node)}", since=status.timestamp)


def _on(node: Node | None) -> str:
    return f" on {node.display_name}" if node is not None else ""


def last_failures(tasks: Sequence[Task]) -> str:
    """Describes the failed attempts just before the slot's newest task, as in ``failed 3 times: REASON``.

    Returns an empty string if the task before the newest did not end by itself.
    """
    return _describe_failures(tasks[:-1])


def why_service(service: Service, nodes: Iterable[Node]) -> str:
    """Returns why the service as a whole makes no progress: it is stopped, its update is paused or waits for other
    services, or it is global and no node can take a task. Returns an empty string if none of these applies.
    """
    if service.stopped is not None:
        return f"it is stopped: {_ways_to_start(service)} starts it"
    causes = []
    update = service.update_status
    if update is not None and update.state in _HALTED:
        causes.append(f"{_HALTED[update.state]}: {update.message}")
    elif service.awaits_promotion:
        causes.append(f"its canaries await promotion: {in_quotes(promote_command(service.spec.name))} goes on")
    elif waiting := waited_for(service):
        causes.append(f"its update is {waiting}")
    if service.spec.mode.is_global and (closed := why_no_node(service, list(nodes))):
        causes.append(closed)
    return "; ".join(causes)


def _ways_to_start(service: Service) -> str:
    labels = service.spec.labels
    if STACK_LABEL not in labels:
        return "any update"
    stack = labels[STACK_LABEL]
    key = service.spec.name.removeprefix(f"{stack}_")
    command = stack_or_compose(stack, "start", key, is_stack=PROJECT_LABEL not in labels)
    return f"{in_quotes(command)} or any update"


def why_no_node(service: Service, nodes: Sequence[Node]) -> str:
    """Returns why no node can take a task of a global service, or an empty string if some node can."""
    fitness = Fitness(service, {node.id: node for node in nodes})
    counts: dict[str, int] = {}
    for node in nodes:
        if fitness.is_open(node):
            return ""
        if not fitness.meets_constraints(node):
            cause = "outside its constraints"
        elif not fitness.matches(node):
            cause = "of another platform than its image"
        elif node.status.state is not NodeState.READY:
            cause = "not ready"
        else:
            cause = "drained or paused"
        counts[cause] = counts.get(cause, 0) + 1
    causes = ", ".join(f"{number} {cause}" for cause, number in counts.items())
    return f"no node takes a task of it: of {len(nodes)}, {causes}"


def _diagnose_ended(newest: Task, tasks: Sequence[Task], due: datetime) -> TaskDiagnosis | None:
    """Returns the explanation for users of a slot whose ``newest`` task has ended. ``due`` is the time of the next
    attempt, or the Unix epoch if none is known.

    Returns None if that task is being removed, or was told to stop for another reason than that it is not
    restarted.
    """
    gave_up = newest.stop_cause is DecisionCause.NOT_RESTARTED
    if newest.desired_state is TaskState.REMOVE or not (newest.is_wanted or gave_up):
        return None
    text = _describe_failures(tasks) or newest.status.state.value
    if gave_up:
        text = f"{text}; {newest.stop_reason}"
        if any(task.is_wanted and task.status.state is TaskState.RUNNING for task in tasks):
            text += "; the previous task keeps running"
    return _diagnosis(newest, text, due=due)


def _describe_failures(tasks: Sequence[Task]) -> str:
    """Describes the last tasks that ended by themselves in the same state, as in ``rejected 3 times: REASON``.

    Returns an empty string if the last task did not end by itself.
    """
    if not tasks or not ended_unasked(tasks[-1]):
        return ""
    last, number = tasks[-1], 0
    oldest = last
    for task in reversed(tasks):
        if not (ended_unasked(task) and task.status.state is last.status.state):
            break
        number, oldest = number + 1, task
    # If the oldest record is a restart, the records of earlier attempts have been deleted.
    at_least = "at least " if oldest is tasks[0] and oldest.reason == act.RESTART else ""
    times = f" {at_least}{number} times" if number > 1 else ""
    return f"{last.status.state.value}{times}: {_why_ended(last)}"


def _why_ended(task: Task) -> str:
    """Returns the first line of an ended task's error, or of its status message if it has no error."""
    text = task.status.err or task.status.message
    return without_task_prefix(text).partition("\n")[0]


def _diagnosis(
    task: Task, text: str, *, what: str = "", since: datetime = EPOCH, due: datetime = EPOCH
) -> TaskDiagnosis:
    return TaskDiagnosis(task_id=task.id, name=task.name, since=since, text=text, what=what, due=due)
