"""Shows the progress of a service's tasks as lines that are updated while a command waits. There is a class for
each service mode: replicated, global, replicated job and global job.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Protocol, TypeVar

from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.specs.mode import completions_of, concurrent_of, mode_of
from pyswarm.cli.tasks.states import (
    has_ended,
    has_failed,
    is_complete,
    is_running,
    is_stranded,
    is_wanted_running,
    name_of,
    obstacle_of,
    one_line,
    rank,
    reason_to_stay_ended,
    state_of,
)
from pyswarm.common.services.readiness import needed_slots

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
    """A service at one moment, with the tasks of its current spec, the names of all nodes, and the ids of the
    nodes that are not down (``active``).
    """

    def __init__(
        self, service: Service, tasks: list[Task], nodes: Iterable[Node], rolling_back: bool = False
    ) -> None:
        self.service = service
        self.tasks = [t for t in tasks if rank(t["DesiredState"]) >= 0 and rank(t["Status"]["State"]) >= 0]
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
    succeeded or failed. There is one class for each service mode, such as replicated or global.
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
        "global": GlobalProgress, "replicated-job": ReplicatedJobProgress, "global-job": GlobalJobProgress,
    }  # fmt: skip
    return views.get(mode_of(service["Spec"]), ReplicatedProgress)()


class ReplicatedProgress:
    """Shows the progress of a replicated service: a sum, and a line such as ``1/6`` for each slot, numbered in the
    order in which the slots were first seen.
    """

    def __init__(self) -> None:
        self._slots: dict[int, int] = {}

    def show(self, seen: ServiceSnapshot, lines: Lines) -> bool:
        """Shows the progress, and returns whether exactly the wanted number of slots run or have ended for good
        without an error. Stranded slots are not waited for.
        """
        wanted = int(seen.service["Spec"]["Mode"]["Replicated"].get("Replicas", 1))
        current = _newest([t for t in seen.tasks if _may_count(t, seen)], _slot)
        errors = _last_errors(seen.tasks, _slot)
        running = sum(1 for task in current.values() if _runs(task) or _ended_well(task, seen))
        lines.set("overall progress", _overall(seen, running, wanted))
        if wanted > _MAX_TASK_LINES:
            _show_commonest_error(current, errors, lines)
        else:
            if not self._slots:
                for number in range(1, wanted + 1):
                    lines.set(f"{number}/{wanted}", " ")
            for slot in sorted(current):
                number = self._slots.setdefault(slot, len(self._slots) + 1)
                if number <= wanted:
                    _show_task(f"{number}/{wanted}", current[slot], errors.get(slot, ""), lines)
        stranded = sum(map(is_stranded, current.values()))
        return running == needed_slots(wanted, stranded)

    def failure(self, seen: ServiceSnapshot) -> str:
        """Returns an error message if the tasks of all slots that do not run have ended and are not restarted. The
        result is empty otherwise, and during an update or a rollback.
        """
        return _service_failure(_newest(seen.tasks, _slot), seen, _slot)


class GlobalProgress:
    """Shows the progress of a global service: a sum, and a line for each node."""

    def show(self, seen: ServiceSnapshot, lines: Lines) -> bool:
        """Shows the progress, and returns whether there are tasks, and each node that has one is not down and has
        a task that runs or has ended for good without an error. Only the tasks show which nodes are to have a
        task.
        """
        current = _newest(seen.tasks, _node)
        if not current:
            lines.set("overall progress", "waiting for new tasks")
            return False
        errors = _last_errors(seen.tasks, _node)
        done = {node for node, task in current.items() if _runs(task) or _ended_well(task, seen)}
        running = len(done & seen.active)
        lines.set("overall progress", _overall(seen, running, len(current)))
        if len(current) > _MAX_TASK_LINES:
            _show_commonest_error(current, errors, lines)
        else:
            for node in sorted(current, key=lambda n: _name(seen, n)):
                if node in seen.active:
                    _show_task(_name(seen, node), current[node], errors.get(node, ""), lines)
        return running == len(current)

    def failure(self, seen: ServiceSnapshot) -> str:
        """Returns an error message if the tasks of all nodes on which the service does not run have ended and are
        not restarted. The result is empty otherwise, and during an update or a rollback.
        """
        return _service_failure(_newest(seen.tasks, _node), seen, _node)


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


def _may_count(task: Task, seen: ServiceSnapshot) -> bool:
    """Returns whether the task has no node yet, or is on a node that is not down."""
    return not task.get("NodeID") or task["NodeID"] in seen.active


def _runs(task: Task) -> bool:
    return is_running(task) and is_wanted_running(task)


def _overall(seen: ServiceSnapshot, running: int, wanted: int) -> str:
    text = f"{running} out of {wanted} tasks"
    return f"rolling back update: {text}" if seen.rolling_back else text


def _ended_well(task: Task, seen: ServiceSnapshot) -> bool:
    """Returns whether a task has exited with 0 and, by the service's restart condition, need not run again."""
    policy = seen.service["Spec"].get("TaskTemplate", {}).get("RestartPolicy") or {}
    return is_complete(task) and bool(reason_to_stay_ended(task)) and policy.get("Condition", "any") != "any"


