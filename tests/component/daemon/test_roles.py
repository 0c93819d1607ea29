"""A node is promoted, demoted, unlocked or made the only manager, and steps fail on the way."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.agents import until
from support.managers import eventually
from support.pki import Pki
from support.virtual_clock import VirtualClock

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.daemon.controlserver import serve_node_control
from pyswarm.daemon.failures import HostFailures
from pyswarm.daemon.hostsettings import Defaults, HostSettings
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.former_nodes import proofs_for
from pyswarm.daemon.membership.init_join_leave import NodeService
from pyswarm.daemon.membership.role_follower import ROLE_RETRY_S, RoleFollower
from pyswarm.daemon.membership.running import RunningMembership
from pyswarm.daemon.state import Folders, Membership, load_membership, save_membership
from pyswarm.gateway.node_client import NodeClient

WORKER = Membership(node_id="n1", cluster_id="c1", role="worker", advertise_addr="192.0.2.1")
MANAGER = replace(WORKER, role="manager")
PROMOTION = ["check", "renew manager", "remove data", "adopt manager", "halt", "run as manager"]
DEMOTION = ["renew worker", "adopt worker", "halt", "remove data", "run as worker"]


class ScriptedNode:
    """Stands for ``RunningMembership``. Records each step; ``failures`` are raised once each."""

    def __init__(self, membership: Membership | None) -> None:
        self.membership = membership
        self.runs, self.is_locked, self.is_removed = True, False, False
        self.steps: list[str] = []
        self.failures: dict[str, list[Exception | None]] = {}
        self.refused_renewals = 0
        self.reported: list[str] = []

    @property
    def present(self) -> Membership | None:
        return self.membership

    def _step(self, text: str) -> None:
        self.steps.append(text)
        waiting = self.failures.get(text)
        if waiting and (failure := waiting.pop(0)) is not None:
            raise failure

    async def check(self) -> None:
        self._step("check")

    def adopt(self, membership: Membership) -> None:
        self._step(f"adopt {membership.role}")
        self.membership = membership

    def resume(self, membership: Membership) -> None:
        self.membership = membership

    async def run(self) -> None:
        assert self.membership is not None
        self._step(f"run as {self.membership.role}")
        self.runs = True

    async def halt(self) -> None:
        self._step("halt")
        self.runs = False

    async def renew(self, role: str) -> bool:
        self._step(f"renew {role}")
        if self.refused_renewals:
            self.refused_renewals -= 1
            return False
        return True

    async def session_ready(self) -> None:
        self._step("wait for a session")

    async def leave(self) -> str:
        self._step("leave")
        return ""

    def forget(self) -> None:
        self._step("forget")
        self.membership = None

    async def give_back_host(self) -> None:
        self._step("give back host")

    def remove_manager_data(self) -> None:
        self._step("remove data")

    def set_role_error(self, reason: str) -> None:
        if reason != (self.reported[-1] if self.reported else ""):
            self.reported.append(reason)


@asynccontextmanager
async def following(node: ScriptedNode, clock: VirtualClock) -> AsyncIterator[RoleFollower]:
    follower = RoleFollower(node, asyncio.Lock(), clock, check_manager=node.check)
    try:
        yield follower
    finally:
        await follower.stop()


@pytest.mark.parametrize(
    ("before", "role", "steps"), [(WORKER, "manager", PROMOTION), (MANAGER, "worker", DEMOTION)]
)
async def test_a_node_changes_its_role_in_the_right_order(before: Membership, role: str, steps: list[str]) -> None:
    node, clock = ScriptedNode(before), VirtualClock()
    async with following(node, clock) as follower:
        follower.set_role(before.role)
        await clock.advance(5)
        assert node.steps == []
        follower.set_role(role)
        follower.set_role(role)
        await clock.advance(5)
        assert node.steps == steps
        assert node.membership == replace(before, role=role)


@pytest.mark.parametrize(("before", "role"), [(WORKER, "manager"), (MANAGER, "worker")])
async def test_a_node_keeps_running_in_its_old_role_until_the_new_one_can_be_saved(
    before: Membership, role: str
) -> None:
    node, clock = ScriptedNode(before), VirtualClock()
    full = OSError(28, "No space left on device", "node.msgpack")
    node.failures[f"adopt {role}"] = [full, full]
    async with following(node, clock) as follower:
        follower.set_role(role)
        await clock.advance(1.5 * ROLE_RETRY_S)
        assert (node.runs, node.membership) == (True, before)
        assert "halt" not in node.steps
        await clock.advance(ROLE_RETRY_S)
        assert (node.runs, node.membership) == (True, replace(before, role=role))


@pytest.mark.parametrize(
    "failure", [FailedPrecondition("cannot read this node's certificate"), OSError(13, "Permission denied")]
)
async def test_a_failed_start_in_the_new_role_is_repeated_until_it_succeeds(failure: Exception) -> None:
    node, clock = ScriptedNode(WORKER), VirtualClock()
    node.failures["run as manager"] = [failure, failure]
    async with following(node, clock) as follower:
        follower.set_role("manager")
        await clock.advance(1.5 * ROLE_RETRY_S)
        assert not node.runs
        await clock.advance(ROLE_RETRY_S)
        assert node.runs
        # The steps that worked are not taken a second time.
        assert node.steps == [*PROMOTION, "run as manager", "run as manager"]


async def test_a_worker_becomes_a_manager_only_with_a_certificate_and_all_requirements() -> None:
    node, clock = ScriptedNode(WORKER), VirtualClock()
    node.failures["check"] = [FailedPrecondition("etcd is not installed")]
    node.refused_renewals = 1
    async with following(node, clock) as follower:
        follower.set_role("manager")
        await clock.advance(1.5 * ROLE_RETRY_S)
        assert (node.steps, node.membership) == (["check", "check", "renew manager"], WORKER)
        await clock.advance(ROLE_RETRY_S)
        assert node.membership == MANAGER


async def test_a_promotion_that_is_withdrawn_in_time_changes_nothing() -> None:
    node, clock = ScriptedNode(WORKER), VirtualClock()
    node.refused_renewals = 100
    async with following(node, clock) as follower:
        follower.set_role("manager")
        await clock.advance(ROLE_RETRY_S / 2)
        follower.set_role("worker")
        await clock.advance(5 * ROLE_RETRY_S)
        assert node.steps == ["check", "renew manager"]
        # The promotion is followed when it comes again.
        node.refused_renewals = 0
        follower.set_role("manager")
        await clock.advance(ROLE_RETRY_S)
        assert node.membership == MANAGER


async def test_an_obstacle_to_a_new_role_is_reported_once_and_checked_less_and_less_often() -> None:
    node, clock = ScriptedNode(WORKER), VirtualClock()
    node.failures["check"] = [FailedPrecondition("port 2379 is in use")] * 12
    async with following(node, clock) as follower:
        follower.set_role("manager")
        await clock.advance(60 * ROLE_RETRY_S)
        assert 6 <= len(node.steps) <= 9
        assert node.reported == ["cannot become a manager yet: port 2379 is in use"]
        before = len(node.steps)
        await clock.advance(100 * ROLE_RETRY_S)
        assert 3 <= len(node.steps) - before <= 4
        # Once the promotion is withdrawn there is no obstacle left, which is soon reported.
        follower.set_role("worker")
        await clock.advance(1.5 * ROLE_RETRY_S)
        assert node.reported[-1] == ""
        node.failures.clear()
        follower.set_role("manager")
        await clock.advance(ROLE_RETRY_S)
        assert (node.membership, node.reported[-1]) == (MANAGER, "")


async def test_a_missing_certificate_for_a_new_role_is_reported_only_after_a_while() -> None:
    node, clock = ScriptedNode(WORKER), VirtualClock()
    node.refused_renewals = 3
    async with following(node, clock) as follower:
        follower.set_role("manager")
        await clock.advance(10 * ROLE_RETRY_S)
        assert (node.membership, node.reported) == (MANAGER, [])
        node.refused_renewals = 4
        follower.set_role("worker")
        await clock.advance(20 * ROLE_RETRY_S)
        (reason, cleared) = node.reported
        assert reason.startswith("cannot become a worker yet: no manager has given it a certificate of that role")
        assert (node.membership, cleared) == (WORKER, "")


async def test_a_role_change_goes_on_after_an_unexpected_error(failures: FailureRecord) -> None:
    node, clock = ScriptedNode(WORKER), VirtualClock()
    node.failures["run as manager"] = [ZeroDivisionError()]
    async with following(node, clock) as follower:
        follower.set_role("manager")
        await clock.advance(ROLE_RETRY_S)
        assert [failing.part for failing in failures.failing()] == ["role.follow"]
        await eventually(lambda: node.runs, "the node runs as a manager")


@asynccontextmanager
async def serving(
    node: ScriptedNode, clock: VirtualClock, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[NodeService]:
    """The daemon's service, which starts and stops a scripted node."""

    async def restart(current: ScriptedNode, *_others: object) -> str:
        await current.halt()
        await current.run()
        return "n1"

    monkeypatch.setattr("pyswarm.daemon.membership.init_join_leave.RunningMembership", lambda **_parts: node)
    monkeypatch.setattr("pyswarm.daemon.membership.rescue.force_new_cluster", restart)
    monkeypatch.setattr("pyswarm.daemon.membership.new_host.give_back_host", node.give_back_host)
    monkeypatch.setattr(ManagerLock, "unlock", lambda _lock, _key: None)
    service = NodeService(
        folders=Folders(str(folder / "data"), str(folder / "run")),
        engine_url="unix:///nobody-listens",
        settings=HostSettings(),
        defaults=Defaults(),
        clock=clock,
        collectors=CollectorRegistry(),
        failures=HostFailures(folder / "run", clock),
    )
    try:
        yield service
    finally:
        await service.stop()


