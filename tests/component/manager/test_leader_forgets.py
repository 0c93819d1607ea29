"""A leader that lasts for months keeps nothing for each stack and task of the past."""

import asyncio

from msgspec.structs import replace
from support.agents import a_task
from support.held import most_held
from support.store import local_store
from support.swarm import service_spec
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.ids import new_id
from pyswarm.common.types import Service
from pyswarm.manager.nodes.logs.nodefeed import MAX_FAILURES, NodeFeed, OrderedTask
from pyswarm.manager.tasks.orchestrator.follower import DEPLOYMENT_TIMEOUT_S, VersionFollower
from pyswarm.proto.v1 import logs_pb2 as pb


async def test_the_deployment_of_a_stack_is_forgotten_when_it_is_over() -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    follower = VersionFollower(store, clock)
    running = asyncio.create_task(follower.run())
    try:
        for name in ("preview1", "preview2", "preview3"):
            await clock.advance(DEPLOYMENT_TIMEOUT_S + 1)
            service = Service(id=new_id(), spec=replace(service_spec(name, 0), labels={STACK_LABEL: name}))
            await store.update(lambda tx, service=service: tx.create(service))
        await clock.advance(1)
        assert most_held(follower) == 1
    finally:
        running.cancel()
        await asyncio.wait([running])


async def test_a_followed_log_keeps_only_the_latest_failures() -> None:
    node_id = new_id()
    feed = NodeFeed(node_id, pb.LogOptions(follow=True), changed=lambda: None, notify=lambda _: None)
    stream, tasks = feed.open(), [a_task(node_id) for _ in range(MAX_FAILURES + 5)]
    for task in tasks:
        feed.order(OrderedTask(task.id, task.service_id, task.container_name, tty=False, whole=True))
        await feed.put(stream, pb.PublishLogsMessage(ends=[pb.LogEnd(task_id=task.id, failure="unreadable")]))
    assert list(feed.failures) == [task.id for task in tasks[5:]]