def _service_failure(current: dict[Key, Task], seen: ServiceSnapshot, key: Callable[[Task], Key]) -> str:
    """Returns the error message for a service, other than a job, whose missing tasks have all ended and are not
    restarted.

    The message is empty while a task is still on its way, and during an update, whose status says how it ends.
    ``current`` has the newest task of each slot or node.
    """
    if (seen.service.get("UpdateStatus") or {}).get("State") in ("updating", "rollback_started"):
        return ""
    last = {key(task): task for task in seen.tasks if reason_to_stay_ended(task)}
    stuck = {slot for slot, task in current.items() if not _runs(task) and not _ended_well(task, seen)}
    if not stuck or any(slot not in last or is_wanted_running(current[slot]) for slot in stuck):
        return ""
    task = last[min(stuck)]
    error = one_line(task["Status"].get("Err") or "it ended")
    more = f" and {len(stuck) - 1} more" if len(stuck) > 1 else ""
    return f"service failed: {name_of(task)}{more}: {error}; {reason_to_stay_ended(task)}"


def _newest(tasks: Iterable[Task], key: Callable[[Task], Key]) -> dict[Key, Task]:
    """Returns the task to show for each slot or node. A task that is wanted to run is preferred, and then the task
    in the earliest state.
    """
    chosen: dict[Key, Task] = {}
    for task in tasks:
        known = chosen.get(key(task))
        if known is None or _preference(task) < _preference(known):
            chosen[key(task)] = task
    return chosen


def _preference(task: Task) -> tuple[int, int]:
    """Returns the sort key that decides which of a replica's tasks is shown: the positions of its desired state
    and of its actual state in a task's life cycle. The task with the lowest key is shown.
    """
    return rank(task["DesiredState"]), rank(task["Status"]["State"])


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


def _last_errors(tasks: Iterable[Task], key: Callable[[Task], Key]) -> dict[Key, str]:
    """Returns the error of the newest failed task for each slot or node."""
    ended = [t for t in tasks if has_failed(t)]
    ended.sort(key=lambda t: (t.get("CreatedAt", ""), t["ID"]))
    return {key(t): t["Status"].get("Err", "") for t in ended}


def _show_commonest_error(current: dict[Key, Task], errors: dict[Key, str], lines: Lines) -> None:
    """Shows the most frequent reason why tasks do not run, with their number. This is for a service with too many
    tasks for a line each.
    """
    waiting = [obstacle_of(task) or errors.get(key, "") for key, task in current.items() if not is_running(task)]
    reasons = [one_line(error) for error in waiting if error]
    if reasons:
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
