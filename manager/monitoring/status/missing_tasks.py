"""Explains a replica that has no ready task although no task of it has failed or was refused a node. Pure."""

from collections.abc import Iterable
from datetime import datetime

from pyswarm.common.causes import TaskCause
from pyswarm.common.command_lines import command_line
from pyswarm.common.services.task_texts import split_note
from pyswarm.common.types import Service, Task, TaskState
from pyswarm.common.types.task import MADE_BY_RESTART
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.taskhistory import held_for
from pyswarm.manager.monitoring.status.failures import Explanation, explain_failure
from pyswarm.manager.monitoring.status.own_failures import NodeFailure
from pyswarm.manager.monitoring.status.shortfall import is_stopping


def explain_missing(
    view: View, service: Service, task: Task | None, lack: str, failures: Iterable[NodeFailure], now: datetime
) -> Explanation:
    """Returns why a replica is not ready, as far as that is known. ``task`` is its newest task, if it has any.
    ``lack`` says what follows for the service, as in "has no running task". ``failures`` are the errors of
    pyswarm's own parts that the caller may see.
    """
    why = (command_line("pyswarm service why", service.spec.name),)
    if task is None:
        cause = "The cause is not known. The leader has created no task for a replica."
        return Explanation(lack, cause, "Run 'pyswarm doctor' on the leader.", why)
    status, host = task.status, view.nodes.display_name(task.node_id)
    if status.state.ended:
        return explain_failure(service, task, host, is_repeated=False)
    if old := _stopping_predecessor(view, task):
        old_host = view.nodes.display_name(old.node_id)
        cause = f"The previous task of {task.name} was told to stop, and still runs on {old_host}."
        remedy, detail = f"Run 'pyswarm doctor' on {old_host}.", _last_errors(view, old, failures)
        return Explanation(f"{lack}, and its old task does not stop", cause, remedy, why, detail)
    if not {TaskCause.HELD, TaskCause.OWNER_HELD}.isdisjoint(status.causes):
        cause = f"Task {task.name} is kept stopped while an operation works on its data."
        remedy, operations = "Wait for the operation, or cancel it.", (command_line("pyswarm operation ls"),)
        return Explanation(f"{lack}, and waits for its data", cause, remedy, operations, status.err)
    if task.waiting_for:
        cause = f"Task {task.name} is {task.waiting_for}."
        return Explanation("waits for another service", cause, "Start or repair that service.", why)
    if status.state is TaskState.PREPARING and TaskCause.AWAITS_NETWORK not in status.causes and not status.err:
        return Explanation(
            f"{lack}, and waits for its image",
            f"Task {task.name} is still preparing on {host}, which needs the image {service.spec.image}.",
            f"A large image takes time. Otherwise check whether {host} reaches the image's registry or host.",
            why,
            split_note(status.message)[1],
        )
    # A finer age would make the status change every second.
    minutes = int((now - max(task.created_at, min(status.timestamp, task.updated_at))).total_seconds() // 60)
    age = {0: "less than a minute", 1: "a minute"}.get(max(minutes, 0), f"{minutes} minutes")
    state = f"Task {task.name} has been in the state {status.state.value} for {age}"
    state += f", on {host}." if task.node_id else "."
    detail = _last_errors(view, task, failures) or held_for(task) or status.message
    if status.state is TaskState.STARTING and status.has_process:
        remedy = "Fix the application or its health check, or give the check a longer start_period."
        logs = command_line("pyswarm service logs --tail 50", service.spec.name)
        return Explanation("is slow to start", f"{state} Its container runs.", remedy, (logs,), detail)
    remedy = f"Run 'pyswarm doctor' on {host if task.is_placed else 'the leader'}."
    return Explanation(lack, f"The cause is not known. {state}", remedy, why, detail)


def explain_outage(
    view: View, service: Service, task: Task, failures: Iterable[NodeFailure], now: datetime
) -> Explanation:
    """Returns what a server without a ready task waits for, while that wait is still within its terms. ``task`` is
    the newest task of a replica.
    """
    name, host = service.spec.name, view.nodes.display_name(task.node_id)
    logs = command_line("pyswarm service logs --tail 50", name)
    if old := _stopping_predecessor(view, task):
        return Explanation(
            "is down, and waits for its old task to stop",
            f"The previous task of {task.name} was told to stop, and gets no new connections. It still runs on "
            f"{view.nodes.display_name(old.node_id)}, and has a grace period of {old.stop_grace_s:g} s.",
            "Make the application end at its stop signal, or shorten the stop grace period. With the update order "
            "start-first, the next update starts the new task first.",
            (logs,),
        )
    if task.status.state is TaskState.STARTING and task.status.has_process:
        awaited = "opened its port" if TaskCause.AWAITS_PORT in task.status.causes else "passed its health check"
        return Explanation(
            "is down, and waits for its new task to become ready",
            f"The container of {task.name} runs on {host}, and has not {awaited} yet.",
            "Wait, or fix the application or its health check.",
            (logs,),
            task.status.err,
        )
    delay_s = task.spec.restart_policy.effective_delay_s
    if task.reason == MADE_BY_RESTART and (now - task.created_at).total_seconds() < delay_s:
        return Explanation(
            "is down, and waits for its restart delay",
            f"The previous task of {task.name} has ended, and the next task starts {delay_s:g} s after that.",
            "Find out from the log why the task has ended. The second command starts a new task at once.",
            (logs, command_line("pyswarm service update --force", name)),
        )
    return explain_missing(view, service, task, "is down", failures, now)


def _stopping_predecessor(view: View, task: Task) -> Task | None:
    return next(
        (old for old in view.tasks.by_slot(task.service_id, task.slot_key) if is_stopping(view, old)), None
    )


def _last_errors(view: View, task: Task, failures: Iterable[NodeFailure]) -> str:
    """Returns the task's error and the last error of its node, or an empty text if there is neither."""
    errors = [task.status.err] if task.status.err else []
    if (node := view.nodes.get(task.node_id)) is not None:
        own = [found.failure for found in failures if found.node.id == node.id]
        last = max(own, key=lambda failure: failure.since).error if own else ""
        if error := node.description.engine_error or last:
            errors.append(f"the last error of {node.display_name}: {error}")
    return "; ".join(errors)
