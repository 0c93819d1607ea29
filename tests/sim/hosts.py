"""Hosts whose daemons are slow, paused or cut off, under a leader that is slow too, or is replaced.

The dispatcher, the orchestrator and the scheduler are real. A host's kernel answers probes unless it is cut off or
has a firewall, whatever its daemon does.
"""

import asyncio
import math
import random
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

import msgspec
from prometheus_client import CollectorRegistry
from support.fake_agents import FakeAgents
from support.store import LocalProposer
from support.swarm import SoleLeader, service_spec

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.tcp_probe import TcpProbeResult
from pyswarm.common.security.tls import PeerIdentity
from pyswarm.common.types import Cluster, NodeDescription, NodeState, Service
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.tasks.dispatcher.dispatcher import Dispatcher
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals
from pyswarm.manager.tasks.orchestrator import Orchestrator
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from sim.cluster import WallClock
from sim.loop import Process, SimLoop

T = TypeVar("T")

#: After how long a silent host may lose its tasks: one that was cut off, one with a firewall, and any other.
CUT_S, FIREWALLED_S, ANSWERING_S = 3.5, 15.0, 30.0
#: A call that has waited this long shows that the leader is behind.
_WAITED_S = 2.5
_HOSTS, _FAULTS = 6, 10


class Host:
    """A worker."""

    def __init__(self, number: int, *, has_firewall: bool) -> None:
        self.node_id, self.addr = f"node-h{number}", f"192.0.2.{number}"
        self.process = Process(self.node_id)
        self.has_firewall = has_firewall
        #: Until when it is cut off, and when the leader last got to one of its calls.
        self.cut_until_s, self.heard_s = -math.inf, 0.0
        #: Since when one of its calls has waited for the leader.
        self.called_s = math.inf
        self.is_suspect = self.is_down = self.was_down = False


