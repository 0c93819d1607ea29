"""Lists that are longer than one message, from the manager to the client."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from msgspec import msgpack
from msgspec.structs import replace
from support.gateway_fakes import running_gateway
from support.managers import TestCluster, running_cluster
from support.requests import Api

from pyswarm.common.errors import Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.security.tls import MAX_MESSAGE_BYTES
from pyswarm.common.types import ContainerSpec, Node, Service, ServiceSpec, Task, TaskSpec
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction

TASKS = 10_000


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        api = Api(rig, session)
        await api("POST", "/swarm/init", {})
        yield api


async def fill(cluster: TestCluster) -> None:
    """Stores tasks that take up more than one message may have."""
    template = TaskSpec(container_spec=ContainerSpec(image="nginx", env=("A=" + "x" * 7_000,)))
    service = Service(id="web", spec=ServiceSpec(name="web", task_template=template))
    node = Node(id="host")
    await cluster.store.update(lambda tx: [tx.create(service), tx.create(node)])

    def build(tx: Transaction) -> None:
        for _ in range(MAX_CHANGES):
            task = Task(id=new_id(), service_id="web", service_name="web", node_id="host", spec=template)
            tx.create(replace(task, slot=tx.changes + 1))

    for _ in range(TASKS // MAX_CHANGES):
        await cluster.store.update(build)


async def test_more_tasks_than_one_message_may_have_are_listed() -> None:
    async with running_cluster(managers=2) as cluster:
        await fill(cluster)
        client = cluster.client(manager=1)  # which forwards to the leader
        sizes, seen = [], set()
        async for page in client.encoded_tasks({"node": ["host"]}):
            part = [msgpack.decode(data, type=Task) for data in page]
            sizes.append(sum(len(task.spec.container_spec.env[0]) for task in part))
            seen |= {task.id for task in part}
        assert len(seen) == TASKS
        assert sum(sizes) > MAX_MESSAGE_BYTES
        assert max(sizes) < MAX_MESSAGE_BYTES / 4
        assert [status.desired_tasks for status in await client.service_statuses()] == [1]


async def test_a_list_of_several_parts_is_one_answer(api: Api) -> None:
    for name in ("web", "db"):
        spec = {"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "a"}}}
        await api("POST", "/services/create", {**spec, "Mode": {"Replicated": {"Replicas": 25}}})
    status, headers, whole = await api.raw("GET", "/tasks")
    assert (status, "Content-Length" in headers) == (200, True)
    api.rig.control.part_size = 7
    status, headers, cut = await api.raw("GET", "/tasks")
    assert (status, headers.get("Transfer-Encoding")) == (200, "chunked")
    assert cut == whole
    assert len(json.loads(cut)) == 50
    assert await api("GET", '/tasks?filters={"service":["none"]}') == (200, [])


async def test_a_list_that_breaks_off_is_not_taken_for_a_whole_one(api: Api) -> None:
    async def breaking(_filters: object = None) -> AsyncIterator[list[bytes]]:
        yield [msgpack.encode(Task(id="1"))]
        yield [msgpack.encode(Task(id="2"))]
        await asyncio.sleep(0)
        raise Unavailable("the manager is gone")

    api.rig.control.encoded_tasks = breaking
    with pytest.raises(aiohttp.ClientError):
        await api.raw("GET", "/tasks")
