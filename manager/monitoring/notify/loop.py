"""Watches the swarm's status, and notifies people of its problems. ``alerts.py`` decides which notifications are
due.

The leader keeps its alerts (the records of announced problems) and its queue of notifications in the store, so
that the next leader continues with them. No message waits for the store, though: a leader that reaches no majority
in time sends from its memory, and stores later. The alert that a manager cannot store changes, as when it has no
leader, is kept only in that manager's memory.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine, Set
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import timestamp
from pyswarm.common.types.notify import HEARTBEAT, Notification, Notifications, NotifyTarget
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.monitoring.notify import alerts
from pyswarm.manager.monitoring.notify.delivery import Deliver, deliver, order_for
from pyswarm.manager.monitoring.notify.image_summary import with_summary
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder, DeliveryOutcome, Result
from pyswarm.manager.monitoring.notify.reboot_effects import reboots_explain_lost_quorum
from pyswarm.manager.monitoring.notify.unstored import Unstored
from pyswarm.manager.monitoring.status.checks import Check
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.monitoring.status.nodes import LEADER_PROBLEM_ID

log = get_logger("notify")

ROUND_S = 5.0
HEARTBEAT_S = 60.0
#: How often the leader looks whether a summary of newer images is due.
_SUMMARY_ROUND_S = 60.0
#: After so many failures in a row, a target shows in the status.
FAILURES_SHOWN = 3
_FIRST_RETRY_S, _LONGEST_RETRY_S = 10.0, 300.0
#: For how long a step waits for a majority of the managers. Two such waits fit into a round.
_MAJORITY_TIMEOUT_S = 2.0
#: The IDs of the problems that a manager announces without a leader.
_OF_LEADER = (LEADER_PROBLEM_ID, Check.LEADER.problem_id)


@dataclass
class _Attempts:
    """Tracks the deliveries of notifications to one URL: the failures in a row, and when the next attempt is
    due.
    """

    due_s: float = -math.inf
    failures: int = 0
    backoff: Backoff = field(default_factory=lambda: Backoff(_FIRST_RETRY_S, _LONGEST_RETRY_S))
    #: The notifications that were delivered or given up, but may still be in the stored queue. They must not be
    #: sent again.
    finished: set[Notification] = field(default_factory=set)
    #: When this manager has to validate the URL. That is never again once it has stored the result.
    check_due_s: float = -math.inf


def stored_in(view: View) -> Notifications:
    """Returns the swarm's stored notification state, such as the URLs to notify (targets), the records of
    announced problems (alerts) and the queue of unsent notifications. The state is empty before the swarm exists.
    """
    return view.cluster.notifications if view.cluster is not None else Notifications()


async def update_notifications(store: Store, changed: Callable[[Notifications], Notifications]) -> None:
    """Replaces the swarm's stored notification state, such as the URLs to notify and the queue of unsent
    notifications, with what ``changed`` returns for it. Errors of the commit, such as NotLeader, are passed on.
    """

    def build(tx: Transaction) -> None:
        if (cluster := tx.view.cluster) is not None:
            tx.update(replace(cluster, notifications=changed(cluster.notifications)))

    await store.update(build, reason="notifications")


class Notifier:
    """Announces the swarm's problems to its notification targets (URLs of mail, chat and other services), and
    regularly calls the heartbeat URL of an outside monitor.

    Every manager calls ``run``. The leader does the work, and another manager only announces that there is no
    leader. Nothing happens while the swarm has no target.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        clock: Clock,
        status: StatusCollector,
        *,
        node_id: str,
        is_reachable: Callable[[str], bool],
        deliver: Deliver = deliver,
    ) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._status = status
        self._node_id = node_id
        self._is_reachable = is_reachable
        self._deliver = deliver
        self._owner = TaskGroupOwner("notify")
        self._running: dict[str, asyncio.Task[None]] = {}
        #: The state of the deliveries to each target, by the target's name and URL.
        self._attempts: dict[tuple[str, str], _Attempts] = {}
        #: This leader's timers, and the Raft term in which they were started.
        self._timers: alerts.Timers | None = None
        self._term = 0
        self._unstored = Unstored()
        #: Whether a majority has answered when this manager last asked whether it still leads.
        self._is_confirmed = True
        #: The IDs of the alerts that this leader's last status has listed. None until it has seen a status.
        self._listed_ids: Set[str] | None = None
        self._local, self._local_timers = Notifications(), alerts.Timers(-math.inf)
        self._summary_round_at_s = -math.inf

    async def run(self) -> None:
        """Checks the swarm for problems, calls the heartbeat URL of an outside monitor when due, and sends queued
        notifications, every few seconds until cancelled.
        """
        try:
            while True:
                await self._clock.sleep(ROUND_S)
                # Each step runs in its own task, so that a target or a commit that hangs delays no other step.
                if stored_in(self._store.view).targets:
                    self._start("status", self._watch_status)
                    self._start("quorum", self._watch_quorum)
                    self._start("heartbeat", self._call_heartbeat)
                    self._start("check", self._check_urls)
                    self._start("summary", self._queue_image_summary)
                    self._start_sending()
                else:
                    self._timers, self._unstored = None, Unstored()
        finally:
            await self._owner.stop()

    def _start(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Starts a step in a background task, unless the previous step of that name is still running."""

        async def logged() -> None:
            try:
                await work()
            except PyswarmError as exc:
                log.info("a step of notifications is repeated later", step=name, reason=str(exc))

        if name not in self._running or self._running[name].done():
            self._running[name] = self._owner.spawn(logged(), name)

    def _start_sending(self) -> None:
        self._start("send", self._send_all)

    async def _watch_status(self) -> None:
        """On the leader, reads the swarm's status, and queues in the store the notifications that are due about
        new and resolved problems. It also stores which problems were announced, and starts the sending.
        """
        if not stored_in(self._store.view).receivers or not await self._still_leads():
            self._timers = self._listed_ids = None
            if self._raft.leader is not None and self._raft.leader.node_id != self._node_id:
                self._unstored = Unstored()
            return
        status, now_s = await self._status.without_logs(), self._clock.monotonic()
        view = self._store.view
        known = self._unstored.added_to(stored_in(view))
        if self._timers is None or self._term != self._raft.term:
            self._timers, self._term = alerts.initial_timers(known, status.time, now_s), self._raft.term
        timers = self._timers = alerts.observe(self._timers, known, status, view, now_s)
        self._listed_ids = timers.listed
        self._unstored = Unstored.between(stored_in(view), alerts.decide(timers, known, status, view, now_s))

        def decided(stored: Notifications) -> Notifications:
            changed = alerts.decide(timers, self._unstored.added_to(stored), status, self._store.view, now_s)
            return changed.without_old_losses(status.time)

        if await self._try_to_store(decided):
            self._unstored = Unstored()
        self._start_sending()

    async def _still_leads(self) -> bool:
        """Returns whether this manager leads, as far as it can find out in a short time.

        It asks the other managers, so that a leader which was paused learns of its successor. If they do not
        answer in time, it goes on: at worst a message arrives twice.
        """
        if self._raft.is_leader:
            try:
                async with asyncio.timeout(_MAJORITY_TIMEOUT_S):
                    await self._raft.read_barrier()
                self._is_confirmed = True
            except (Unavailable, TimeoutError):
                self._is_confirmed = False
        return self._raft.is_leader

    async def _try_to_store(self, changed: Callable[[Notifications], Notifications]) -> bool:
        """Changes the stored notification state, and returns whether that has succeeded within a short time."""
        try:
            async with asyncio.timeout(_MAJORITY_TIMEOUT_S):
                await update_notifications(self._store, changed)
        except (PyswarmError, TimeoutError) as exc:
            log.info("the state of notifications is stored later", reason=str(exc) or "no majority has answered")
            return False
        return True

    async def _watch_quorum(self) -> None:
        """Queues a notification in memory when this manager has been unable to store changes for a while, and
        another when that is over.

        A manager whose disk fails, or which leads without getting answers from a majority, says so itself. That
        there is no leader is announced by the manager with the lowest ID among those that reach each other. A loss
        of the quorum that ``node reboot`` explains is not announced.
        """
        managers = (node.id for node in self._store.view.nodes.managers() if self._is_reachable(node.id))
        has_own_fault = bool(self._status.disk_trouble()) or (self._raft.is_leader and not self._is_confirmed)
        cannot_store = has_own_fault or not self._status.has_leader()
        is_spokesman = has_own_fault or min(managers, default="") == self._node_id
        is_announced = any(alert.resolved_at is None for alert in self._local.alerts)
        if not is_announced and not (cannot_store and is_spokesman):
            self._local_timers = alerts.Timers(-math.inf)
            return
        status = await self._status.stale(None, "")
        is_expected = reboots_explain_lost_quorum(self._store.view, self._is_reachable, status.time)
        # The advice to force a new cluster is left out: the other managers may have a quorum, and the swarm would
        # split.
        problems = tuple(
            replace(problem, last_resort="", commands=())
            for problem in status.problems
            if cannot_store and problem.id in _OF_LEADER and (is_announced or not is_expected)
        )
        status, view, now_s = (
            replace(status, problems=problems, omitted=0),
            self._store.view,
            self._clock.monotonic(),
        )
        local = replace(stored_in(view), alerts=self._local.alerts, queue=self._local.queue)
        self._local_timers = alerts.observe(self._local_timers, local, status, view, now_s)
        self._local = alerts.decide(self._local_timers, local, status, view, now_s)
        self._start_sending()

    async def _queue_image_summary(self) -> None:
        """On the leader, queues the summary of newer images if it is due."""
        if not self._raft.is_leader or self._clock.monotonic() < self._summary_round_at_s:
            return
        self._summary_round_at_s, now = self._clock.monotonic() + _SUMMARY_ROUND_S, timestamp(self._clock.now())

        def build(tx: Transaction) -> None:
            if (cluster := tx.view.cluster) is not None and (changed := with_summary(tx.view, now)) is not None:
                tx.update(replace(cluster, notifications=changed))

        if with_summary(self._store.view, now) is not None:
            await self._store.update(build, reason="summary of newer images")

    async def _call_heartbeat(self) -> None:
        for target in stored_in(self._store.view).targets:
            if target.name == HEARTBEAT and self._raft.is_leader and self._is_due(target):
                await self._raft.read_barrier()
                # Rounds end a little after their time, which must not put off the call by another one.
                self._attempts_of(target).due_s = self._clock.monotonic() + HEARTBEAT_S - ROUND_S / 2
                outcome = await self._deliver(order_for(target, (), self._store.view, self._node_id))
                await self._record(target, outcome)

    async def _send_all(self) -> None:
        """Sends the queued notifications to every target (a URL to notify) that is not waiting for a retry,
        beginning with the targets that have failed least.

        The targets take turns, because each delivery starts a child process, which needs memory.
        """
        targets = stored_in(self._store.view).targets
        known = {(target.name, target.url) for target in targets}
        self._attempts = {key: attempts for key, attempts in self._attempts.items() if key in known}
        for target in sorted(targets, key=lambda target: self._attempts_of(target).failures):
            if self._is_due(target):
                await self._send(target)

    async def _check_urls(self) -> None:
        """On the leader, validates the URLs that are new to this manager. An earlier release may have accepted a
        URL that this release refuses.
        """
        for target in stored_in(self._store.view).receivers:
            is_due = self._clock.monotonic() >= self._attempts_of(target).check_due_s
            if is_due and self._raft.is_leader:
                await self._check_url(target)

    async def _check_url(self, target: NotifyTarget) -> None:
        """Validates a target's URL, and stores its flaw for the status. A validation that fails, as on an
        overloaded host, says nothing about a flaw, and is repeated later.
        """
        attempts = self._attempts_of(target)
        outcome = await self._deliver(DeliveryOrder("check", target.url))
        attempts.check_due_s = self._clock.monotonic() + _LONGEST_RETRY_S
        if outcome.result is Result.FAILED:
            return
        if await self._try_to_store(lambda stored: stored.with_flaw(target, outcome.error)):
            attempts.check_due_s = math.inf

    async def _send(self, target: NotifyTarget) -> None:
        """Sends the notifications that are queued for a target (a URL to notify) as one message, and records the
        outcome. A notification that a problem is resolved stays queued while that problem may be back.
        """
        attempts = self._attempts_of(target)
        local, queued = self._local.queued_for(target.name), []
        if self._raft.is_leader:
            waiting = self._unstored.added_to(stored_in(self._store.view)).queued_for(target.name)
            attempts.finished.intersection_update(waiting)
            unsent = [notification for notification in waiting if notification not in attempts.finished]
            queued = alerts.deliverable(unsent, self._listed_ids)
        if not local and not queued:
            if attempts.finished and self._raft.is_leader:
                await self._try_to_store(lambda stored: stored.without_queued(target.name, attempts.finished))
            return
        if queued and not await self._still_leads():
            return
        outcome = await self._deliver(order_for(target, [*local, *queued], self._store.view, self._node_id))
        if outcome.result is Result.FAILED:
            attempts.due_s = self._clock.monotonic() + attempts.backoff.next_s()
        else:
            attempts.backoff.reset()
            attempts.finished.update(queued)
            self._local = self._local.without_queued(target.name, local)
        await self._record(target, outcome)

    async def _record(self, target: NotifyTarget, outcome: DeliveryOutcome) -> None:
        """Records the outcome of a delivery to a target (a URL to notify) by counting the target's failures in a
        row. The leader also removes the finished notifications from the stored queue. It stores the target's error
        after ``FAILURES_SHOWN`` failures, or when a message was given up.
        """
        attempts, now = self._attempts_of(target), timestamp(self._clock.now())
        attempts.failures = attempts.failures + 1 if outcome.result is Result.FAILED else 0
        if outcome.error:
            log.warning("cannot deliver a notification", target=target.name, reason=outcome.error)

        def recorded(stored: Notifications) -> Notifications:
            stored = stored.without_queued(target.name, attempts.finished)
            if outcome.result is Result.GIVEN_UP:
                return stored.with_lost_message(target, outcome.error, now)
            if attempts.failures >= FAILURES_SHOWN:
                return stored.with_result(target, outcome.error, now)
            if outcome.result is Result.DONE and not target.has_lost_message:
                return stored.with_result(target, "", now)
            return stored

        if self._raft.is_leader:
            await self._try_to_store(recorded)

    def _attempts_of(self, target: NotifyTarget) -> _Attempts:
        return self._attempts.setdefault((target.name, target.url), _Attempts())

    def _is_due(self, target: NotifyTarget) -> bool:
        return self._clock.monotonic() >= self._attempts_of(target).due_s
