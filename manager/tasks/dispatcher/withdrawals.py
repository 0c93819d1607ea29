"""Delays stopping a task until every host has removed it from load balancing and DNS.

Clients find a running task on every host by name, by its service's virtual IP and through published ports. So its
agent is told to stop it only after the leader has written to etcd that it is not ready (``synced``), and every
host that is not lost has reported that it has applied this (``applied``), or after ``TIMEOUT_S``. Until then
the agent is shown a task that keeps running. Hosts without a session count too: after an election, and on a busy
machine, agents reopen theirs.

A host that comes back sends clients to tasks that were replaced meanwhile, until its daemon has read the current
state. Its report is waited for until ``RECONNECT_TIMEOUT_S``.

A task is also held while some host reports it as draining, as its proxy has requests in flight to it.
That wait ends after the task's ``drain_timeout_s``, or sooner if some proxy holds requests for its replacement.

An unhealthy task is withdrawn in the same way, though the store wants it to run. Its agent reports that it is
unhealthy, and gets the order to end it. So it ends as a failed task, and the restart policy decides about its
replacement.

Then the task gets ``LINGER_S`` more, for requests that were sent to it a moment before. Some programs end at once
when they are told to, without answering them.
"""

import asyncio
import itertools
import math
from collections import deque
from collections.abc import Callable, Iterable

import msgspec

from pyswarm.common.network.fence import Fence
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Task, TaskState
from pyswarm.common.types.proxy import AWAITED_MARK, URGENT_MARK
from pyswarm.manager.resources.volume_records.mounts import holds_data

#: A host whose etcd or data plane is not in order must not keep tasks from stopping for ever; one that is only
#: busy answers within this time. Docker's swarm always waits 2 s, and asks no host.
TIMEOUT_S = 5.0
#: A daemon that starts on a busy host takes its time.
RECONNECT_TIMEOUT_S = 15.0
LINGER_S = 0.2
#: How often deadlines are checked while tasks are held.
TICK_S = 0.05
#: How many writes to etcd are remembered. An agent's stream looks at a task at most 0.1 s after it was changed; no
#: more writes come in that time.
REMEMBERED = 64
#: How many draining tasks of one host's report count.
MAX_DRAINING = 10_000
#: How long a drain may keep held requests waiting. Proxies hold them for 30 s, and the next task needs the rest.
MAX_AWAITED_S = 20.0
#: The same for a task with a volume, whose replacement may have to recover its data first.
MAX_AWAITED_WITH_VOLUME_S = 3.0
_NOTHING: Fence = (0, 0)


class _HeldTask(msgspec.Struct):
    """A task whose agent does not know yet that it has to stop.

    ``index`` is the store's index when the task was told to stop. ``fence`` is the write to etcd that hosts must
    have applied; None until it is made. ``free_at_s`` is when the agent gets the order, once every host has
    answered; ``released``: it got it. Until ``drain_until_s`` it waits for requests in flight, and while
    proxies hold requests for its replacement, until ``awaited_until_s`` at most.
    """

    node_id: str
    index: int
    until_s: float
    drain_until_s: float
    max_awaited_s: float
    awaited_until_s: float = math.inf
    fence: Fence | None = None
    free_at_s: float | None = None
    released: bool = False


def is_found(task: Task) -> bool:
    """Whether clients may be sent to the task, as far as the store knows."""
    return task.status.state is TaskState.RUNNING and any(attached.addr for attached in task.networks)


def _told(task: Task) -> Task:
    """Returns the task as its agent is to see it once no clients are sent there."""
    if task.is_wanted and task.status.unhealthy:
        return msgspec.structs.replace(task, desired_state=TaskState.SHUTDOWN)
    return task


def _max_awaited_s(task: Task) -> float:
    has_data = task.paths or any(map(holds_data, task.spec.container_spec.mounts))
    return MAX_AWAITED_WITH_VOLUME_S if has_data else MAX_AWAITED_S


