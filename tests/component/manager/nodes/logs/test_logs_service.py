"""Logs through real managers and agents over loopback: order, following, broken connections, permissions."""

import asyncio
import gc
import weakref
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from grpc.aio._call import UnaryStreamCall
from support.agents import a_task, until
from support.fake_engine import BlockedEngine, FakeEngine
from support.feed_hosts import FeedHost
from support.managers import TestCluster, running_cluster
from support.saved_logs import saved_logs
from support.worker_bench import bench, wanted

from pyswarm.agent.logs import LogFeed
from pyswarm.agent.logs.feed import LAST_LINES_S
from pyswarm.common.docker.log_frames import STDOUT, frame, lines, time_text
from pyswarm.common.errors import InvalidArgument, LimitReached, NotFound, PermissionDenied, Unavailable
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.quotas import LOG_READERS
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import NodeState, NodeStatus, Service, ServiceSpec, Task, TaskState, TaskStatus
from pyswarm.gateway.streams.logs import LogStream
from pyswarm.manager.nodes.logs.nodefeed import FeedState
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import logs_pb2 as pb
from pyswarm.proto.v1 import logs_pb2_grpc

SERVICE = "s" * 25


class Host(FeedHost):
    """A worker with its engine and the part of its agent that handles logs."""

    def __init__(self, identity: TLSIdentity, number: int) -> None:
        self.number = number
        self.engine = FakeEngine()
        super().__init__(identity, LogFeed(self.engine, saved_logs(), SystemClock()))

    async def add(self, cluster: TestCluster, slot: int) -> Task:
        """Runs a task of the service on this host."""
        task = a_task(self.identity.node_id, slot=slot)
        await self.engine.create(task, [], egress=False)
        await self.engine.start(task.container_name)
        running = TaskStatus(state=TaskState.RUNNING)
        await cluster.store.update(lambda tx: tx.create(_with(task, status=running)))
        return task


def _with(task: Task, **fields: Any) -> Task:
    from msgspec.structs import replace

    return replace(task, **fields)


LEADING: dict[TestCluster, asyncio.Task[None]] = {}


def lead(cluster: TestCluster, manager: int) -> None:
    """Lets another manager lead, and stops the former leader's components."""
    cluster.raft.leader = cluster.managers[manager].seat
    if cluster in LEADING:
        LEADING[cluster].cancel()
    LEADING[cluster] = asyncio.ensure_future(cluster.managers[manager].logs.run())


@asynccontextmanager
async def running(hosts: int, managers: int = 1) -> AsyncIterator[tuple[TestCluster, list[Host]]]:
    async with running_cluster(managers) as cluster:
        lead(cluster, 0)
        await cluster.store.update(lambda tx: tx.create(Service(id=SERVICE, spec=ServiceSpec(name="web"))))
        made = []
        for number in range(1, hosts + 1):
            host = Host(await cluster.add_worker(f"h{number}"), number)
            await cluster.store.update(lambda tx, host=host: _ready(tx, host))  # type: ignore[misc]
            host.connect(cluster.managers[0].addr)
            made.append(host)
        try:
            yield cluster, made
        finally:
            for host in made:
                host.disconnect()
            LEADING.pop(cluster).cancel()


def _ready(tx: Any, host: Host) -> None:
    from msgspec.structs import replace

    tx.update(replace(tx.view.nodes.find(host.identity.node_id), status=NodeStatus(state=NodeState.READY)))


class Client:
    """The lines that a client of the API reads."""

    def __init__(self, cluster: TestCluster, manager: int = 0, **options: Any) -> None:
        asked = {"stdout": True, "stderr": True, "tail": -1, **options}
        request = pb.ReadLogsRequest(service_id=SERVICE, options=pb.LogOptions(**asked))
        control = cluster.client(manager)

        async def connect() -> Any:
            return control

        # The lines have their times, so that they can be decoded as between nodes.
        self.stream = LogStream(request, connect, timestamps=True, tty=False)
        self.texts: list[str] = []
        self.rest = b""
        self.reading = asyncio.ensure_future(self._read())

    async def _read(self) -> None:
        async for data in self.stream.data():
            if data.startswith(b"\x03"):
                self.rest += data
            else:
                self.texts += [line.text.decode().strip() for line in lines(data)]

    async def until(self, *texts: str) -> None:
        await until(lambda: self.reading.done() or set(texts) <= set(self.texts), f"{texts} were read")
        assert not self.reading.done() or set(texts) <= set(self.texts), self.reading

    def stop(self) -> None:
        self.reading.cancel()


