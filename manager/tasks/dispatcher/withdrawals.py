"""Delays stopping a task until every host has removed it from load balancing and DNS.

Clients find a running task on every host by name, by its service's virtual IP and through published ports. So a
running task with an address on an overlay network is *held* when it is to stop: its agent is shown a task that
keeps running, until these rules release it.

- The leader must have written to etcd that the task is not ready (``synced``), and every host whose heartbeats are
  not overdue must have reported that it has applied this write (``applied``).
- Hosts without a session count too, because agents reopen their sessions after an election and on a busy machine.
- The task then gets ``LINGER_S`` more, for requests that were sent to it a moment before. Some programs exit at
  once when they are told to, without answering these requests.
- The wait for the hosts ends after ``TIMEOUT_S``. It ends after ``RECONNECT_TIMEOUT_S`` for a task on a host that
  has just come back. Such a host sends clients to tasks that were replaced meanwhile, until its daemon has read
  the current state.
- A task is also held while some host reports that its HTTPS proxy has requests in flight to the task. That wait
  ends after the task's ``drain_timeout_s``, or sooner if some proxy has queued new requests for the task's
  replacement.
- A task that its agent reports as out of service leaves load balancing in the same way, although its stored
  desired state is to run. The agent is then told to stop the task. So it ends as a failed task, and the restart
  policy decides about its replacement.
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

#: How long a task waits for all hosts to confirm its withdrawal. A host whose etcd or data plane is broken must
#: not keep tasks from stopping forever, and a host that is only busy answers within this time. Docker's swarm
#: always waits 2 s, and asks no host.
TIMEOUT_S = 5.0
#: The timeout if the task's own host has not reported in its new session yet. A daemon takes long to start on a
#: busy host.
RECONNECT_TIMEOUT_S = 15.0
LINGER_S = 0.2
#: How often deadlines are checked while tasks are held.
TICK_S = 0.05
#: How many writes to etcd are remembered. An agent's stream usually looks at a task within 0.1 s of its change,
#: and fewer writes than this come in that time.
REMEMBERED = 64
#: The most draining tasks that are taken from one host's report.
MAX_DRAINING = 10_000
#: How long a draining task may delay requests that a proxy holds for its replacement. Proxies hold requests for 30
#: s, and the replacement needs the rest of that time.
MAX_AWAITED_S = 20.0
#: The limit in place of ``MAX_AWAITED_S`` for a task with a volume, whose replacement may have to recover its data
#: first.
MAX_AWAITED_WITH_VOLUME_S = 3.0
_NOTHING: Fence = (0, 0)


class _HeldTask(msgspec.Struct):
    """A task that is to stop, but whose agent is not told so until clients are no longer sent to the task.

    ``index`` is the Raft log index of the task's last change when the wait began. ``fence`` identifies the write
    to etcd that hosts must have applied, and is None until that write is made. ``until_s`` ends the wait for the
    hosts. ``free_at_s`` is when the agent may be told, and is set once every host has answered. ``released`` says
    that the wait is over. The task waits for the HTTPS proxies' requests in flight until ``drain_until_s``, but
    only until ``awaited_until_s`` while proxies queue new requests for its replacement.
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


def may_get_traffic(task: Task) -> bool:
    """Returns whether clients may be sent to the task: it is running, and has an address on an overlay network."""
    return task.status.state is TaskState.RUNNING and any(attached.addr for attached in task.networks)


def _stopped_if_out_of_service(task: Task) -> Task:
    """Returns the task with the desired state SHUTDOWN if it is out of service and still wanted, and
    otherwise unchanged.

    The task's agent sees this once no more clients are sent to the task.
    """
    if task.is_wanted and task.status.is_out_of_service:
        return msgspec.structs.replace(task, desired_state=TaskState.SHUTDOWN)
    return task


def _max_awaited_s(task: Task) -> float:
    has_data = task.paths or any(map(holds_data, task.spec.container_spec.mounts))
    return MAX_AWAITED_WITH_VOLUME_S if has_data else MAX_AWAITED_S


