"""Shows the progress of a service's tasks as lines that are updated while a command waits. There is a class for
services, for replicated jobs and for global jobs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Protocol, TypeVar

from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.specs.mode import completions_of, concurrent_of, mode_of
from pyswarm.cli.tasks.replicas import SeenReplica, replicas_in
from pyswarm.cli.tasks.states import (
    has_ended,
    has_failed,
    is_complete,
    is_running,
    is_wanted_running,
    name_of,
    obstacle_of,
    one_line,
    rank,
    reason_to_stay_ended,
    slot_of,
    state_of,
)
from pyswarm.common.services.readiness import are_filled, filled_count, wanted_count
from pyswarm.common.types.status import ReplicaHealth

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Service, Task, Version

#: The most tasks that get a line each. With more tasks, only a summary is shown.
_MAX_TASK_LINES = 20
_RUNNING = rank("running")
_COMPLETE = rank("complete")
_BAR_CHARS = 50
#: What tasks are grouped by: their slot, or the id of their node.
Key = TypeVar("Key", int, str)


class Lines(Protocol):
    """The interface of a progress display that shows lines of the form ``key: text``, in which a new text replaces
    the earlier text of the same key.
    """

    @property
    def is_terminal(self) -> bool:
        """Whether lines are updated in place."""

    def set(self, key: str, text: str) -> None:
        """Shows ``key: text`` in place of the line that ``key`` had before."""


class ServiceSnapshot:
    """A service at one moment, with the tasks of its current spec, its replicas that are not outdated, the names
    of all nodes, and the ids of the nodes that are not down (``active``).
    """

    def __init__(self, service: Service, tasks: list[Task], nodes: list[Node], rolling_back: bool = False) -> None:
        self.service = service
        self.tasks = [t for t in tasks if rank(t["DesiredState"]) >= 0 and rank(t["Status"]["State"]) >= 0]
        self.tasks.sort(key=lambda task: (task.get("CreatedAt", ""), task["ID"]))
        replicas = replicas_in(service, self.tasks, nodes, {task["ID"] for task in tasks})
        self.replicas = [replica for replica in replicas if replica.state is not ReplicaHealth.OUTDATED]
        self.states = [replica.state for replica in self.replicas]
        #: The number of replicas that the service wants; None unless the service is replicated.
        self.count = (
            service["Spec"]["Mode"]["Replicated"].get("Replicas", 1)
            if "Replicated" in service["Spec"]["Mode"]
            else None
        )
        self.rolling_back = rolling_back
        self.active: set[str] = set()
        self.names: dict[str, str] = {}
        for node in nodes:
            self.names[node["ID"]] = node_display_name(node)
            if node["Status"]["State"] != "down":
                self.active.add(node["ID"])

    @property
    def of_this_run(self) -> list[Task]:
        """The tasks of a job's present run."""
        run = _iteration((self.service.get("JobStatus") or {}).get("JobIteration"))
        return [
            t for t in self.tasks if t.get("JobIteration") is not None and _iteration(t["JobIteration"]) == run
        ]


def _iteration(version: Version | None) -> int:
    return int((version or {}).get("Index") or 0)


class ProgressView(Protocol):
    """The interface of the classes that show the progress of a service's tasks, and say whether they have
    succeeded or failed.
    """

    def show(self, seen: ServiceSnapshot, lines: Lines) -> bool:
        """Writes the progress of the service's tasks in ``seen`` to ``lines``. Returns True when all tasks that
        the service should have run or are complete.
        """

    def failure(self, seen: ServiceSnapshot) -> str:
        """Returns an error message if the service counts as failed, or else "". A service counts as failed only if
        no task is on its way any more, and some tasks have ended without success. A job's failed task may still be
        replaced after that.
        """


def view_of(service: Service) -> ProgressView:
    """Returns a new object that shows the progress of the service's tasks, of the class for the service's mode,
    such as replicated or global.
    """
    views: dict[str, Callable[[], ProgressView]] = {
        "replicated-job": ReplicatedJobProgress, "global-job": GlobalJobProgress,
    }  # fmt: skip
    return views.get(mode_of(service["Spec"]), ServiceTaskProgress)()


