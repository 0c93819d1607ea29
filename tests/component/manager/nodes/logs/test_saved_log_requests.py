"""Saved logs through a real manager and agent: who gets which of them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.fake_engine import FakeEngine
from support.feed_hosts import FeedHost, all_ready, query_feed
from support.managers import TestCluster, running_cluster
from support.saved_logs import saved_logs

from pyswarm.agent.logs import LogFeed
from pyswarm.agent.logs.saved import LogSaver
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.log_frames import lines
from pyswarm.common.errors import NotFound
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import NodeState, NodeStatus, Service, ServiceSpec, Task, TaskState, TaskStatus, User
from pyswarm.manager.consensus.state import Transaction
from pyswarm.proto import queries
from pyswarm.proto.v1 import logs_pb2 as pb

FAILED = TaskStatus(state=TaskState.FAILED)


class Swarm:
    """A manager, and a worker that saves logs."""

    def __init__(self, cluster: TestCluster, node_id: str, directory: Path) -> None:
        self.cluster, self.node_id = cluster, node_id
        self.engine, self.saved = FakeEngine(), saved_logs(directory)
        self.tasks: dict[str, tuple[Task, TaskStatus]] = {}
        self.saver = LogSaver(self.engine, self.saved, SystemClock(), lambda: self.tasks)
        self.engine.before_removal = self.saver.before_removal
        self.messages: list[pb.ReadLogsMessage] = []

    async def service(self, stack: str = "shop", *, is_stored: bool = True) -> Service:
        service = Service(id=new_id(), spec=ServiceSpec(name="web", labels={STACK_LABEL: stack}))
        if is_stored:
            await self.cluster.store.update(lambda tx: tx.create(service))
        return service

    async def crash(
        self, service: Service, text: str, *, is_stored: bool = False, is_removed: bool = True
    ) -> Task:
        task = a_task(self.node_id, desired=TaskState.SHUTDOWN)
        task = replace(task, service_id=service.id, service_labels=service.spec.labels, status=FAILED)
        self.engine.add(task.container_name, task.id, self.node_id, started=True)
        self.engine.say(task.container_name, text)
        self.tasks[task.id] = (task, FAILED)
        if is_stored:
            await self.cluster.store.update(lambda tx: tx.create(task))
        if is_removed:
            await self.engine.remove(task.container_name)
            del self.tasks[task.id]
        return task

    async def read(self, since: str = "", *, saved: bool = True, **fields: Any) -> list[str]:
        options = pb.LogOptions(stdout=True, tail=-1, since=since, saved=saved)
        self.messages = [
            m async for m in self.cluster.client().read_logs(pb.ReadLogsRequest(options=options, **fields))
        ]
        return texts(self.messages)

    async def removed(self, *refs: str, since: str = "", stack: str = "") -> list[str]:
        return await self.read(since, removed=pb.RemovedLogs(refs=refs, stack=stack))

    async def set_node(self, node_id: str, state: NodeState) -> None:
        def change(tx: Transaction) -> None:
            node = tx.view.nodes.find(node_id)
            description = with_format(node.description, NEWEST_FORMAT)
            tx.update(replace(node, description=description, status=NodeStatus(state=state)))

        await self.cluster.store.update(change)


def texts(messages: list[pb.ReadLogsMessage]) -> list[str]:
    return [line.text.decode().strip() for m in messages for chunk in m.chunks for line in lines(chunk.frames)]


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Swarm]:
    async with running_cluster(1) as cluster:
        manager, identity = cluster.managers[0], await cluster.add_worker("h1")
        made = Swarm(cluster, identity.node_id, tmp_path / "saved")
        await cluster.store.update(all_ready)
        await made.set_node(identity.node_id, NodeState.READY)
        leading = [asyncio.ensure_future(part.run()) for part in (manager.logs, manager.queries)]
        answering = query_feed(lambda handlers: handlers.register(queries.FIND_SAVED_LOGS, made.saver.find))
        hosts = [
            FeedHost(identity, LogFeed(made.engine, made.saved, SystemClock())),
            FeedHost(identity, answering),
        ]
        for host in hosts:
            host.connect(manager.addr)
        yield made
        for host in hosts:
            host.disconnect()
        for part in leading:
            part.cancel()


async def test_a_service_has_its_saved_logs_only_with_since(swarm: Swarm) -> None:
    web = await swarm.service()
    await swarm.crash(await swarm.service(is_stored=False), "of an earlier service")
    await swarm.crash(web, "saved")
    await swarm.crash(web, "forgotten, but not saved yet", is_removed=False)
    await swarm.crash(web, "stored", is_stored=True, is_removed=False)
    assert await swarm.read("1", service_id=web.id) == ["saved", "forgotten, but not saved yet", "stored"]
    assert [chunk.task_name for m in swarm.messages for chunk in m.chunks] == ["web.1", "web.1", ""]
    assert await swarm.read(service_id=web.id) == ["stored"]
    assert await swarm.read("1", saved=False, service_id=web.id) == ["stored"], "as for Docker's client"
    assert await swarm.removed(stack="shop", since="1") == ["of an earlier service"]


async def test_a_named_task_has_its_saved_log(swarm: Swarm) -> None:
    web = await swarm.service()
    forgotten, evicted = await swarm.crash(web, "forgotten"), await swarm.crash(web, "evicted", is_stored=True)
    for ref in (forgotten.id, forgotten.id[:12], forgotten.container_name):
        assert await swarm.removed(ref) == ["forgotten"]
    assert await swarm.read(saved=False, task_id=evicted.id) == ["evicted"]


async def test_a_removed_service_is_found_only_with_since(swarm: Swarm) -> None:
    web = await swarm.service(is_stored=False)
    await swarm.crash(web, "saved")
    assert await swarm.removed("web", since="1") == await swarm.removed(web.id, since="1") == ["saved"]
    with pytest.raises(NotFound, match=r"^no such task or service: web$"):
        await swarm.removed("web")
    with pytest.raises(NotFound, match="no saved log of it reaches into that time"):
        await swarm.removed("web", since="9999999999")
    with pytest.raises(NotFound, match="no such task or service: wbe"):
        await swarm.removed("web", "wbe", since="1", stack="shop")


async def test_a_limited_user_gets_only_the_logs_of_the_users_stacks(swarm: Swarm) -> None:
    def add_user(tx: Transaction) -> None:
        cluster = tx.view.cluster
        assert cluster is not None
        user = User(name="ann", stacks=("blog",), certificate="ann")
        tx.update(replace(cluster, access=replace(cluster.access, users=(user,))))

    await swarm.cluster.store.update(add_user)
    foreign = await swarm.crash(await swarm.service("shop", is_stored=False), "foreign")
    await swarm.crash(await swarm.service("blog", is_stored=False), "own")
    later = await swarm.service("blog")
    origin = ORIGIN.set(Origin("user ann", certificate="ann"))
    assert await swarm.removed("web", since="1") == ["own"]
    assert await swarm.read("1", service_id=later.id) == []
    for refs, stack in (([foreign.id], ""), ([foreign.service_id], ""), ([], "shop")):
        with pytest.raises(NotFound):
            await swarm.removed(*refs, since="1", stack=stack)
    ORIGIN.reset(origin)


async def test_a_node_that_is_down_is_named_as_it_may_have_saved_logs(swarm: Swarm) -> None:
    await swarm.set_node((await swarm.cluster.add_worker("h2")).node_id, NodeState.DOWN)
    web = await swarm.service()
    task = await swarm.crash(web, "saved")
    assert await swarm.read("1", service_id=web.id) == ["saved"]
    assert swarm.messages[-1].notice.endswith("node h2 is not available")
    assert await swarm.removed(task.id) == ["saved"]
    assert not swarm.messages[-1].notice
    with pytest.raises(NotFound, match="may have a saved log of it: h2"):
        await swarm.removed(new_id())


async def test_a_followed_log_does_not_repeat_saved_lines_after_a_break(swarm: Swarm) -> None:
    web = await swarm.service()
    await swarm.crash(web, "saved")
    options = pb.LogOptions(stdout=True, tail=-1, since="1", saved=True, follow=True)
    request = pb.ReadLogsRequest(service_id=web.id, options=options)

    async def follow_until(text: str) -> list[pb.ReadLogsMessage]:
        await swarm.crash(web, text, is_stored=True, is_removed=False)
        found: list[pb.ReadLogsMessage] = []
        async with aclosing(swarm.cluster.client().read_logs(request)) as messages:
            while text not in texts(found):
                found.append(await anext(messages))
        return found

    first = await follow_until("before the break")
    assert texts(first) == ["saved", "before the break"]
    request.began_ns = first[0].began_ns
    for chunk in (chunk for message in first for chunk in message.chunks):
        request.positions.add(task_id=chunk.task_id, stdout_time=next(lines(chunk.frames)).time, stdout_count=1)
    await swarm.crash(web, "followed until its task was gone")
    assert texts(await follow_until("after the break")) == ["after the break"]
