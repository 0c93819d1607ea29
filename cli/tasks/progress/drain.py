"""Follows the tasks of a drained node until each has moved, has stopped or cannot move, for commands such as
``pyswarm node update --wait``.
"""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.tasks.states import (
    has_ended,
    is_being_removed,
    is_complete,
    is_running,
    is_wanted,
    obstacle_of,
    one_line,
    slot_of,
)
from pyswarm.common.command_lines import command_line, quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Task

_POLL_S = 0.5
#: How long a drain may make no progress, on top of the limits that its services set. That is longer than the
#: managers wait for a replacement by default, and than databases usually take to stop.
STUCK_AFTER_S = 900.0


class _Progress(NamedTuple):
    """What has become of the tasks of a drained node so far.

    Of the tasks that have ended on the node, ``moved`` counts those whose replacement has started, and ``stopped``
    those without a replacement, such as a global service's task. ``obstacles`` says for each slot whose
    replacement cannot start what the reason is.
    """

    moved: int
    stopped: int
    obstacles: dict[str, str]
    #: A rank and a line for each slot that the drain still waits for. The line with the lowest rank is shown.
    awaited: list[tuple[int, str]]
    #: The longest time that an awaited slot may take by its own progress deadline and stop grace period.
    allowed_s: float

    @property
    def is_final(self) -> bool:
        """Whether the node is empty, and no replacement is being started."""
        return not self.awaited


def tasks_on(client: Client, node: Node) -> list[Task]:
    """Returns the node's tasks that have not ended. On a node that is down, tasks that the managers have told to
    stop are left out too, as such a node cannot report that a task has ended.
    """
    is_down = node["Status"]["State"] == "down"
    return [
        task
        for task in client.listed("tasks", {"node": [node["ID"]]})
        if not has_ended(task) and (not is_down or is_wanted(task))
    ]


def wait_drained(client: Client, node_id: str, name: str, before: Sequence[Task], display: Display) -> None:
    """Shows the progress of a node's drain until the drain ends. Ctrl-C ends only the wait."""
    try:
        follow_drain(client, node_id, name, before, display)
    except KeyboardInterrupt:
        display.say("Operation continuing in background.")
        display.say(f"Use `{command_line('pyswarm node ps', name)}` to check progress.")


def follow_drain(client: Client, node_id: str, name: str, before: Sequence[Task], display: Display) -> None:
    """Shows progress until the node is empty and every replacement runs or cannot start, and then warns of the
    slots that run nowhere.

    ``before`` are the node's tasks from before the drain. Raises CliError if the drain is stuck.
    """
    drained = {task["ID"]: task for task in before}

    def poll() -> _Progress:
        remaining = {task["ID"]: task for task in tasks_on(client, client.one("nodes", node_id))}
        drained.update(remaining)
        return _progress(client, list(drained.values()), remaining)

    fewest, progressed_at_s = math.inf, time.monotonic()
    for progress in polls(poll, _POLL_S, tell=display.show_outage):
        if progress.is_final:
            break
        display.set(f"draining {name}", _summary(progress, len(drained)))
        display.set("waiting", awaited := min(progress.awaited)[1])
        if len(progress.awaited) < fewest:
            fewest, progressed_at_s = len(progress.awaited), time.monotonic()
        elif time.monotonic() - progressed_at_s > STUCK_AFTER_S + progress.allowed_s:
            raise CliError(
                f"the drain of {name} is stuck at {awaited}; see {quoted_command('pyswarm node ps', name)}"
            )
    display.set(f"draining {name}", _summary(progress, len(drained)))
    if fewest < math.inf:
        display.set("waiting", "")
    warn(None, [f"{slot} runs nowhere: {reason}" for slot, reason in sorted(progress.obstacles.items())])


def _summary(progress: _Progress, total: int) -> str:
    parts = [f"{progress.moved} of {total} tasks moved"]
    if progress.stopped:
        parts.append(f"{progress.stopped} stopped")
    if progress.is_final and progress.obstacles:
        parts.append(f"{len(progress.obstacles)} not running")
    return ", ".join(parts)