class ServiceTaskProgress:
    """Shows the progress of a service that is no job: a sum, and a line for each replica. The line of a global
    service has the node's name. Other lines are numbered, as ``1/6``, in the order in which slots were first seen.
    """

    def __init__(self) -> None:
        self._numbers: dict[str, int] = {}

    def show(self, seen: ServiceSnapshot, lines: Lines) -> bool:
        """Shows the progress, and returns whether the replicas are filled."""
        if seen.count is None and not seen.replicas:
            lines.set("overall progress", "waiting for new tasks")
            return False
        wanted = wanted_count(seen.states, seen.count)
        errors = {slot_of(task): task["Status"].get("Err", "") for task in seen.tasks if has_failed(task)}
        shown = [
            replica for replica in seen.replicas if not _node(replica.task) or _node(replica.task) in seen.active
        ]
        lines.set("overall progress", _overall(seen, filled_count(seen.states), wanted))
        if wanted > _MAX_TASK_LINES:
            _show_commonest_error(shown, errors, lines)
        elif seen.count is None:
            for slot, _, task in sorted(shown, key=lambda replica: _name(seen, replica.slot)):
                _show_task(_name(seen, slot), task, errors.get(slot, ""), lines)
        else:
            for number in () if self._numbers else range(1, wanted + 1):
                lines.set(f"{number}/{wanted}", " ")
            for slot, _, task in sorted(shown, key=lambda replica: int(replica.slot)):
                if (number := self._numbers.setdefault(slot, len(self._numbers) + 1)) <= wanted:
                    _show_task(f"{number}/{wanted}", task, errors.get(slot, ""), lines)
        return are_filled(seen.states, seen.count)

    def failure(self, seen: ServiceSnapshot) -> str:
        """Returns an error message if all replicas that are not filled have failed for good. The result is empty
        otherwise, and during an update or a rollback, whose status says how it ends.
        """
        failed = [replica.task for replica in seen.replicas if replica.state is ReplicaHealth.FAILED]
        is_updating = (seen.service.get("UpdateStatus") or {}).get("State") in ("updating", "rollback_started")
        if (
            is_updating
            or not failed
            or len(failed) + filled_count(seen.states) < wanted_count(seen.states, seen.count)
        ):
            return ""
        error = one_line(failed[0]["Status"].get("Err") or "it ended")
        more = f" and {len(failed) - 1} more" if len(failed) > 1 else ""
        return f"service failed: {name_of(failed[0])}{more}: {error}; {reason_to_stay_ended(failed[0])}"


class ReplicatedJobProgress:
    """Shows the progress of a replicated job: how many tasks are complete, how many are active, and a line for
    each task unless there are too many.
    """

    def show(self, seen: ServiceSnapshot, lines: Lines) -> bool:
        """Shows the progress, and returns whether the job has all its completions."""
        spec = seen.service["Spec"]
        at_once, total = concurrent_of(spec), completions_of(spec)
        current = _furthest_behind(seen.of_this_run, _slot)
        done = sum(1 for task in current.values() if is_complete(task))
        active = sum(1 for task in current.values() if not has_ended(task))
        width, active_width = len(str(total)), len(str(at_once))
        lines.set("job progress", f"{done:>{width}} out of {total} complete")
        most = min(total - done, at_once)
        lines.set("active tasks", f"{active:>{active_width}} out of {most:>{active_width}} tasks")
        if total <= _MAX_TASK_LINES:
            for slot in range(total):
                task = current.get(slot)
                if task is None:
                    lines.set(f"{slot + 1}/{total}", " ")
                else:
                    _show_task(f"{slot + 1}/{total}", task, "", lines, ends=True)
        return done == total

    def failure(self, seen: ServiceSnapshot) -> str:
        """Returns an error message that counts the failed slots of the job's present run. The result is empty if
        there are none, or while a task of the run has not ended. The managers may still replace a failed task.
        """
        return _job_failure(_furthest_behind(seen.of_this_run, _slot))


