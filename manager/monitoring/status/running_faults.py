"""Describes what is wrong with tasks that count as ready. Pure.

- A task is *unresponsive* if it has closed its ports or accepts no connection, which its own host reports, or if
  the probes of another host cannot reach it. The hosts report these faults only once they have lasted.
- An unresponsive task is a warning. It is an error if all ready tasks of the service are unresponsive.
- The kernel's kills of processes whose tasks live on are a warning while ``REPEATED_KILLS`` of them lie within
  ``KILL_NOTICE``.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

from pyswarm.common.causes import PortFault
from pyswarm.common.command_lines import command_line
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, Task
from pyswarm.common.types.task import REPEATED_KILLS
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.statuses import is_on_live_node
from pyswarm.manager.monitoring.status.failures import Explanation, explain_lack_of_memory
from pyswarm.manager.monitoring.status.wording import MAX_NAMED

#: The IDs of the nodes whose probes cannot reach a task, by the task's ID.
SilentTasks = Mapping[str, Sequence[str]]

KILL_NOTICE = timedelta(hours=1)
_PORT_FAULTS = (PortFault.CLOSED, PortFault.STALLED)


def faulty_tasks(view: View, service: Service, silent: SilentTasks) -> list[Task]:
    """Returns the service's ready tasks that are unresponsive or have lost a process, sorted by name."""
    tasks = view.tasks.by_service(service.id)
    suspects = (task for task in tasks if task.status.port_fault or task.status.memory_kills or task.id in silent)
    return sorted((task for task in suspects if task.is_serving and is_on_live_node(view, task)), key=_order)


def _order(task: Task) -> tuple[int, str]:
    return task.slot, task.node_id


def is_unresponsive(task: Task, silent: SilentTasks) -> bool:
    """Returns whether the task's host, or the probes of another host, have found that the task does not answer."""
    return task.status.port_fault in _PORT_FAULTS or task.id in silent


def explain_unresponsive(view: View, tasks: Sequence[Task], ready: int, silent: SilentTasks) -> Explanation:
    """Returns the fault of the first of a service's unresponsive ``tasks``. ``ready`` counts its ready
    tasks.
    """
    task = tasks[0]
    subject = f"Task {task.name} on {view.nodes.display_name(task.node_id)}"
    share = f"Tasks that do not answer: {len(tasks)} of {ready}."
    logs = command_line("pyswarm service logs --tail 50", task.service_name)
    replacement = command_line("pyswarm service update --force", task.service_name)
    remedy = (
        "Read the log. The second command replaces the tasks. With a health check that asks the port, the swarm "
        "replaces such a task by itself."
    )
    if task.status.port_fault is PortFault.CLOSED:
        cause = f"{subject} runs, but no longer listens on any of its published TCP ports. {share}"
        return Explanation("has a task that has closed its ports", cause, remedy, (logs, replacement))
    if task.status.port_fault is PortFault.STALLED:
        cause = f"{subject} leaves connections waiting, and has accepted none for a minute. {share}"
        remedy = f"The application hangs, or has reached a limit on processes, files or connections. {remedy}"
        return Explanation("has a task that accepts no connections", cause, remedy, (logs, replacement))
    probers = abridged(sorted(map(view.nodes.display_name, silent[task.id])), MAX_NAMED)
    return Explanation(
        "has a task that cannot be reached",
        f"{subject} does not answer the probes of {probers}, although its host does. {share}",
        "The first command repairs the hosts' networks. If the task stays silent, the second replaces the tasks.",
        (command_line("pyswarm network check"), replacement),
    )


def explain_repeated_kills(view: View, tasks: Sequence[Task], now: datetime) -> Explanation | None:
    """Returns the explanation of the repeated kills of these tasks' processes, or None if there are too few."""
    recent = [(at, task) for task in tasks for at in task.status.memory_killed_at if abs(now - at) < KILL_NOTICE]
    if len(recent) < REPEATED_KILLS:
        return None
    _, task = max(recent, key=lambda kill: kill[0])
    explanation = explain_lack_of_memory(task, view.nodes.display_name(task.node_id), _victims(task))
    return explanation._replace(
        what="keeps losing processes for lack of memory", cause=f"{explanation.cause} The task goes on running."
    )


def memory_kill_note(tasks: Sequence[Task]) -> str:
    """Returns the words of ``service why`` about the processes that running tasks have lost, or an empty text."""
    victims = [_victims(task) for task in sorted(tasks, key=_order) if task.status.memory_kills and task.is_wanted]
    return f"the kernel has killed {abridged(victims, MAX_NAMED)} for lack of memory" if victims else ""


def _victims(task: Task) -> str:
    count = task.status.memory_kills
    return f"{'a process' if count == 1 else f'{count} processes'} of {task.name}"