class Withdrawals:
    """Holds tasks that are to stop, and releases them to their agents.

    ``hosts`` returns the nodes whose reports are waited for; ``release`` is called with the node and the id of a
    task that is released.
    """

    def __init__(
        self,
        clock: Clock,
        *,
        timeout_s: float = TIMEOUT_S,
        reconnect_timeout_s: float = RECONNECT_TIMEOUT_S,
        linger_s: float = LINGER_S,
    ) -> None:
        self._clock = clock
        self._timeout_s = timeout_s
        self._reconnect_timeout_s = reconnect_timeout_s
        self._linger_s = linger_s
        self._holding = asyncio.Event()
        self._held: dict[str, _HeldTask] = {}
        self._applied: dict[str, Fence] = {}
        #: The tasks that each host has named as draining, and at the last look all that some host has.
        self._draining: dict[str, frozenset[str]] = {}
        self._draining_anywhere: set[str] = set()
        #: What every host had applied at the last look.
        self._everywhere = _NOTHING
        self._synced: deque[tuple[int, Fence]] = deque(maxlen=REMEMBERED)
        self._hosts: Callable[[], Iterable[str]] = tuple
        self._release: Callable[[str, str], None] = lambda _node_id, _task_id: None

    def begin(self, hosts: Callable[[], Iterable[str]], release: Callable[[str, str], None]) -> None:
        """Forgets everything, as a new leadership begins."""
        self._hosts, self._release = hosts, release
        self._held, self._applied, self._everywhere = {}, {}, _NOTHING
        self._draining, self._draining_anywhere = {}, set()
        self._synced.clear()

    async def run(self) -> None:
        """Releases tasks whose time is up, until cancelled."""
        while True:
            await self._holding.wait()
            await self._clock.sleep(TICK_S)
            self.check()
            if all(held.released for held in self._held.values()):
                self._holding.clear()

    def shown(self, task: Task) -> Task:
        """Returns the task as its agent is to see it now."""
        told = _told(task)
        if told.is_wanted or not is_found(task):
            self._held.pop(task.id, None)
            return told
        held = self._held.get(task.id)
        if held is None:
            timeout_s = self._timeout_s if task.node_id in self._applied else self._reconnect_timeout_s
            now_s = self._clock.monotonic()
            held = _HeldTask(
                task.node_id,
                task.version.index,
                now_s + timeout_s,
                now_s + task.drain_timeout_s,
                _max_awaited_s(task),
            )
            self._held[task.id] = held
            self._note_fence(held)
            self._holding.set()
        held.released = held.released or self._is_free(task.id, held)
        if held.released:
            return told
        wanted = TaskState.RUNNING if task.job_iteration is None else TaskState.COMPLETE
        return msgspec.structs.replace(task, desired_state=wanted)

    def synced(self, index: int, fence: Fence) -> None:
        """Notes that etcd has the store's state of ``index``, by the write with this fence."""
        self._synced.append((index, fence))
        for held in self._held.values():
            self._note_fence(held)
        self.check()

    def _note_fence(self, held: _HeldTask) -> None:
        """Sets the fence of the first write that includes the task's end."""
        if held.fence is None:
            held.fence = next((fence for index, fence in self._synced if held.index <= index), None)

    def opened(self, node_id: str) -> None:
        """Forgets what a host had applied, as it opened a new session."""
        self._applied.pop(node_id, None)
        self._everywhere = _NOTHING

    def applied(self, node_id: str, fence: Fence, draining: Iterable[str] = ()) -> None:
        """Notes that a host has applied what was written up to ``fence``, and that its proxy still has requests in
        flight to the tasks in ``draining``."""
        self._draining[node_id] = frozenset(itertools.islice(draining, MAX_DRAINING))
        self._draining_anywhere |= self._draining[node_id]
        self._applied[node_id] = max(fence, self._applied.get(node_id, _NOTHING))
        # Until the slowest host has answered, no report frees a task. Looking at all tasks for each host's report
        # would take the leader seconds when a large service ends.
        if self._oldest_applied() > self._everywhere:
            self.check()

    def check(self) -> None:
        """Releases the tasks that can be released now. Called after news, when a host is lost, and at
        intervals."""
        self._everywhere = self._oldest_applied()
        self._draining_anywhere = {task_id for host in self._hosts() for task_id in self._draining.get(host, ())}
        for task_id, held in list(self._held.items()):
            if not held.released and self._is_free(task_id, held):
                held.released = True
                self._release(held.node_id, task_id)

    def forget(self, task_id: str) -> None:
        """Forgets a task that is gone, or has ended."""
        self._held.pop(task_id, None)

    def _oldest_applied(self) -> Fence:
        return min((self._applied.get(host, _NOTHING) for host in self._hosts()), default=_NOTHING)

    def _is_draining(self, task_id: str, held: _HeldTask, now_s: float) -> bool:
        reported = self._draining_anywhere
        if task_id + URGENT_MARK in reported:
            return False
        is_awaited = task_id + AWAITED_MARK in reported
        held.awaited_until_s = min(held.awaited_until_s, now_s + held.max_awaited_s) if is_awaited else math.inf
        return task_id in reported and now_s < min(held.drain_until_s, held.awaited_until_s)

    def _is_free(self, task_id: str, held: _HeldTask) -> bool:
        now_s = self._clock.monotonic()
        if self._is_draining(task_id, held, now_s):
            return False
        if held.free_at_s is None and held.fence is not None and held.fence <= self._everywhere:
            held.free_at_s = now_s + self._linger_s
        return now_s >= min(held.until_s, held.free_at_s if held.free_at_s is not None else held.until_s)