class GlobalJobProgress:
    """Shows the progress of a global job, which has a task on each node. Nodes that join later are not waited
    for.
    """

    def __init__(self) -> None:
        self._nodes: set[str] = set()

    def show(self, seen: ServiceSnapshot, lines: Lines) -> bool:
        """Shows the progress, and returns whether the job is complete on all nodes that had a task at first."""
        current = _furthest_behind(seen.of_this_run, _node)
        if not self._nodes:
            if not current:
                lines.set("job progress", "waiting for tasks")
                return False
            self._nodes = set(current)
        total = len(self._nodes)
        counted = {node: task for node, task in current.items() if node in self._nodes}
        done = sum(1 for task in counted.values() if is_complete(task))
        lines.set("job progress", f"{done:>{len(str(total))}} out of {total} complete")
        if total <= _MAX_TASK_LINES:
            for node in sorted(counted, key=lambda n: _name(seen, n)):
                _show_task(_name(seen, node), counted[node], "", lines, ends=True)
        return done == total

    def failure(self, seen: ServiceSnapshot) -> str:
        """Returns an error message that counts the job's failed tasks on the nodes that are waited for. The result
        is empty if there are none, or while a task on such a node has not ended. The managers may still replace a
        failed task.
        """
        current = _furthest_behind(seen.of_this_run, _node)
        return _job_failure({node: task for node, task in current.items() if node in self._nodes})


def _slot(task: Task) -> int:
    return task.get("Slot", 0)


def _node(task: Task) -> str:
    return task.get("NodeID", "")


def _name(seen: ServiceSnapshot, node: str) -> str:
    return seen.names.get(node, node[:12])


def _overall(seen: ServiceSnapshot, running: int, wanted: int) -> str:
    text = f"{running} out of {wanted} tasks"
    return f"rolling back update: {text}" if seen.rolling_back else text


def _furthest_behind(tasks: Iterable[Task], key: Callable[[Task], Key]) -> dict[Key, Task]:
    """Returns a job's task for each slot or node. Of several tasks, that in the earliest state is chosen, as it is
    usually the newest.
    """
    chosen: dict[Key, Task] = {}
    for task in tasks:
        known = chosen.get(key(task))
        if known is None or rank(task["Status"]["State"]) < rank(known["Status"]["State"]):
            chosen[key(task)] = task
    return chosen


def _job_failure(current: dict[Key, Task]) -> str:
    """Returns the error message for a job whose tasks have all ended, some of them with a failure; empty for any
    other job.
    """
    failed = [t for t in current.values() if has_failed(t)]
    if not failed or not all(map(has_ended, current.values())):
        return ""
    errors = sorted({t["Status"].get("Err", "") for t in failed} - {""})
    count = "1 task" if len(failed) == 1 else f"{len(failed)} tasks"
    return f"job failed: {count} did not complete" + (f": {one_line(errors[0])}" if errors else "")


def _show_commonest_error(replicas: list[SeenReplica], errors: dict[str, str], lines: Lines) -> None:
    """Shows the most frequent reason why tasks do not run, with their number. This is for a service with too many
    tasks for a line each.
    """
    waiting = [obstacle_of(task) or errors.get(slot, "") for slot, _, task in replicas if not is_running(task)]
    if reasons := [one_line(error) for error in waiting if error]:
        reason = max(sorted(set(reasons)), key=reasons.count)
        lines.set("waiting", f"{reasons.count(reason)} tasks: {reason}")


def _show_task(key: str, task: Task, last_error: str, lines: Lines, ends: bool = False) -> None:
    """Sets the progress line ``key`` to why the task does not run: its error, what it waits for, or else
    ``last_error`` of the previous attempt. Without such a reason, the line shows the task's state.

    The state of a task that has ended or was told to stop is shown only with ``ends``, which is for the tasks of
    jobs.
    """
    error = obstacle_of(task) or ("" if is_running(task) else last_error)
    state = state_of(task)
    last = _COMPLETE if ends else _RUNNING
    if error:
        lines.set(key, one_line(error))
    elif ends or (is_wanted_running(task) and rank(state) <= _RUNNING):
        lines.set(key, f"{state:<9} [{_bar(state, last)}]" if lines.is_terminal else state)


def _bar(state: str, last: int) -> str:
    filled = min((rank(state) + 1) * _BAR_CHARS // (last + 1), _BAR_CHARS)
    head = ">" if filled < _BAR_CHARS else ""
    return ("=" * filled + head).ljust(_BAR_CHARS)[:_BAR_CHARS]
