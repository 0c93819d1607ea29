"""What the hosts have beside the swarm, as a manager's gateway reports it."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from support.container_labels import compose_labels, task_labels
from support.gateway_fakes import running_gateway

from pyswarm.common.docker.labels import NETWORK_LABEL
from pyswarm.common.errors import Unavailable


def container(name: str, state: str, labels: dict[str, str], *volumes: str) -> dict[str, Any]:
    mounts = [{"Type": "volume", "Name": each, "Destination": "/data", "RW": True} for each in volumes]
    names = [f"/other/{name}", f"/{name}"]
    return {"Id": name, "Names": names, "State": state, "ImageID": "i", "Labels": labels, "Mounts": mounts}


CONTAINERS = [
    container("shop-db-1", "exited", compose_labels("shop")),
    container("blog-web-1", "running", compose_labels("blog")),
    container("writer", "running", {}, "shop_data"),
    container("ended", "exited", {}, "shop_data"),
    container("shop_db.1.x", "running", task_labels("shop_db.1.x"), "shop_data"),
]
NETWORKS = [
    {"Id": "1", "Name": "proxy", "Driver": "bridge"},
    {"Id": "2", "Name": "ours", "Driver": "bridge", "Labels": {NETWORK_LABEL: "n"}},
]


async def answer(request: web.Request) -> web.Response:
    listed = {"json": CONTAINERS, "networks": NETWORKS, "version": {"ApiVersion": "1.41"}}
    return web.json_response(listed.get(request.path.rpartition("/")[2], {"asked": request.path_qs}))


@pytest.fixture
async def session(tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """Only the engine of h2 answers."""
    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "h2.sock")).start()
    async with (
        running_gateway(tmp_path, tmp_path / "none.sock") as rig,
        aiohttp.ClientSession("http://x", connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        (await session.post("/swarm/init", json={})).raise_for_status()
        rig.control.engines[rig.control.add_node("h2").id] = f"unix://{tmp_path}/h2.sock"
        rig.control.engines[rig.control.add_node("h3").id] = Unavailable("node h3 cannot be reached")
        yield session
    await runner.cleanup()


async def hosts(session: aiohttp.ClientSession, **query: Any) -> dict[str, Any]:
    async with session.post("/pyswarm/stacks/foreign", json=query) as reply:
        return {host["Hostname"]: host for host in await reply.json()}


async def test_everything_but_the_swarms_own_is_listed(session: aiohttp.ClientSession) -> None:
    found = await hosts(session)
    assert [each["Name"] for each in found["h2"]["Containers"]] == ["shop-db-1", "blog-web-1", "writer", "ended"]
    assert [each["Name"] for each in found["h2"]["Networks"]] == ["proxy"]
    assert found["h3"]["Error"] == "node h3 cannot be reached"


async def test_a_project_gets_its_containers_and_the_writers_of_its_data(session: aiohttp.ClientSession) -> None:
    found = await hosts(session, Project="shop", Volumes=["shop_data"])
    assert [each["Name"] for each in found["h2"]["Containers"]] == ["shop-db-1", "writer"]


async def test_an_admin_reaches_the_engine_of_another_node(session: aiohttp.ClientSession) -> None:
    node_id = (await hosts(session))["h2"]["Id"]
    async with session.post(f"/v1.41/pyswarm/nodes/{node_id}/engine/containers/c/stop?t=3") as reply:
        assert await reply.json() == {"asked": "/v1.41/containers/c/stop?t=3"}
