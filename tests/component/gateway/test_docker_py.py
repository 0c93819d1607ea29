"""docker-py with the gateway: it relies on status codes, and compares specs with what it sent."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, TypeVar

import docker
import pytest
from docker import types
from docker.errors import APIError
from support.gateway_fakes import Rig, running_gateway

from pyswarm.common.docker.labels import NETWORK_LABEL
from pyswarm.common.types import NetworkSpec

T = TypeVar("T")
IMAGE = "busybox:latest"


class Client:
    """Runs each call in a thread, as docker-py blocks."""

    def __init__(self, rig: Rig) -> None:
        self.api = docker.APIClient(base_url=rig.host, version="auto")

    async def __call__(self, call: Callable[..., T], *args: Any, **options: Any) -> T:
        return await asyncio.to_thread(call, *args, **options)

    async def refused(self, call: Callable[..., object], *args: Any, **options: Any) -> int:
        with pytest.raises(APIError) as caught:
            await self(call, *args, **options)
        return int(caught.value.status_code)


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    async with running_gateway(tmp_path) as rig:
        yield rig


@pytest.fixture
async def client(rig: Rig) -> AsyncIterator[Client]:
    client = await asyncio.to_thread(Client, rig)
    yield client
    client.api.close()


async def test_docker_py_recognizes_from_status_503_whether_a_node_is_in_a_swarm(client: Client) -> None:
    api = client.api
    assert await client.refused(api.inspect_swarm) == 503
    assert await client(api.leave_swarm, force=True), "503 is taken for having left"
    assert await client(api.init_swarm, "10.99.0.1", listen_addr="0.0.0.0:12000")
    assert await client.refused(api.init_swarm, "10.99.0.1") == 503
    assert await client.refused(api.join_swarm, ["10.99.0.1"], "token") == 503
    assert await client.refused(api.leave_swarm) == 503
    assert await client(api.leave_swarm, force=True)


async def test_a_task_template_is_returned_as_it_was_sent(rig: Rig, client: Client) -> None:
    rig.node.become("manager")
    api = client.api
    reserved = types.Resources(generic_resources={"gpu": 2, "licence": "site-a"})
    placement = types.Placement(preferences=[("spread", "org.example.rack")])
    template = types.TaskTemplate(types.ContainerSpec(IMAGE), resources=reserved, placement=placement)
    created = await client(api.create_service, template, name="web")
    found = (await client(api.inspect_service, created["ID"]))["Spec"]["TaskTemplate"]
    assert found["Resources"]["Reservations"] == reserved["Reservations"]
    assert found["Placement"] == placement
    assert found["Runtime"] == "container"


async def test_a_service_can_name_its_network_by_the_engines_id(rig: Rig, client: Client) -> None:
    rig.node.become("manager")
    app = await rig.control.create_network(NetworkSpec(name="app", driver="overlay"))
    rig.engine.networks += [
        {"Name": "host", "Id": "c" * 64, "Driver": "host", "Scope": "local", "Labels": {}},
        {"Name": "mine", "Id": "d" * 64, "Driver": "bridge", "Scope": "local", "Labels": {}},
        {"Name": "x", "Id": "e" * 64, "Driver": "bridge", "Scope": "local", "Labels": {NETWORK_LABEL: app.id}},
    ]
    api = client.api

    def template(network: str) -> types.TaskTemplate:
        return types.TaskTemplate(types.ContainerSpec(IMAGE), networks=[network])

    for number, (given, stored) in enumerate((("c" * 64, "host"), ("e" * 64, app.id), ("app", app.id))):
        created = await client(api.create_service, template(given), name=f"web{number}")
        found = (await client(api.inspect_service, created["ID"]))["Spec"]["TaskTemplate"]["Networks"]
        assert found == [{"Target": stored}]
    assert await client.refused(api.create_service, template("mine"), name="lost") == 403
    assert await client.refused(api.create_service, template("nobodys"), name="lost") == 404
