"""Puts the simulated swarm together. Its methods block, and time passes only in them."""

import asyncio
import random
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, chdir, closing, contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TypeVar
from unittest import mock

import msgspec
import yaml
from click.testing import CliRunner
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import UnixTransport
from pyswarm.cli.deploy.waiting import watch
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import CliError
from pyswarm.common import ids
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.drbd.support import DrbdSupport, with_drbd_support
from pyswarm.common.errors import NotLeader
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.security.node_proof import sign_proof
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import (
    Cluster,
    ManagerStatus,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    User,
    timestamp,
)
from pyswarm.common.types.node import Resources, VolumeSpace
from pyswarm.manager.cluster.membership import rescue
from pyswarm.manager.consensus.leading.redating import RedatingLoop
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.requester import acting_for
from pyswarm.manager.control.backup_stores import BackupStoreControl
from pyswarm.manager.control.context import ControlContext
from pyswarm.manager.control.handler_table import HANDLERS, HandlerContext
from pyswarm.manager.control.servicer import ControlServicer
from pyswarm.manager.control.stack_check import StackCheck
from pyswarm.manager.conversion import Conversion
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.monitoring.timeline.recorder import TimelineRecorder
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.nodes.enginelinks import EngineLinks, EngineSockets
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.resources.volume_records.path_loop import PathKeeper
from pyswarm.manager.resources.volume_records.presence import PresenceWatcher
from pyswarm.manager.resources.volume_records.rejoin import RejoinWatcher
from pyswarm.manager.tasks.deployments.loop import DeploymentLoop
from pyswarm.manager.tasks.orchestrator import Orchestrator, TaskReaper, VersionFollower
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from pyswarm.manager.volume_data.backups.keeping.catalog import BackupCatalog
from pyswarm.manager.volume_data.backups.keeping.read_only import ReadOnlyCatalog
from pyswarm.manager.volume_data.backups.scheduling.copy_loop import CopyLoop
from pyswarm.manager.volume_data.backups.scheduling.loop import BackupLoop
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.manager.volume_data.backups.verifying.verify_loop import VerificationLoop
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.databases import DatabaseKeeper
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.move_out import MoveOutLoop
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.loop import OperationLoop
from pyswarm.manager.volume_data.standby.loop import StandbyLoop
from pyswarm.manager.volume_data.synchronous.loop import SynchronousLoop
from support.gateway_fakes import running_gateway
from support.pki import Pki
from support.shorthand_client import ShorthandClient
from support.simulated.agents import Application
from support.simulated.drbd import DrbdAgents, DrbdNetwork
from support.simulated.host import Data, Host
from support.simulated.virtual_time import ClientSocket, VirtualLoop
from support.store import local_store

T = TypeVar("T")
PROJECT = "app"
#: After this time the client of a command that still waits is killed. Its operation goes on.
COMMAND_TIMEOUT_S = 90.0
_TERMS_SKIPPED_BY_RESTORE = 1_000_000
_MANAGER_ADDR = "192.0.2.1"


class Observer(Application, Protocol):
    """The interface of a simulated application that is also told of the data that a host deletes on the leader's
    order.
    """

    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...


class Outcome(NamedTuple):
    is_ok: bool
    output: str


class _Killed(Exception):
    """Raised inside a client command that has waited too long, to end it."""


async def _closing_when_cancelled(check: StackCheck) -> None:
    try:
        await asyncio.Event().wait()
    finally:
        await check.close()


class _UncheckedRequest:
    """Marks changes as a user's, without a check of rights or an entry in the audit trail."""

    noted = False

    def admit(self, tx: Transaction) -> None:
        """Admits every change."""

    def note(self, tx: Transaction) -> None:
        """Returns no entry."""


class _DirectClient(ShorthandClient):
    """Calls the handlers of the present leader without gRPC."""

    #: Whom the handlers take for the caller, in place of root.
    origin: Origin | None = None

    def __init__(self, servicer: Callable[[], ControlServicer], node_id: str) -> None:
        self._servicer, self._node_id, self._stale = servicer, node_id, False

    async def call(self, call: Any, request: Any, *, timeout_s: float | None = None) -> Any:
        context = HandlerContext(timeout_s or call.timeout_s, "", self._node_id, None)
        if self.origin is not None:
            ORIGIN.set(self.origin)
        while True:
            with suppress(NotLeader), acting_for(_UncheckedRequest() if call.role else None):
                return await HANDLERS[call].method(self._servicer()._owners[call], request, context)
            await asyncio.sleep(0.1)


