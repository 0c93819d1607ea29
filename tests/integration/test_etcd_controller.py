"""The leader and the daemons manage real etcd members: they found etcd, add members, and replace lost ones."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from aetcd.rpc import rpc_pb2
from support.deadline import pace
from support.env import require_binary
from support.etcd_lab import EtcdHost, EtcdPki, eventually

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.overlay.etcd.controller import EtcdController, EtcdHosts, EtcdPlan, assignment_for
from pyswarm.overlay.etcd.errors import EtcdError
from pyswarm.overlay.etcd.model import NodeEntry, OverlayState
from pyswarm.overlay.etcd.plan import EtcdAssignment, EtcdStep, EtcdTimeouts, Settled
from pyswarm.overlay.etcd.runner import NOT_INSTALLED, EtcdRunner
from pyswarm.overlay.etcd.watcher import EtcdWatcher
from pyswarm.overlay.etcd.writer import EtcdWriter

pytestmark = [pytest.mark.integration_etcd, pytest.mark.slow]


def state_of(name: str) -> OverlayState:
    """A state that differs from others by its name."""
    return OverlayState(nodes={name: NodeEntry(name, name, "10.0.0.1")})


class HurriedClock(SystemClock):
    """Does not wait between attempts."""

    async def sleep(self, delay_s: float) -> None:
        """Lets other coroutines run."""
        await asyncio.sleep(0)


def runner_of(host: EtcdHost) -> EtcdRunner:
    """A daemon's runner."""
    return EtcdRunner(
        certs_dir=host.folder / "certs",
        data_dir=host.folder / "etcd",
        addr=host.ip,
        pid_file=host.folder / "etcd.pid",
        node_id=host.node_id,
        cluster_id=host.pki.cluster_id,
    )


def pid_of(host: EtcdHost) -> int | None:
    """Returns the process id of a host's etcd while it runs."""
    file = host.folder / "etcd.pid"
    return int(file.read_text()) if file.exists() else None


class Cluster:
    """The manager's store, reduced to a plan that every daemon receives at once."""

    def __init__(self, pki: EtcdPki, folder: Path) -> None:
        self.hosts = [EtcdHost(pki, folder, f"127.0.1.{i}") for i in range(1, 3)]
        #: A manager without an etcd of its own.
        self.reader = EtcdHost(pki, folder, "127.0.1.4")
        self.runners = {h.node_id: runner_of(h) for h in self.hosts}
        self.managers = {h.node_id: h.ip for h in self.hosts}
        self.plan = EtcdPlan()
        self.seen: list[EtcdPlan] = []
        self.controller = self.new_controller(self.hosts[0].identity, broken_after_s=5)

    def new_controller(self, identity: TLSIdentity, broken_after_s: float) -> EtcdController:
        """Makes a new keeper, as a new leader does. On a busy machine etcd may need longer to answer."""
        limits = EtcdTimeouts(
            broken_after_s=broken_after_s * pace(), join_timeout_s=10 * pace(), down_timeout_s=3 * pace()
        )
        return EtcdController(identity, self.persist, limits=limits)

    async def persist(self, plan: EtcdPlan) -> None:
        """Stores the plan and tells the daemons."""
        self.plan = plan
        self.seen.append(plan)
        for node_id, runner in self.runners.items():
            runner.apply(assignment_for(plan, node_id))

    async def tick(self) -> EtcdStep:
        """One tick of the leader."""
        alive = frozenset(self.runners) & self.managers.keys()
        ports = {h.node_id: (h.client_port, h.peer_port) for h in self.hosts}
        roles = dict.fromkeys((*self.managers, self.reader.node_id), "manager")
        leader = next(n for n in self.managers if n in alive)
        return await self.controller.tick(self.plan, EtcdHosts(leader, self.managers, alive, {}, ports), roles)

    async def settle(self, members: int, what: str) -> None:
        """Ticks until nothing is left to do."""

        async def settled() -> bool:
            return isinstance(await self.tick(), Settled) and len(self.plan.members) == members

        await eventually(settled, what, timeout_s=30)

    async def close(self) -> None:
        """Ends every process."""
        await self.controller.close()
        for runner in self.runners.values():
            await runner.stop()


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    """Two managers and a third that reads; etcd is not founded yet."""
    require_binary("etcd", "setpriv")
    cluster = Cluster(EtcdPki(), tmp_path)
    yield cluster
    await cluster.close()