async def test_existing_lines_come_from_all_nodes_in_order() -> None:
    async with running(2, managers=2) as (cluster, (one, two)):
        first, second = await one.add(cluster, 1), await two.add(cluster, 2)
        for number in range(1, 7):
            host, task = ((one, first), (two, second))[number % 2]
            host.engine.say(task.container_name, f"{number}", tick=number)
        for manager in (0, 1):
            client = Client(cluster, manager)
            await asyncio.wait_for(client.reading, 10)
            assert (client.texts, client.rest) == ([str(n) for n in range(1, 7)], b"")
        client = Client(cluster, tail=1)
        await asyncio.wait_for(client.reading, 10)
        assert client.texts == ["5", "6"], "of each task"


async def test_following_shows_new_lines_and_new_tasks() -> None:
    async with running(2) as (cluster, (one, two)):
        first = await one.add(cluster, 1)
        one.engine.say(first.container_name, "old")
        client = Client(cluster, follow=True, tail=0)
        await until(lambda: one.engine.count("logs") >= 2, "it follows")
        one.engine.say(first.container_name, "new")
        second = await two.add(cluster, 2)
        two.engine.say(second.container_name, "hello")
        await client.until("new", "hello")
        assert sorted(client.texts) == ["hello", "new"]
        client.stop()


