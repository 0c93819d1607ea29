"""Finds the running tasks that commands such as ``service exec`` work with, and sends requests to many of them at
once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import natural
from pyswarm.cli.tasks.states import has_process, name_of
from pyswarm.common.command_lines import quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task

T = TypeVar("T")


class NoSuchServiceOrTask(CliError):
    """The managers have no service and no task of the given name or ID."""


class NotRunning(CliError):
    """The service has no running task, or the task does not run."""


class RunningTask(NamedTuple):
    """A task with its container; ``name`` is ``web.3``, or for a global service ``web.`` and its node's id."""

    name: str
    container: str
    node_id: str

    @classmethod
    def of(cls, task: Task) -> RunningTask:
        """Returns the name, container id and node id of a task, which must have a node."""
        return cls(name_of(task), task["Status"].get("ContainerStatus", {}).get("ContainerID", ""), task["NodeID"])

    def shown(self, nodes: Mapping[str, str]) -> tuple[str, str]:
        """Returns the task's name and its node's name for display. ``nodes`` maps node ids to the names that
        replace them.
        """
        node = nodes.get(self.node_id, self.node_id)
        return self.name.replace(f".{self.node_id}", f".{node}"), node


def service_or_task(client: Client, ref: str) -> tuple[str, Any]:
    """Looks up ``ref`` as a service or a task, and returns the kind (``services`` or ``tasks``) and the object.
    Raises NoSuchServiceOrTask if there is neither.
    """
    # Names of services have no dots, and those of tasks do.
    for kind in ("tasks", "services") if "." in ref else ("services", "tasks"):
        try:
            return kind, client.one(kind, ref)
        except DaemonError as exc:
            if exc.status != 404:
                raise
    raise NoSuchServiceOrTask(f"no such task or service: {ref}")


def running_tasks(client: Client, ref: str) -> list[RunningTask]:
    """Returns the tasks of the service ``ref`` whose desired state is ``running`` and whose container runs, sorted
    by name, or the one task that ``ref`` names. Raises NotRunning if no such task runs, and CliError if ``ref``
    names neither a service nor a task.
    """
    kind, found = service_or_task(client, ref)
    if kind == "tasks":
        return [_required_running(found)]
    listed = client.listed("tasks", {"service": [found["ID"]], "desired-state": ["running"]})
    tasks = [task for task in map(_running, listed) if task is not None]
    if not tasks:
        name = found["Spec"]["Name"]
        raise NotRunning(f"service {name} has no running task; see {quoted_command('pyswarm service why', name)}")
    return sorted(tasks, key=lambda task: natural(task.name))


def all_running_tasks(client: Client) -> list[RunningTask]:
    """Returns the tasks of all services whose desired state is ``running`` and whose container runs, sorted by
    name.
    """
    tasks = map(_running, client.listed("tasks", {"desired-state": ["running"]}))
    return sorted((task for task in tasks if task is not None), key=lambda task: natural(task.name))


def node_names(client: Client) -> dict[str, str]:
    """Returns the names of all nodes, by id."""
    return {node["ID"]: node_display_name(node) for node in client.listed("nodes")}


def ask_each(
    client: Client, tasks: Sequence[RunningTask], ask: Callable[[Client, RunningTask], T]
) -> tuple[list[tuple[RunningTask, T]], list[str]]:
    """Calls ``ask`` for all tasks in parallel, each call with a connection of its own. Returns the tasks with
    their answers, and an error line for each task whose call raised CliError.
    """
    found: list[tuple[RunningTask, T]] = []
    errors: list[str] = []

    def ask_one(task: RunningTask) -> T | CliError:
        try:
            with closing(Client(client.host)) as own:
                return ask(own, task)
        except CliError as exc:
            return exc

    # Imported here, as other commands start faster without it.
    from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command

    with ThreadPoolExecutor(min(len(tasks), client.host.transport.max_parallel) or 1) as pool:
        for task, answer in zip(tasks, pool.map(ask_one, tasks), strict=True):
            if isinstance(answer, CliError):
                errors.append(f"{task.name}: {answer}")
            else:
                found.append((task, answer))
    return found, errors


def _required_running(task: Task) -> RunningTask:
    """Returns the task as a ``RunningTask``. Raises NotRunning if it has no running container."""
    running, status = _running(task), task["Status"]
    if running is None:
        why = f": {status['Err']}" if status.get("Err") else ""
        raise NotRunning(f"task {name_of(task)} does not run, its state is {status['State']}{why}")
    return running


def _running(task: Task) -> RunningTask | None:
    """Returns the task as a ``RunningTask``, or None if it has no running container."""
    found = RunningTask.of(task) if has_process(task) else None
    return found if found is not None and found.container else None