@pytest.mark.parametrize("locked", [True, False])
async def test_a_manager_that_is_unlocked_or_rescued_but_cannot_be_started_is_started_later(
    locked: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, clock = ScriptedNode(MANAGER), VirtualClock()
    node.is_locked = locked
    full = FailedPrecondition("cannot open the task database: database or disk is full")
    node.failures["run as manager"] = [full, full]
    async with serving(node, clock, tmp_path, monkeypatch) as service:
        with pytest.raises(FailedPrecondition, match="disk is full"):
            await (service.unlock("key") if locked else service.init(InitOptions(force_new_cluster=True)))
        await clock.advance(ROLE_RETRY_S / 2)
        assert (node.runs, node.reported) == (False, [f"cannot become a manager yet: {full}"])
        await clock.advance(ROLE_RETRY_S)
        assert (node.runs, node.reported[-1]) == (True, "")
        assert node.steps == ["halt", *["run as manager"] * 3]


@pytest.mark.parametrize("step", ["run as worker", "wait for a session"])
async def test_a_node_that_has_joined_but_cannot_go_on_ends_its_tasks_and_is_in_no_swarm(
    step: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ScriptedNode(None)
    node.failures[step] = [OSError(24, "Too many open files")]
    async with serving(node, VirtualClock(), tmp_path, monkeypatch) as service:
        with pytest.raises(OSError, match="Too many open files"):
            await service._start_membership(WORKER, Pki().identity("worker"), bootstrap=False)
        assert node.steps[node.steps.index(step) + 1 :] == ["leave", "halt", "forget", "give back host"]


@pytest.mark.parametrize(
    ("membership", "left", "steps"),
    [
        (WORKER, "manager", ["remove data", "run as worker"]),
        (WORKER, "etcd", ["remove data", "run as worker"]),
        (WORKER, "agent", ["run as worker"]),
        (MANAGER, "manager", ["run as manager"]),
    ],
)
async def test_the_next_start_removes_what_a_crash_during_a_demotion_left(
    membership: Membership, left: str, steps: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, folders = ScriptedNode(None), Folders(str(tmp_path / "data"), str(tmp_path / "run"))
    (folders.data / left).mkdir(parents=True)
    save_membership(folders, membership)
    async with serving(node, VirtualClock(), tmp_path, monkeypatch) as service:
        await service.start()
        assert node.steps == steps


async def test_a_manager_that_was_removed_leaves_without_force(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ScriptedNode(MANAGER)
    node.is_removed = True
    folders = Folders(str(tmp_path / "data"), str(tmp_path / "run"))
    async with serving(node, VirtualClock(), tmp_path, monkeypatch) as service:
        folders.create()
        Pki("c1").identity("manager", "n1").save(folders.certs)
        assert await service.leave(force=False) == ()
        assert [proof.node_id for proof in proofs_for(folders, "c1")] == ["n1"]
        assert node.steps == ["leave", "halt", "forget", "give back host"]
        assert node.membership is None


async def test_a_membership_that_cannot_be_saved_does_not_take_effect(tmp_path: Path) -> None:
    folders = Folders(str(tmp_path / "data"), str(tmp_path / "run"))
    folders.create()
    engine = DockerEngine("unix:///nobody-listens")
    current = RunningMembership(
        folders=folders,
        engine=engine,
        settings=HostSettings(),
        lock=ManagerLock(folders),
        clock=VirtualClock(),
        collectors=CollectorRegistry(),
        on_role=lambda _role: None,
        failures=Mock(),
    )
    current.adopt(WORKER)
    current.set_role_error("cannot become a manager yet")
    assert current.role_error == "cannot become a manager yet"
    in_the_way = folders.membership.with_name(folders.membership.name + ".new")
    in_the_way.mkdir()
    with pytest.raises(OSError, match="Is a directory"):
        current.adopt(MANAGER)
    assert current.membership == load_membership(folders) == WORKER
    in_the_way.rmdir()
    current.adopt(MANAGER)
    assert current.membership == load_membership(folders) == MANAGER
    # Without a certificate nothing can be started.
    with pytest.raises(PyswarmError, match="cannot read this node's certificate"):
        await current.run()
    assert not current.runs
    current._removed("node n1 was removed from the swarm")
    assert (current.is_removed, current.error[:37]) == (True, "node n1 was removed from the swarm; r")
    current.forget()
    assert (current.is_removed, current.error) == (False, "")
    await engine.close()


async def test_a_node_that_does_not_run_cannot_tell_the_volumes_of_tasks_unless_it_is_in_no_swarm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ScriptedNode(WORKER)
    node.runs = False
    async with serving(node, VirtualClock(), tmp_path, monkeypatch) as service:
        with pytest.raises(Unavailable, match="cannot tell which volumes"):
            await service.removals.task_volumes()
        with pytest.raises(Unavailable):
            await service.removals.remove_volume("data", force=False)
        node.membership = None
        assert not await service.removals.remove_volume("data", force=False)
        assert await service.removals.task_volumes() == frozenset()


async def test_the_gateway_is_told_that_the_volumes_of_tasks_are_unavailable_while_the_engine_is_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, changes = ScriptedNode(WORKER), TaskGroupOwner("changes")
    engine = DockerEngine(f"unix://{tmp_path}/stopped.sock")
    agent = SimpleNamespace(volume_removal=SimpleNamespace(needed_names=engine.volumes))
    monkeypatch.setattr(node, "agent", agent, raising=False)
    async with serving(node, VirtualClock(), tmp_path, monkeypatch) as service:
        server = await serve_node_control(service, service.removals, tmp_path / "node.sock", changes)
        gateway = NodeClient(str(tmp_path / "node.sock"))
        try:
            with pytest.raises(Unavailable, match="is the engine running"):
                await gateway.task_volumes()
        finally:
            await gateway.close()
            await changes.stop()
            await server.stop(grace=None)
            await engine.close()


async def test_a_disk_that_hangs_does_not_hold_up_a_new_list_of_managers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folders = Folders(str(tmp_path / "data"), str(tmp_path / "run"))
    folders.create()
    current = RunningMembership(
        folders=folders,
        engine=Mock(),
        settings=HostSettings(),
        lock=ManagerLock(folders),
        clock=VirtualClock(),
        collectors=CollectorRegistry(),
        on_role=lambda _role: None,
        failures=Mock(),
    )
    current.adopt(WORKER)
    thawed = threading.Event()
    monkeypatch.setattr(os, "fsync", lambda _fd: thawed.wait(10))
    current._managers_changed(["192.0.2.9:2377"])
    assert load_membership(folders) == WORKER != current.membership
    thawed.set()
    await until(lambda: load_membership(folders) == current.membership, "the list is saved")