def _progress(client: Client, drained: Sequence[Task], remaining: Mapping[str, Task]) -> _Progress:
    """Looks up the replacements of the ``drained`` tasks, and returns how far the drain has got. ``remaining`` are
    the tasks that are still on the node, by id.
    """
    moved = stopped = 0
    allowed_s = 0.0
    obstacles: dict[str, str] = {}
    awaited: list[tuple[int, str]] = []
    services = {service_id: _service(client, service_id) for service_id in {t["ServiceID"] for t in drained}}
    for task in drained:
        service_name, deadline_ns, slots = services[task["ServiceID"]]
        slot, successors = f"{service_name}.{slot_of(task)}", _successors(task, slots.get(slot_of(task), ()))
        if obstacle := one_line(_obstacle(successors)):
            obstacles[slot] = obstacle
        is_starting = bool(successors) and not obstacle and not _has_started(successors[-1])
        if is_starting or task["ID"] in remaining:
            rank, reason = _reason(remaining.get(task["ID"]), successors, obstacle)
            awaited.append((rank, f"{slot}: {reason}"))
            grace_ns = task.get("Spec", {}).get("ContainerSpec", {}).get("StopGracePeriod") or 0
            allowed_s = max(allowed_s, (deadline_ns + grace_ns) / 1e9)
        elif not successors:
            stopped += 1
        elif not obstacle:
            moved += 1
    return _Progress(moved, stopped, obstacles, awaited, allowed_s)


def _reason(task: Task | None, successors: Sequence[Task], obstacle: str) -> tuple[int, str]:
    """Returns a priority from 0 to 3 and the reason why a node's drain still waits for one replica, such as "its
    replacement is starting". A lower number means that the reason is more likely to hold up the other replicas.

    ``task`` is the replica's task on the drained node, or None if that task has ended. ``successors`` are its
    replacement tasks, and ``obstacle`` says why the newest of them cannot start, if it cannot.
    """
    is_replaced = bool(successors) and _has_started(successors[-1])
    if task is not None and (is_replaced or not is_wanted(task)):
        return 2, "its task is stopping"
    if obstacle:
        return 0, obstacle
    return (1, "its replacement is starting") if successors else (3, "its task stops after the others")


def _service(client: Client, service_id: str) -> tuple[str, int, dict[str, list[Task]]]:
    """Returns a service's name, its progress deadline in nanoseconds (0 if it sets none), and its tasks by slot.
    The name and the tasks are empty if the service was removed.
    """
    if not service_id:
        return "", 0, {}
    try:
        spec = client.one("services", service_id)["Spec"]
        tasks = client.listed("tasks", {"service": [service_id]})
    except DaemonError as exc:
        if exc.status != 404:
            raise
        return "", 0, {}
    slots: dict[str, list[Task]] = {}
    for task in tasks:
        slots.setdefault(slot_of(task), []).append(task)
    return spec["Name"], spec.get("Pyswarm", {}).get("ProgressDeadline") or 0, slots


def _successors(task: Task, of_slot: Sequence[Task]) -> list[Task]:
    """Returns the replacements of ``task``, oldest first: those tasks of the same replica (``of_slot``) that are
    newer, are not on its node, and are not being removed.
    """
    created_at = parse_time(task["CreatedAt"])
    later = (
        other
        for other in of_slot
        if parse_time(other["CreatedAt"]) > created_at
        and other.get("NodeID") != task["NodeID"]
        and not is_being_removed(other)
    )
    return sorted(later, key=lambda other: parse_time(other["CreatedAt"]))


def _has_started(task: Task) -> bool:
    return is_running(task) or is_complete(task)


def _obstacle(successors: Sequence[Task]) -> str:
    """Returns why the newest of a slot's replacement tasks does not run: its own error or what it waits for, or
    else how the last failed replacement ended. The result is empty if no obstacle is known.
    """
    if not successors or _has_started(newest := successors[-1]):
        return ""
    if reason := obstacle_of(newest):
        return reason
    # A slot whose tasks keep failing would be waited for without end.
    ended = [task["Status"] for task in successors if has_ended(task)]
    failed = [status for status in ended if status["State"] != "shutdown" or status is newest["Status"]]
    return str(failed[-1].get("Err") or f"its task is {failed[-1]['State']}") if failed else ""
