"""Tests by TCP connections whether the hosts of nodes are up when their heartbeats stop, and stores whether each
node is ready, disconnected or down. ``liveness.py`` has the rules.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import datetime
from functools import partial

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.tcp_probe import TcpProbeResult
from pyswarm.common.types import Node, NodeState, NodeStatus, timestamp
from pyswarm.manager.consensus.state import MAX_CHANGES, Store, Transaction
from pyswarm.manager.nodes.nat import public_addr
from pyswarm.manager.tasks.dispatcher.liveness import ADMISSION_GRACE_S, Liveness, LivenessVerdict, status_due
from pyswarm.manager.tasks.dispatcher.session import AgentSession

log = get_logger("dispatcher")

#: The longest wait between two checks. The next check retries a commit that has failed.
TICK_S = 1.0
#: The shortest time between two timed checks, because each check looks at all nodes.
MIN_TICK_S = 0.05
#: The delay of a check from which this process counts as having been paused, so that the nodes' silence is not
#: their fault.
LATE_TICK_S = 0.5
#: The port on which workers are probed. Usually nothing listens there on a worker, but firewalls often open the
#: managers' port on all hosts.
WORKER_PROBE_PORT = 2377

#: A function that tries to connect to ``ip:port``, with a timeout in seconds.
HostProbe = Callable[[str, float], Awaitable[TcpProbeResult]]


def probed_host(source: str, underlay_addr: str, local_addrs: Collection[str]) -> str:
    """Returns the address at which to test by a TCP connection whether a worker's host is up. The worker's own
    connection comes from ``source``.

    The result is ``source`` if that is the worker's advertised address (``underlay_addr``) or one of its
    ``local_addrs``. Otherwise ``source`` may be a NAT router's address, and the result is empty.
    """
    return source if source == underlay_addr or source in local_addrs else ""


class SilenceWatch:
    """The loop that notices nodes whose heartbeats stop, tests by TCP connections whether their hosts are up, and
    stores whether each node is ready, disconnected or down.

    ``sessions`` maps node IDs to sessions. ``end`` is called with the ID of a node that is lost. ``period_s``
    returns the seconds between two heartbeats. ``settled`` is called in each check. ``lost_primaries`` returns the
    IDs of the nodes with a DRBD-replicated volume whose up-to-date standby copy has lost its connection to them;
    such a node counts as lost as soon as its heartbeats are overdue. ``cut_off_s`` returns for how long this
    leader has not heard a majority of the managers.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        liveness: Liveness,
        sessions: Mapping[str, AgentSession],
        *,
        end: Callable[[str], None],
        period_s: Callable[[], float],
        settled: Callable[[], None],
        probe: HostProbe,
        lost_primaries: Callable[[], Collection[str]],
        cut_off_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self._store = store
        self._clock = clock
        self._liveness = liveness
        self._sessions = sessions
        self._end = end
        self._period_s = period_s
        self._settled = settled
        self._probe = probe
        self._lost_primaries = lost_primaries
        self._cut_off_s = cut_off_s
        self._postponed_at_s = -math.inf
        self._changed = asyncio.Event()

    def begin_leading(self, grace_s: float) -> None:
        """Starts waiting for the heartbeats of all nodes, except those that are already away.

        Each node gets at least ``grace_s`` seconds, unless there is evidence that its host is lost, such as a
        failed test connection.
        """
        now_s = self._clock.monotonic()
        for node in self._store.view.nodes.values():
            if node.status.is_away:
                continue
            is_known = node.status.state is not NodeState.UNKNOWN
            is_direct = public_addr(node.description) in ("", node.underlay_addr)
            host = node.underlay_addr if is_known and is_direct else ""
            self._liveness.expect(node.id, now_s, self._period_s(), grace_s, host)
            if node.status.state is NodeState.DISCONNECTED and not node.status.is_suspect:
                self._liveness.hung_up(node.id, now_s)

    def check(self) -> None:
        """Wakes the loop to check the nodes' states now, instead of at its next timer."""
        self._changed.set()

    async def run(self) -> None:
        """Checks the nodes' heartbeats, tests their hosts by TCP connections, and stores whether each node is
        ready, disconnected or down, until it is cancelled.
        """
        last_s = self._clock.monotonic()
        async with asyncio.TaskGroup() as probes:
            while True:
                next_s = max(self._liveness.next_in(self._clock.monotonic()), MIN_TICK_S)
                tick_s = min(TICK_S, self._period_s(), next_s)
                await wait_at_most(self._changed, self._clock, tick_s)
                self._changed.clear()
                now_s = self._clock.monotonic()
                # The time of the previous check and its commit counts too, as this process may be paused there.
                late_s = now_s - last_s - tick_s
                last_s = now_s
                if late_s > LATE_TICK_S:
                    log.warning("manager was paused; extending heartbeat deadlines", late_s=round(late_s, 3))
                    self._postpone(late_s, now_s)
                elif cut_off_s := self._cut_off_s():
                    # This leader may be the one that is cut off. If it still leads when its network returns, it
                    # would store that all other nodes are down.
                    self._postpone(min(cut_off_s, now_s - self._postponed_at_s), now_s)
                self._give_up_lost(now_s)
                self._begin_probes(probes, now_s)
                try:
                    await self._settle_states(now_s)
                except PyswarmError as exc:
                    log.warning("cannot store node states; retrying", reason=str(exc))

    def _postpone(self, by_s: float, now_s: float) -> None:
        self._liveness.postpone(by_s, now_s, self._period_s())
        self._postponed_at_s = now_s

    def _give_up_lost(self, now_s: float) -> None:
        """Ends the sessions of the nodes that count as lost because their heartbeats have stopped, and starts
        waiting for the heartbeats of nodes that have just joined.

        A node with overdue heartbeats also counts as lost if the up-to-date DRBD standby of one of its volumes has
        lost its connection to it.
        """
        for node in self._store.view.nodes.values():
            if not (node.status.is_away or self._liveness.knows(node.id)):
                # Its host may have been lost between its certificate and its first session.
                self._liveness.expect(node.id, now_s, self._period_s(), ADMISSION_GRACE_S)
        verdicts = self._liveness.verdicts(now_s)
        lost = {node_id for node_id, verdict in verdicts.items() if verdict is LivenessVerdict.LOST}
        overdue_verdicts = (LivenessVerdict.SUSPECT, LivenessVerdict.UNDECIDED)
        overdue = {node_id for node_id, verdict in verdicts.items() if verdict in overdue_verdicts}
        if overdue:
            # A primary that has lost its synchronous standby cannot write until it is heard again, so waiting
            # for it would keep nothing running.
            lost |= overdue.intersection(self._lost_primaries())
        for node_id in lost:
            self._liveness.give_up(node_id)
            self._end(node_id)

    def _begin_probes(self, probes: asyncio.TaskGroup, now_s: float) -> None:
        for node in self._store.view.nodes.values():
            if not self._liveness.knows(node.id):
                continue
            manager = node.manager_status if node.status.state is not NodeState.UNKNOWN else None
            is_manager, host = manager is not None, self._liveness.host(node.id)
            addr = manager.addr if manager is not None else host and f"{host}:{WORKER_PROBE_PORT}"
            if addr and (limit_s := self._liveness.begin_probe(node.id, now_s, is_manager=is_manager)):
                probes.create_task(self._probe_host(node.id, addr, limit_s, is_manager), name="dispatcher.probe")

    async def _probe_host(self, node_id: str, addr: str, limit_s: float, is_manager: bool) -> None:
        result = await self._probe(addr, limit_s)
        answered, refused = result is not TcpProbeResult.UNREACHABLE, result is TcpProbeResult.REFUSED
        now_s = self._clock.monotonic()
        self._liveness.end_probe(node_id, now_s, is_manager=is_manager, answered=answered, refused=refused)
        if self._liveness.verdict(node_id, now_s) is not LivenessVerdict.ALIVE:
            self.check()

    async def _settle_states(self, now_s: float) -> None:
        """Stores a new status (ready, disconnected or down) for each node whose stored status no longer agrees
        with its heartbeats.

        Comparing states, instead of reacting to events, lets the next check repair a commit that failed or raced
        with a registration. Silence is measured up to ``now_s``, because this process may be paused later.
        """
        at = timestamp(self._clock.now())
        due = [node.id for node in self._store.view.nodes.values() if self._due(node, at, now_s) is not None]
        self._settled()
        for start in range(0, len(due), MAX_CHANGES):
            batch = due[start : start + MAX_CHANGES]
            await self._store.update_each(batch, partial(self._settle, now_s), reason="node states")
            for node_id in batch:
                node = self._store.view.nodes.get(node_id)
                if node is not None and node.status.state is NodeState.DOWN:
                    log.warning("node is down", node=node_id, reason=node.status.message)
                elif node is not None and node.status.is_suspect:
                    log.warning("node is disconnected", node=node_id, reason=node.status.message)

    def _settle(self, now_s: float, tx: Transaction, node_id: str) -> bool:
        node = tx.view.nodes.get(node_id)
        status = self._due(node, tx.now, now_s) if node is not None else None
        if node is None or status is None:
            return False
        tx.update(replace(node, status=status))
        return True

    def _due(self, node: Node, at: datetime, now_s: float) -> NodeStatus | None:
        return status_due(node, at, self._liveness.verdict(node.id, now_s), present=node.id in self._sessions)