async def test_etcd_follows_the_managers_as_they_join_leave_and_are_lost(cluster: Cluster) -> None:
    await cluster.settle(2, "two members")
    assert [p.sealed for p in cluster.seen][:2] == [True, False]
    assert {p.generation for p in cluster.seen} == {1}
    states: list[OverlayState] = []
    watcher = EtcdWatcher(
        cluster.reader.client(), lambda state: states.append(msgspec.structs.replace(state, synced=None))
    )
    watcher.start()
    watcher.set_endpoints(cluster.plan.client_endpoints)
    try:
        await EtcdWriter(cluster.controller.client).sync(state_of("first"), (1, 1))

        async def has(name: str) -> bool:
            return bool(states) and states[-1] == state_of(name)

        await eventually(lambda: has("first"), "the third reads")

        # A manager is demoted: its member, its data and its etcd user are removed.
        demoted = cluster.hosts[1]
        del cluster.managers[demoted.node_id]
        await cluster.settle(1, "the demoted manager's member is removed")

        async def wiped() -> bool:
            return pid_of(demoted) is None and not list((demoted.folder / "etcd").glob("*-*"))

        await eventually(wiped, "its data is deleted")
        cluster.managers[demoted.node_id] = demoted.ip
        await cluster.settle(2, "it joins again")

        # The leader's host is lost for good. There is no quorum, so the remaining manager bootstraps etcd.
        await cluster.runners.pop(cluster.hosts[0].node_id).stop()
        await cluster.controller.close()
        cluster.controller = cluster.new_controller(demoted.identity, broken_after_s=4)
        del cluster.managers[cluster.hosts[0].node_id]
        await cluster.settle(1, "a new generation")
        assert cluster.plan.generation >= 2
        watcher.set_endpoints(cluster.plan.client_endpoints)
        assert states == [state_of("first")]
        await EtcdWriter(cluster.controller.client).sync(state_of("second"), (2, 1))
        await eventually(lambda: has("second"), "the third reads what was filled in again")
        assert states == [state_of("first"), state_of("second")]
    finally:
        await watcher.stop()


async def test_an_etcd_process_that_dies_is_restarted(cluster: Cluster) -> None:
    del cluster.managers[cluster.hosts[1].node_id]
    await cluster.settle(1, "one member")
    host = cluster.hosts[0]
    first = pid_of(host)
    assert first is not None
    await cluster.controller.client.txn([], [(b"/pyswarm/v1/nodes/x", b"{}")], [])
    os.kill(first, signal.SIGKILL)

    async def restarted() -> bool:
        return (
            pid_of(host) not in (None, first)
            and await cluster.controller.client.get(b"/pyswarm/v1/nodes/x") is not None
        )

    await eventually(restarted, "etcd runs again with its data")
    await cluster.settle(1, "nothing to do")
    assert cluster.plan.generation == 1

    # The alarm of missing space must not cost the data.
    alarm = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.ACTIVATE, memberID=0, alarm=rpc_pb2.NOSPACE)
    await cluster.controller.client.call(lambda link, t: link.maintenance.Alarm(alarm, timeout=t))
    with pytest.raises(EtcdError):
        await cluster.controller.client.txn([], [(b"/pyswarm/v1/nodes/y", b"{}")], [])
    await cluster.settle(1, "the alarm is cleared")
    await cluster.controller.client.txn([], [(b"/pyswarm/v1/nodes/y", b"{}")], [])
    assert cluster.plan.generation == 1
    await cluster.runners[host.node_id].stop()
    assert not (host.folder / "etcd.pid").exists()
    with pytest.raises(EtcdError):
        await cluster.controller.client.get(b"/pyswarm/v1/nodes/x")


async def test_a_missing_etcd_program_is_reported(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    host = cluster.hosts[0]
    monkeypatch.setenv("PATH", str(host.folder))
    runner = EtcdRunner(
        certs_dir=host.folder / "certs",
        data_dir=host.folder / "etcd",
        addr=host.ip,
        pid_file=host.folder / "etcd.pid",
        node_id=host.node_id,
        cluster_id=host.pki.cluster_id,
        clock=HurriedClock(),
    )
    assert not runner.trouble
    runner.apply(EtcdAssignment(1, 1, "t", "", "new"))

    async def told() -> bool:
        return bool(runner.trouble)

    await eventually(told, "the trouble is told")
    assert runner.trouble == NOT_INSTALLED == "etcd is not installed: apt-get install etcd-server"
    runner.apply(None)

    async def over() -> bool:
        return not runner.trouble

    await eventually(over, "there is no trouble where none is to run")
    await runner.stop()