class Hosts:
    """One seed. ``run`` raises AssertionError for a host that loses its tasks too early or too late."""

    def __init__(self, seed: int) -> None:
        self._rng = rng = random.Random(seed)
        self._loop = SimLoop(lambda: 0.001)
        self._clock = WallClock(self._loop)
        self._store = Store(self._clock)
        self._proposer = LocalProposer(self._store)
        self._store.bind(self._propose)
        self._hosts = [Host(number, has_firewall=rng.random() < 0.3) for number in range(1, _HOSTS + 1)]
        self._leader = Process("leader")
        #: How long calls wait in the leader's queue.
        self._backlog_s = 0.0
        self._dispatcher = Dispatcher(
            self._store,
            SoleLeader(),
            clock=self._clock,
            etcd_info=lambda _node_id: ([], b"", ""),
            collectors=CollectorRegistry(),
            withdrawals=Withdrawals(self._clock),
            probe=self._probe,
        )
        self._too_early: list[str] = []
        self.counts: Counter[str] = Counter()

    def run(self) -> None:
        self._loop.run(self._main())
        assert not self._loop.errors, self._loop.errors

    async def _main(self) -> None:
        store, agents = self._store, FakeAgents(self._store, self._clock)
        await store.update(lambda tx: tx.create(Cluster(id="cluster")))
        for host in self._hosts:
            await agents.add_node(host.node_id.removeprefix("node-"))
            self._loop.spawn(host.process, self._agent(host))
        await store.update(
            lambda tx: tx.create(Service(id="web", spec=service_spec("web", 2 * _HOSTS, "busybox")))
        )
        for loop in (agents, *(kind(store, self._clock) for kind in (Allocator, Scheduler, Orchestrator))):
            self._loop.spawn(self._leader, loop.run())
        self._leading = self._loop.spawn(self._leader, self._dispatcher.run())
        await asyncio.sleep(5)
        faults = (self._pause_daemon, self._slow_daemon, self._cut, self._slow_leader, self._lag, self._elect)
        for _ in range(_FAULTS):
            await asyncio.gather(*(fault() for fault in self._rng.sample(faults, self._rng.randint(1, 3))))
            await asyncio.sleep(self._rng.uniform(0, 8))
            assert not self._too_early, self._too_early
        await asyncio.sleep(2 * ANSWERING_S)
        assert all(node.status.state is NodeState.READY for node in store.view.nodes.values())
        assert sum(task.is_serving for task in store.view.tasks.values()) == 2 * _HOSTS
        ended_on = {task.node_id for task in store.view.tasks.values() if not task.is_wanted}
        assert ended_on <= {host.node_id for host in self._hosts if host.was_down}
        await self._lose_for_good(self._rng.choice(self._hosts))

    async def _propose(self, command: bytes) -> bytes:
        """Judges each node that a commit marks as suspect or down."""
        now_s, heard_s = self._loop.time(), [host.heard_s for host in self._hosts]
        result = await self._proposer.propose(command)
        for host, at_s in zip(self._hosts, heard_s, strict=True):
            node = self._store.view.nodes.get(host.node_id)
            is_down = node is not None and node.status.state is NodeState.DOWN
            is_suspect = node is not None and node.status.is_suspect
            if is_suspect and not host.is_suspect and now_s - host.called_s > _WAITED_S:
                self._too_early.append(f"{host.node_id} is suspect at {now_s:.1f} s, and waits for the leader")
            host.is_suspect = is_suspect
            if is_down and not host.is_down:
                # A probe that an outage has failed may end after the next heartbeat.
                was_cut = host.cut_until_s > at_s - 1.5
                limit_s = FIREWALLED_S if host.has_firewall else CUT_S if was_cut else ANSWERING_S
                self.counts[f"down after {limit_s:g} s"] += 1
                if now_s - at_s < limit_s - 0.01:
                    self._too_early.append(f"{host.node_id} is down at {now_s:.1f} s, after {now_s - at_s:.1f} s")
            host.is_down, host.was_down = is_down, host.was_down or is_down
        return result

    async def _lose_for_good(self, host: Host) -> None:
        host.cut_until_s = math.inf
        await asyncio.sleep((FIREWALLED_S if host.has_firewall else CUT_S) + 0.5)
        assert not [task for task in self._store.view.tasks.by_node(host.node_id) if task.is_wanted]
        assert host.is_down

    # -- hosts --------------------------------------------------------------------------------------------

    def _is_cut(self, host: Host) -> bool:
        return self._loop.time() < host.cut_until_s

    async def _probe(self, addr: str, limit_s: float) -> TcpProbeResult:
        (host,) = (each for each in self._hosts if addr.startswith(f"{each.addr}:"))
        answers = not (host.has_firewall or self._is_cut(host))
        await asyncio.sleep(0.001 if answers else limit_s)
        return TcpProbeResult.REFUSED if answers else TcpProbeResult.UNREACHABLE

    async def _agent(self, host: Host) -> None:
        while True:
            with suppress(PyswarmError):
                session_id = await self._call(host, self._open, host)
                while True:
                    await asyncio.sleep(self._rng.uniform(0.85, 0.95))
                    await self._call(host, self._dispatcher.heartbeat, host.node_id, session_id, b"")
            await asyncio.sleep(self._rng.uniform(0.1, 2.0))

    async def _open(self, host: Host) -> str:
        description = msgspec.msgpack.encode(with_format(NodeDescription(hostname=host.node_id), NEWEST_FORMAT))
        request = pb.SessionRequest(description=description, underlay_addr=host.addr)
        messages = self._dispatcher.session(PeerIdentity(host.node_id, "worker", "cluster"), request, host.addr)
        first = await anext(messages)

        async def stay_open() -> None:
            with suppress(PyswarmError):
                async for _ in messages:
                    pass

        self._loop.spawn(self._leader, stay_open())
        return first.session_id

    async def _call(self, host: Host, method: Callable[..., Coroutine[Any, Any, T]], *arguments: object) -> T:
        async def handle() -> T:
            while self._loop.time() < host.called_s + self._backlog_s:  # noqa: ASYNC110 - it changes
                await asyncio.sleep(0.1)
            at_s, host.called_s = self._loop.time(), math.inf
            reply = await method(*arguments)
            host.heard_s = at_s
            return reply

        if self._is_cut(host):
            raise Unavailable("the leader does not answer")
        host.called_s = self._loop.time()
        return await self._loop.spawn(self._leader, handle())

    # -- faults -------------------------------------------------------------------------------------------

    async def _stand_still(self, process: Process, seconds: float) -> None:
        process.paused = True
        await asyncio.sleep(seconds)
        self._loop.resume(process)

    async def _run_rarely(self, process: Process, longest_pause_s: float) -> None:
        until_s = self._loop.time() + self._rng.uniform(5, 40)
        while self._loop.time() < until_s:
            await self._stand_still(process, self._rng.uniform(0, longest_pause_s))
            await asyncio.sleep(0.02)

    async def _pause_daemon(self) -> None:
        await self._stand_still(self._rng.choice(self._hosts).process, self._rng.uniform(2, 40))

    async def _slow_daemon(self) -> None:
        await self._run_rarely(self._rng.choice(self._hosts).process, 6.0)

    async def _slow_leader(self) -> None:
        await self._run_rarely(self._leader, self._rng.choice((0.4, 3.0, 12.0)))

    async def _lag(self) -> None:
        """The leader runs, but gets to calls later and later."""
        for self._backlog_s in (1.0, 2.0, 4.0, 8.0, 0.0):
            await asyncio.sleep(2 * self._backlog_s)

    async def _cut(self) -> None:
        seconds = self._rng.uniform(0.5, 20)
        self._rng.choice(self._hosts).cut_until_s = self._loop.time() + seconds
        await asyncio.sleep(seconds)

    async def _elect(self) -> None:
        self._leading.cancel()
        await asyncio.wait([self._leading])
        await asyncio.sleep(1.0)
        self._leading = self._loop.spawn(self._leader, self._dispatcher.run())