class World:
    """A simulated swarm in virtual time: the real client, gateway and leader's loops, with simulated hosts.

    The manager m1 takes no tasks and is never lost, so it stands for a quorum. It keeps backups.
    """

    def __init__(self, folder: Path, loop: VirtualLoop, rng: random.Random, observer: Observer) -> None:
        self.loop, self._folder, self._observer = loop, folder, observer
        self.store, self._proposer = local_store(loop)
        self._pki = Pki()
        self.manager = Host("m1", ids.new_id(), observer.deleted, loop)
        self.hosts = [self.manager]
        self._network = self.drbd = DrbdNetwork(self.store, loop, self.hosts, rng)
        self._agents = DrbdAgents(self.store, loop, self.hosts, observer, self.drbd)
        self._failures = self._network.failures
        self._leader = self._tasks()
        self._others = self._tasks()
        self._rig: Any = None
        #: What the user types when a command asks.
        self.answer = ""
        self._terms_of_backups: dict[bytes, int] = {}

    def _tasks(self) -> TaskGroupOwner:
        return TaskGroupOwner("world", lambda _name, error: self._failures.append(error))

    async def _start(self, stack: AsyncExitStack) -> None:
        node = Node(
            id=self.manager.node_id,
            spec=NodeSpec(role=NodeRole.MANAGER, availability=NodeAvailability.DRAIN),
            description=with_format(NodeDescription(hostname="m1"), NEWEST_FORMAT),
            manager_status=ManagerStatus(addr=f"{_MANAGER_ADDR}:2377"),
        )
        cluster = Cluster(id=self._pki.cluster_id, root_ca_cert=self._pki.root_pem, root_ca_key=self._pki.key_pem)
        await self.store.update(lambda tx: (tx.create(cluster), tx.create(node)))
        self._rig = await stack.enter_async_context(running_gateway(self._folder))
        self._rig.node.become("manager")
        stack.push_async_callback(self._stop)
        self._others.spawn(self._agents.run(), "agents")
        self._others.spawn(self._network.run(), "queries")
        self._others.spawn(self.drbd.replicate(), "drbd")
        await self.elect()

    async def _stop(self) -> None:
        await self._leader.stop()
        await self._others.stop()
        await self.store.close()

    async def elect(self) -> None:
        """Replaces the leader's loops and Control service with new ones, which know only what is stored, as after
        an election.
        """
        await self._leader.stop()
        store, clock, queries, node_id = self.store, self.loop, self._network, self.manager.node_id
        raft = queries.raft
        raft.term += 1
        await Conversion(store, clock).before_loops()
        self.timeline = TimelineRecorder(store, raft, clock)
        store.narrate = self.timeline.narrate
        collectors = CollectorRegistry()
        jobs = JobRunner(store, queries, clock, node_id)
        surveys = Surveys(jobs, clock)
        operations = OperationLoop(store, clock, jobs, KINDS, collectors)
        catalog = BackupCatalog(store, clock, queries.use_store)
        self.drbd.leader = SynchronousLoop(store, raft, clock, queries)
        self._leader = self._tasks()
        for loop in (
            *(kind(store, clock) for kind in (Allocator, Scheduler, Orchestrator, VersionFollower, TaskReaper)),
            DeploymentLoop(store, clock),
            RedatingLoop(store, clock, dict),
            PresenceWatcher(store, clock, queries),
            PathKeeper(store, clock),
            RejoinWatcher(store, clock, queries),
            operations,
            DatabaseKeeper(store, clock, queries),
            MoveOutLoop(store, clock, jobs, queries),
            StandbyLoop(store, clock, jobs, queries, collectors),
            self.drbd.leader,
            catalog,
            VerificationLoop(store, clock, node_id),
            CopyLoop(store, clock, catalog.wait_until_read, surveys),
            BackupLoop(store, clock, surveys, node_id),
        ):
            self._leader.spawn(loop.run(), loop.name)
        no_logs: Any = None
        self.status = StatusCollector(
            store,
            raft,
            clock,
            queries=queries,
            node_usage=dict,
            read_logs=no_logs,
            is_reachable=bool,
            progress_of=operations.progress,
            node_id=node_id,
        )
        shared = ControlContext(store, raft, clock, queries)
        self._servicer = ControlServicer(
            shared,
            self._pki.identity("manager", node_id),
            admit=mock.Mock(),
            collectors=collectors,
            usage=UsageLoop(store, clock, queries),
            engines=EngineSockets(EngineLinks(store, clock), self._folder),
            backup_stores=BackupStoreControl(shared, Buckets(), list, ReadOnlyCatalog(store, clock, Buckets())),
            stores_read=catalog.wait_until_read,
            surveys=surveys,
            status=self.status,
            progress=operations.progress,
        )
        operations.do_leader_work = self._servicer.rollbacks.carry_through
        self._leader.spawn(_closing_when_cancelled(self._servicer._stack_check), "stack-check")
        self._rig.node.control = _DirectClient(lambda: self._servicer, node_id)

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        result = self.loop.run_until_complete(work)
        if self._failures:
            raise self._failures[0]
        return result

    def wait(self, seconds: float) -> None:
        self.loop.call_soon(self._agents.wake_in, 0)
        self.run(asyncio.sleep(seconds))

    def later(self, delay_s: float, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Schedules ``work`` to run after ``delay_s``, during whatever the test does next."""

        async def delayed() -> None:
            await asyncio.sleep(delay_s)
            await work()

        self.loop.call_soon(self._others.spawn, delayed(), "later")

    # --- users ---

    def write_project(self, services: dict[str, Any], volumes: dict[str, Any], **others: Any) -> None:
        content = {"name": PROJECT, "services": services, "volumes": volumes, **others}
        (self._folder / "compose.yaml").write_text(yaml.safe_dump(content))

    def write_stack(self, services: dict[str, Any], volumes: dict[str, Any]) -> str:
        """Writes a file for ``stack deploy``, and returns its name."""
        (self._folder / "stack.yml").write_text(yaml.safe_dump({"services": services, "volumes": volumes}))
        return "stack.yml"

    def describe_image(self, image: str, config: dict[str, Any]) -> None:
        """Makes the manager's fake engine report this configuration for an image."""
        self._rig.engine.answers[f"/images/{image}/json"] = {"Config": config}

    def _connect(self, _timeout_s: float) -> ClientSocket:
        return ClientSocket(self.loop, str(self._rig.socket))

    def post(self, path: str, body: object) -> Any:
        """Sends a request as the client does."""
        with mock.patch.object(UnixTransport, "open", self._connect):
            return Client(self._rig.host).post(path, body)

    def pyswarm(self, *argv: str) -> Outcome:
        """Runs a command in the project's directory."""
        until_s = self.loop.time() + COMMAND_TIMEOUT_S

        def sleep(seconds: float) -> None:
            if self.loop.time() > until_s:
                raise _Killed
            # Clients poll several times a second, which would be most of the work.
            self.wait(max(seconds, (self.loop.time() - until_s + COMMAND_TIMEOUT_S) / 2, 1.0))

        client_clock = mock.Mock(wraps=datetime, now=lambda _zone: timestamp(self.loop.now()))
        with (
            chdir(self._folder),
            # A child process, such as git, takes real time.
            mock.patch("subprocess.time", mock.Mock(sleep=time.sleep)),
            mock.patch("time.sleep", sleep),
            # Its thread must not use the loop.
            mock.patch("pyswarm.cli.deploy.history.lock.RENEWAL_INTERVAL_S", 86_400),
            # Nor must the threads that send services side by side.
            mock.patch("pyswarm.cli.deploy.stack.side_by_side.MAX_WIDTH", 1),
            # These modules compare the leader's times with the client's clock.
            mock.patch.object(watch, "datetime", client_clock),
            mock.patch("pyswarm.cli.deploy.current.snapshot.datetime", client_clock),
            mock.patch("pyswarm.cli.deploy.project_data.capture.datetime", client_clock),
            mock.patch("pyswarm.cli.deploy.project_data.requests.datetime", client_clock),
            mock.patch("pyswarm.cli.deploy.project_data.restore.datetime", client_clock),
            mock.patch("pyswarm.cli.commands.backup.recover.datetime", client_clock),
            mock.patch.object(UnixTransport, "open", self._connect),
        ):
            result = CliRunner().invoke(root, ["-H", self._rig.host, *argv], input=self.answer)
        error = result.exception
        if error is not None and not isinstance(error, CliError | SystemExit | _Killed):
            raise error
        output = result.output + (str(error) if isinstance(error, CliError) else "")
        assert "internal error" not in output, output
        return Outcome(result.exit_code == 0, output)

    @contextmanager
    def as_user(self, user: User) -> Iterator[None]:
        """Makes the commands in the block run with a user's stacks and permissions. The roles of routes and calls
        are not checked.
        """

        def add(tx: Transaction) -> None:
            cluster = tx.view.clusters.find(self._pki.cluster_id)
            access = replace(cluster.access, users=(replace(user, certificate=user.name),))
            tx.update(replace(cluster, access=access))

        self.run(self.store.update(add))
        with mock.patch.object(_DirectClient, "origin", Origin(f"user {user.name}", certificate=user.name)):
            yield

    def back_up_swarm(self) -> bytes:
        backup = self.store.snapshot()()
        self._terms_of_backups[backup] = self._network.raft.term
        return backup

    async def restore_swarm(self, backup: bytes, *, hosts_lost: bool = False) -> None:
        """Does what ``swarm restore`` does on m1. Hosts that have joined since are no members any more."""
        await self._leader.stop()
        self.store.restore(backup, self._proposer.index)
        self._network.raft.term = self._terms_of_backups.get(backup, 0) + _TERMS_SKIPPED_BY_RESTORE
        order = self._folder / "force-new-cluster"
        asked = rescue.RescueOrder(ids.new_id(), _MANAGER_ADDR, restored=True, hosts_lost=hosts_lost)
        order.write_bytes(msgspec.msgpack.encode(asked))
        await rescue.carry_out(self.store, order, self.manager.node_id, f"{_MANAGER_ADDR}:2377")
        for host in self.hosts:
            host.is_up &= self.is_member(host)
        await self.elect()

    # --- hosts ---

    def fill_manager(self) -> None:
        """Leaves m1 no room and no file system for volumes, so that workers keep the backups."""
        self._report_managers_space(VolumeSpace())

    def equip_manager(self) -> None:
        """Undoes `fill_manager`."""
        self._report_managers_space(None)

    def _report_managers_space(self, space: VolumeSpace | None) -> None:
        node = self.store.view.nodes.find(self.manager.node_id)
        changed = replace(node, description=replace(node.description, volume_space=space))
        self.run(self.store.update(lambda tx: tx.update(changed)))

    def host(self, name: str) -> Host:
        """Returns the host with this name or node ID. Of two hosts with one name, that is the later one."""
        return next(host for host in reversed(self.hosts) if name in (host.name, host.node_id))

    def is_member(self, host: Host) -> bool:
        return host.node_id in self.store.view.nodes

    def add_host(self, memory_bytes: int = 0, name: str = "") -> Host:
        """Adds a worker to the swarm, and returns its host. By default, workers are named h1, h2 and so on."""
        host = Host(name or f"h{len(self.hosts)}", ids.new_id(), self._observer.deleted, self.loop, memory_bytes)
        self.hosts.append(host)
        self._join(host)
        return host

    def _join(self, host: Host) -> None:
        resources = Resources(memory_bytes=host.memory_bytes)
        description = with_format(NodeDescription(hostname=host.name, resources=resources), NEWEST_FORMAT)
        description = with_drbd_support(description, DrbdSupport("8.4.11", True))
        status, addr = NodeStatus(state=NodeState.READY), f"127.0.1.{len(self.hosts)}"
        node = Node(id=host.node_id, description=description, status=status, underlay_addr=addr)
        self.run(self.store.update(lambda tx: tx.create(node)))

    async def lose(self, host: Host, *, for_good: bool = False) -> None:
        """Cuts a host off. Its containers go on, unless it is lost ``for_good`` with its disk."""
        host.is_up = False
        if for_good:
            host.is_destroyed = True
            for kept in (host.volumes, host.standbys, host.repositories, host.containers, host.trash):
                kept.clear()
        self._agents.wake_in(0)

    def bring_back(self, host: Host) -> None:
        """Reconnects a lost host, with its disk. If its node was removed meanwhile, the host joins again with a
        new ID.
        """
        assert not host.is_destroyed
        host.is_up = True
        if not self.is_member(host):
            identity = self._pki.identity("worker", host.node_id)
            host.proofs.append(sign_proof(identity, timestamp(self.loop.now())))
            host.node_id = ids.new_id()
            host.containers.clear()
            self._join(host)


@contextmanager
def simulated_swarm(folder: Path, seed: int, observer: Observer, workers: int = 3) -> Iterator[World]:
    """Yields a simulated swarm with one manager and ``workers`` workers. ``seed`` decides the IDs and the
    delays.
    """
    rng, stack = random.Random(seed), AsyncExitStack()
    with (
        closing(VirtualLoop()) as loop,
        mock.patch("time.monotonic", loop.time),
        mock.patch.object(ids, "secrets", mock.Mock(randbits=rng.getrandbits, spec=["randbits"])),
    ):
        world = World(folder, loop, rng, observer)
        try:
            world.run(world._start(stack))
            for _ in range(workers):
                world.add_host()
            yield world
        finally:
            loop.run_until_complete(stack.aclose())