class Withdrawals:
    """Delays telling a task's agent to stop the task until all live hosts have taken the task out of load
    balancing and DNS, or a timeout has passed. The stop also waits, for a limited time, for requests that an HTTPS
    proxy has in flight to the task.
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
        #: The IDs of the tasks that each host has reported as draining, and their union over all hosts.
        self._draining: dict[str, frozenset[str]] = {}
        self._draining_anywhere: set[str] = set()
        #: The newest write to etcd that every host had applied at the last check.
        self._applied_everywhere = _NOTHING
        self._synced: deque[tuple[int, Fence]] = deque(maxlen=REMEMBERED)
        self._hosts: Callable[[], Iterable[str]] = tuple
        self._release: Callable[[str, str], None] = lambda _node_id, _task_id: None

    def begin(self, hosts: Callable[[], Iterable[str]], release: Callable[[str, str], None]) -> None:
        """Resets all state at the start of a leadership, and sets the callbacks.

        ``hosts`` returns the IDs of the nodes whose reports are waited for. ``release`` is called with the node's
        ID and the task's ID when a task's agent may be told to stop it.
        """
        self._hosts, self._release = hosts, release
        self._held, self._applied, self._applied_everywhere = {}, {}, _NOTHING
        self._draining, self._draining_anywhere = {}, set()
        self._synced.clear()

    async def run(self) -> None:
        """Checks periodically the tasks whose stop is delayed until they are out of load balancing, and lets those
        stop whose wait is over. Runs until it is cancelled.
        """
        while True:
            await self._holding.wait()
            await self._clock.sleep(TICK_S)
            self.check()
            if all(held.released for held in self._held.values()):
                self._holding.clear()

    def shown(self, task: Task) -> Task:
        """Returns the task as its node's agent is to see it now.

        A task that is to stop keeps the desired state RUNNING (COMPLETE for a job's task) while hosts may still
        send clients to it. The first call for such a task starts that wait. After the wait, an unhealthy task gets
        the desired state SHUTDOWN.
        """
        told = _stopped_if_out_of_service(task)
        if told.is_wanted or not may_get_traffic(task):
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
        held.released = held.released or self._is_wait_over(task.id, held)
        if held.released:
            return told
        wanted = TaskState.RUNNING if task.job_iteration is None else TaskState.COMPLETE
        return msgspec.structs.replace(task, desired_state=wanted)

    def synced(self, index: int, fence: Fence) -> None:
        """Records that the leader has written the swarm's state as of the Raft log index ``index`` to etcd, from
        which hosts learn which tasks get traffic. ``fence`` is the ID by which hosts will confirm that write.

        Then lets the tasks stop whose wait for the hosts is over.
        """
        self._synced.append((index, fence))
        for held in self._held.values():
            self._note_fence(held)
        self.check()

    def _note_fence(self, held: _HeldTask) -> None:
        """Stores in ``held.fence`` the ID of the first write to etcd that takes this stopping task out of load
        balancing, if that write has been made and no ID is stored yet.
        """
        if held.fence is None:
            held.fence = next((fence for index, fence in self._synced if held.index <= index), None)

    def opened(self, node_id: str) -> None:
        """Forgets which writes to etcd a host has applied. Call it when the host opens a new session."""
        self._applied.pop(node_id, None)
        self._applied_everywhere = _NOTHING

    def applied(self, node_id: str, fence: Fence, draining: Iterable[str] = ()) -> None:
        """Records that a host has applied the leader's writes to etcd up to the write with the ID ``fence``, and
        lets the tasks stop that waited only for that.

        ``draining`` are the IDs of the tasks to which the host's HTTPS proxy still has requests in flight. An ID
        with the suffix ``AWAITED_MARK`` or ``URGENT_MARK`` says that the proxy queues new requests for that task's
        replacement.
        """
        self._draining[node_id] = frozenset(itertools.islice(draining, MAX_DRAINING))
        self._draining_anywhere |= self._draining[node_id]
        self._applied[node_id] = max(fence, self._applied.get(node_id, _NOTHING))
        # Until the slowest host has answered, no report frees a task. Looking at all tasks for each host's report
        # would take the leader seconds when a large service ends.
        if self._oldest_applied() > self._applied_everywhere:
            self.check()

    def check(self) -> None:
        """Checks the tasks whose stop is delayed until they are out of load balancing, and has the agent of each
        task whose wait is over told to stop it.
        """
        self._applied_everywhere = self._oldest_applied()
        self._draining_anywhere = {task_id for host in self._hosts() for task_id in self._draining.get(host, ())}
        for task_id, held in list(self._held.items()):
            if not held.released and self._is_wait_over(task_id, held):
                held.released = True
                self._release(held.node_id, task_id)

    def forget(self, task_id: str) -> None:
        """Stops delaying the stop of a task, because the task was deleted or has ended."""
        self._held.pop(task_id, None)

    def _oldest_applied(self) -> Fence:
        return min((self._applied.get(host, _NOTHING) for host in self._hosts()), default=_NOTHING)

    def _is_draining(self, task_id: str, held: _HeldTask, now_s: float) -> bool:
        """Returns whether the task's stop must still wait for requests that some host's HTTPS proxy has in flight
        to it.

        The wait ends at ``held.drain_until_s``. It ends sooner while a proxy queues new requests for the task's
        replacement, and at once if such a queue is getting full.
        """
        reported = self._draining_anywhere
        if task_id + URGENT_MARK in reported:
            return False
        is_awaited = task_id + AWAITED_MARK in reported
        held.awaited_until_s = min(held.awaited_until_s, now_s + held.max_awaited_s) if is_awaited else math.inf
        return task_id in reported and now_s < min(held.drain_until_s, held.awaited_until_s)

    def _is_wait_over(self, task_id: str, held: _HeldTask) -> bool:
        """Returns whether a task's agent may be told to stop it now.

        That is so shortly after all hosts have taken the task out of load balancing, or once the wait for them has
        timed out, provided that the task need not wait for requests in flight from an HTTPS proxy.
        """
        now_s = self._clock.monotonic()
        if self._is_draining(task_id, held, now_s):
            return False
        if held.free_at_s is None and held.fence is not None and held.fence <= self._applied_everywhere:
            held.free_at_s = now_s + self._linger_s
        return now_s >= min(held.until_s, held.free_at_s if held.free_at_s is not None else held.until_s)