@pytest.mark.parametrize("manager", [0, 1], ids=["leader", "follower"])
async def test_a_reader_that_leaves_frees_its_calls_without_a_garbage_collection(
    manager: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A call keeps its connection open for as long as it exists."""
    calls: weakref.WeakSet[Any] = weakref.WeakSet()
    iterate = UnaryStreamCall.__aiter__
    async with running(1, managers=2) as (cluster, (host,)):
        host.engine.say((await host.add(cluster, 1)).container_name, "old")
        await asyncio.wait_for(Client(cluster).reading, 10)  # by now the host's own call has begun
        monkeypatch.setattr(UnaryStreamCall, "__aiter__", lambda call: calls.add(call) or iterate(call))
        request = pb.ReadLogsRequest(service_id=SERVICE, options=pb.LogOptions(stdout=True, follow=True, tail=-1))
        gc.disable()
        try:
            async with aclosing(cluster.client(manager).read_logs(request)) as messages:
                await anext(messages)
                assert len(calls) == 1 + manager
            await until(lambda: not calls, "the calls are freed")
        finally:
            gc.enable()


@pytest.mark.parametrize("joint", ["agent", "engine", "leader"])
async def test_no_line_is_lost_or_repeated_when_a_connection_breaks(joint: str) -> None:
    async with running(1, managers=2) as (cluster, (host,)):
        task = await host.add(cluster, 1)
        name = task.container_name
        host.engine.say(name, "0")
        client = Client(cluster, 1, follow=True)
        await client.until("0")
        said = 0
        for leader in (1, 0):
            if joint == "agent":
                host.disconnect()
            elif joint == "engine":
                host.engine.go_down()
            else:
                lead(cluster, leader)
                host.connect(cluster.managers[leader].addr)
            for _ in range(5):
                said += 1
                host.engine.say(name, str(said), tick=1000 + said // 3)
            if joint == "agent":
                host.connect(cluster.managers[0].addr)
            elif joint == "engine":
                host.engine.come_back()
                host.feed.engine_up()
            await client.until(str(said))
        assert client.texts == [str(n) for n in range(said + 1)]
        client.stop()


@pytest.mark.parametrize("why", ["late", "down"])
async def test_following_goes_on_with_a_node_that_was_given_up_while_it_listened(why: str) -> None:
    async with running(1) as (cluster, (host,)):
        name = (await host.add(cluster, 1)).container_name
        host.engine.say(name, "before")
        client = Client(cluster, follow=True)
        await client.until("before")
        (feed,) = cluster.managers[0].logs._feeds_of(host.identity.node_id)
        if why == "late":
            feed.give_up()
        else:
            # A node is down while its engine is away, and keeps its session.
            down = NodeStatus(state=NodeState.DOWN, engineless=True)
            await cluster.store.update(lambda tx: tx.update(_with(tx.view.nodes.find(feed.node_id), status=down)))
            await until(lambda: feed.state is FeedState.ABSENT, "the node is given up")
            await cluster.store.update(lambda tx: _ready(tx, host))
        host.engine.say(name, "after")
        await client.until("after")
        assert client.texts == ["before", "after"]
        client.stop()


async def test_removing_the_service_ends_the_stream() -> None:
    async with running(1) as (cluster, (host,)):
        task = await host.add(cluster, 1)
        client = Client(cluster, follow=True)
        host.engine.say(task.container_name, "1")
        await client.until("1")
        host.engine.say(task.container_name, "last")
        host.engine.exit(task.container_name)

        def remove(tx: Any) -> None:
            tx.delete(tx.view.tasks.find(task.id))
            tx.delete(tx.view.services.find(SERVICE))

        await cluster.store.update(remove)
        await asyncio.wait_for(client.reading, 10)
        assert (client.texts, client.rest) == (["1", "last"], b"")


@pytest.mark.parametrize("answers", [True, False], ids=["read", "stuck"])
async def test_a_container_is_kept_for_a_while_until_its_last_lines_are_read(
    tmp_path: Path, answers: bool
) -> None:
    engine = BlockedEngine()
    async with running(1) as (cluster, (host,)), bench(tmp_path, engine) as b:
        host.engine, host.feed = engine, b.logs
        host.connect(cluster.managers[0].addr)
        task = await host.add(cluster, 1)
        await b.worker.complete([task])
        await b.reaches(task, TaskState.RUNNING)
        client = Client(cluster, follow=True)
        await until(lambda: any(call.endswith("follow=True") for call in engine.calls), "the log is followed")

        engine.blocked.add("logs")
        await b.worker.incremental([wanted(task, TaskState.REMOVE)])
        await b.reaches(task, TaskState.SHUTDOWN, passing=False)
        await until(engine.waiting.is_set, "the rest of the log is asked for")
        engine.say(task.container_name, "bye")  # the engine has ended the followed log before this line
        await b.clock.advance(LAST_LINES_S / 2)
        assert task.container_name in engine.found

        if answers:
            engine.release()
            await client.until("bye")
        else:
            await b.clock.advance(LAST_LINES_S / 2)
        await until(lambda: task.container_name not in engine.found, "the container is removed")
        client.stop()


async def test_logs_that_cannot_be_read_are_named() -> None:
    async with running(1) as (cluster, (host,)):
        good, bad = await host.add(cluster, 1), await host.add(cluster, 2)
        host.engine.say(good.container_name, "1")
        host.engine.unreadable.add(bad.container_name)
        client = Client(cluster)
        await asyncio.wait_for(client.reading, 10)
        assert client.texts == ["1"]
        assert client.rest[8:].decode() == (
            "Error grabbing logs: warning: incomplete log stream. some logs could not be retrieved for the "
            f"following reasons: task {bad.container_name}: configured logging driver does not support reading\n"
        )


@pytest.mark.usefixtures("fixed_window")
async def test_a_slow_client_slows_the_containers_logs_down() -> None:
    async with running(1) as (cluster, (host,)):
        task = await host.add(cluster, 1)
        for _ in range(40):
            host.engine.say(task.container_name, "x" * 1_000_000)
        given = 0
        whole = host.engine.logs

        async def counted(name: str, query: Any) -> AsyncIterator[bytes]:
            nonlocal given
            async for frames in whole(name, query):
                for line in lines(frames):
                    given += 1
                    yield frames[line.end - len(line.text) - 39 : line.end]

        host.engine.logs = counted  # type: ignore[assignment, method-assign]
        request = pb.ReadLogsRequest(service_id=SERVICE, options=pb.LogOptions(stdout=True, tail=-1))
        messages = cluster.client().read_logs(request)
        await anext(messages)
        steady = 0

        def still() -> bool:
            nonlocal steady, before
            steady, before = (steady + 1, given) if given == before else (0, given)
            return steady > 30

        before = -1
        await until(still, "nothing more is read from the engine")
        # Some lines are still in buffers, such as those of the two connections.
        assert 0 < given < 20
        found = 0
        async for message in messages:
            found += sum(len(list(lines(chunk.frames))) for chunk in message.chunks)
        assert (found, given) == (40, 40)


async def test_a_node_may_send_only_logs_that_it_was_asked_for() -> None:
    async with running(2) as (cluster, (one, two)):
        first, second = await one.add(cluster, 1), await two.add(cluster, 2)
        two.disconnect()
        client = Client(cluster, follow=True)
        async with two.identity.channel(cluster.managers[0].addr) as channel:
            stub: Any = logs_pb2_grpc.LogBrokerStub(channel)
            orders = stub.Listen(pb.ListenLogsRequest())
            order = await anext(aiter(orders))
            assert [t.task_id for t in order.tasks] == [second.id]

            async def publish(*messages: pb.PublishLogsMessage) -> None:
                try:
                    await stub.Publish(iter(messages))
                except grpc.aio.AioRpcError as exc:
                    raise error_from_rpc(exc) from exc

            hello = pb.PublishLogsMessage(subscription_id=order.subscription_id)
            others = pb.LogChunk(task_id=first.id, frames=b"")
            with pytest.raises(PermissionDenied):
                await publish(hello, pb.PublishLogsMessage(chunks=[others]))
            with pytest.raises(SessionInvalid):
                await publish(pb.PublishLogsMessage(subscription_id="nobody's"))
            with pytest.raises(InvalidArgument):
                await publish()
            logs: Any = logs_pb2_grpc.LogsStub(channel)
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await anext(aiter(logs.Read(pb.ReadLogsRequest(service_id=SERVICE))))
            assert refused.value.details() == "a worker may not call Read"
        client.stop()


async def test_a_user_gets_a_share_of_the_readers_through_any_manager() -> None:
    async with running(1, managers=2) as (cluster, (host,)):
        await host.add(cluster, 1)
        wanted = pb.ReadLogsRequest(service_id=SERVICE, options=pb.LogOptions(stdout=True, follow=True))
        controls = [cluster.client(0), cluster.client(1)]
        asked = 0

        async def connect() -> Any:
            nonlocal asked
            asked += 1
            return controls[0]

        user = ORIGIN.set(Origin("user vic", certificate="vic"))
        readers = [controls[number % 2].read_logs(wanted) for number in range(LOG_READERS.per_user)]
        for reader in readers:
            await anext(reader)
        with pytest.raises(LimitReached, match="user vic has reached the limit of 24 readers of logs"):
            await anext(LogStream(wanted, connect, timestamps=False, tty=False).data())
        assert asked == 1, "the refusal is passed on at once"
        ORIGIN.reset(user)
        readers.append(controls[0].read_logs(wanted))
        assert (await anext(readers[-1])).began_ns
        for reader in readers:
            await reader.aclose()


async def test_bad_requests_and_too_many_readers_are_refused() -> None:
    async with running(1) as (cluster, (host,)):
        await host.add(cluster, 1)
        control = cluster.client()
        for request, error in (
            (pb.ReadLogsRequest(service_id="x", options=pb.LogOptions(stdout=True)), NotFound),
            (pb.ReadLogsRequest(service_id=SERVICE), InvalidArgument),
        ):
            with pytest.raises(error):
                await anext(control.read_logs(request))
        wanted = pb.ReadLogsRequest(service_id=SERVICE, options=pb.LogOptions(stdout=True, follow=True))
        readers = [control.read_logs(wanted) for _ in range(LOG_READERS.total)]
        for reader in readers:
            await anext(reader)
        with pytest.raises(Unavailable, match="the limit of 64 readers of logs"):
            await anext(control.read_logs(wanted))
        for reader in readers:
            await reader.aclose()  # type: ignore[attr-defined]

        async def one_more() -> bool:
            try:
                await anext(control.read_logs(wanted))
            except Unavailable:
                return False
            return True

        async with asyncio.timeout(10):
            while not await one_more():
                pass


@pytest.mark.parametrize("manager", [0, 1])
async def test_a_slow_reader_holds_back_the_engine_and_loses_nothing(manager: int) -> None:
    async with running(1, managers=2) as (cluster, (host,)):
        task = await host.add(cluster, 1)
        line_count, read_bytes = 8000, 0

        async def logs(_name: str, _query: object) -> AsyncIterator[bytes]:
            nonlocal read_bytes
            for number in range(0, line_count, 10):
                frames = frame(STDOUT, time_text(number) + b" " + b"x" * 1000) * 10
                read_bytes += len(frames)
                yield frames

        host.engine.logs = logs  # type: ignore[method-assign,assignment]
        request = pb.ReadLogsRequest(service_id=task.service_id, options=pb.LogOptions(stdout=True, tail=-1))
        received_bytes = most_ahead_bytes = 0
        async with aclosing(cluster.client(manager).read_logs(request)) as messages:
            async for message in messages:
                received_bytes += sum(len(chunk.frames) for chunk in message.chunks)
                # The reader is slower than the engine by a request's round trip.
                await cluster.client(0).get_cluster()
                most_ahead_bytes = max(most_ahead_bytes, read_bytes - received_bytes)
        assert received_bytes == read_bytes > line_count * 1000
        assert most_ahead_bytes < 512 * 1024
