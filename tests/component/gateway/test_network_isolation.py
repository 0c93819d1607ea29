"""Isolated networks, from both clients to a real manager's store and to a host's answers."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiohttp import ClientSession, UnixConnector
from docker.errors import APIError
from msgspec.structs import replace
from support.agents import RememberingOverlay
from support.clients import docker, pyswarm
from support.feed_hosts import query_feed
from support.managers import eventually
from support.user_api import UserApi, serving_users

from pyswarm.agent.network.dataplane import register_network_queries
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import PyswarmError
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.nodes.isolation_support import without_filter
from pyswarm.common.types import (
    Network,
    NetworkAttachmentSpec,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Task,
    timestamp,
)
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.common.types.refusals import HostRefusal, HostRefusals
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import Event, Transaction
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment
from pyswarm.manager.tasks.scheduler.filters import IsolationFilter, NodeFilters
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements, on_networks
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

pytestmark = pytest.mark.slow

CREATE = ("network", "create", "-d", "overlay")
ON, REPORT = IsolationMode.ON, IsolationMode.REPORT
HUB, WEB, DB, WIKI = (
    Party(name, name.partition("_")[0]) for name in ("edge_hub", "shop_web", "blog_db", "wiki_a")
)
FILE = "services:\n  hub: {image: busybox, networks: [web]}\nnetworks:\n  web: {driver_opts: {%s}}\n"


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    async with serving_users(tmp_path) as api:
        yield api


def network(api: UserApi, name: str = "proxy") -> Network:
    return api.cluster.store.view.networks.find(name)


async def post(api: UserApi, path: str, body: object) -> None:
    async with (
        ClientSession(connector=UnixConnector(str(api.rig.socket))) as session,
        session.post(f"http://localhost{path}", json=body) as response,
    ):
        assert response.status == 201, await response.text()


async def create(api: UserApi, name: str = "proxy", **body: Any) -> None:
    spec = {"Name": name, "Driver": "overlay", "Attachable": True, **body}
    await post(api, "/networks/create", spec)


async def update(api: UserApi, ref: str = "proxy", **settings: Any) -> list[str]:
    reply = await api.cluster.client().call(calls.UPDATE_NETWORK, pb.UpdateNetworkRequest(ref=ref, **settings))
    return list(reply.warnings)


async def create_service(api: UserApi, name: str, stack: str) -> None:
    template = {"ContainerSpec": {"Image": "busybox"}}
    spec = {"Name": name, "Labels": {STACK_LABEL: stack}, "TaskTemplate": template}
    await post(api, "/services/create", spec)


@asynccontextmanager
async def host_with_a_container(api: UserApi) -> AsyncIterator[RememberingOverlay]:
    """Yields the overlay of a worker that answers the leader's queries, and has the container ``tool``."""
    cluster, overlay = api.cluster, RememberingOverlay()
    identity = await cluster.add_worker("h2")

    def build(tx: Transaction) -> None:
        node = tx.view.nodes.find(identity.node_id)
        tx.update(
            replace(node, description=with_format(node.description, 9), status=NodeStatus(state=NodeState.READY))
        )
        request = AttachmentRequest(network="proxy", spec=NetworkAttachmentSpec(names=("tool",)))
        tx.create(attachment(tx.view, node.id, "t" * 25, request, timestamp(0)))

    await cluster.store.update(build)
    feed = query_feed(partial(register_network_queries, overlay=overlay, repair=AsyncMock(return_value=[])))
    serving = asyncio.ensure_future(feed.serve(identity, cluster.managers[0].addr))
    try:
        await eventually(lambda: identity.node_id in cluster.managers[0].queries.listening(), "the host listens")
        yield overlay
    finally:
        serving.cancel()


async def test_the_stock_client_gives_both_settings_and_sees_their_updates(api: UserApi) -> None:
    await docker(api.rig, *CREATE, "-o", "isolate", "-o", "shared=edge_hub, plain", "proxy")
    assert network(api).isolation == NetworkIsolation(ON, (HUB, Party("plain")))
    await pyswarm(api.rig, "network", "update", "proxy", "--shared-rm=plain", "--shared-add=blog_db")
    options = json.loads(await docker(api.rig, "network", "inspect", "proxy"))[0]["Options"]
    assert (options["isolate"], options["shared"]) == ("", "blog_db,edge_hub")
    assert "must be off, report or on" in await docker(api.rig, *CREATE, "-o", "isolate=yes!", "bad", code=1)


async def test_a_stack_gains_nothing_by_taking_a_shared_name(api: UserApi) -> None:
    await create(api, Options={"shared": "edge_hub"})
    await create_service(api, "edge_hub", "shop")
    await update(api, replaces_shared=True, shared=["edge_hub"], isolate="on")
    assert network(api).isolation.shared == (HUB,)
    await update(api, shared_add=["edge_hub"])
    assert network(api).isolation.shared == (Party("edge_hub", "shop"),), "that was asked for"


@pytest.mark.parametrize("added_again", [[], ["edge_Hub"]])
async def test_a_removal_takes_the_entries_in_every_letter_case(api: UserApi, added_again: list[str]) -> None:
    await create(api, Options={"shared": "edge_hub,blog_db"})
    await create_service(api, "edge_Hub", "edge")
    await update(api, shared_add=added_again)
    await update(api, shared_rm=["edge_Hub"])
    assert network(api).isolation.shared == (DB,)


async def test_doubtful_settings_get_a_warning_or_an_error(api: UserApi) -> None:
    await create(api)
    assert "has no shared service" in (await update(api, isolate="on"))[0]
    assert (await update(api, shared_add=["edge_hub"]))[0].endswith("once it is created in the stack edge")
    for settings, text in (
        ({"shared_add": ["my_edge_hub"]}, "does not tell its stack"),
        ({"shared_add": ["a b"]}, "invalid shared service"),
        ({"shared_rm": ["edge"]}, "does not share edge"),
    ):
        with pytest.raises(PyswarmError, match=text):
            await update(api, **settings)


async def test_routed_networks_and_ingress_are_refused(api: UserApi) -> None:
    await create(api, "routed", Options={"transport": "routed"})
    await create(api, "ingress", Ingress=True, Attachable=False)
    for name in ("routed", "ingress"):
        with pytest.raises(PyswarmError, match=f"the {name} network .*cannot be isolated"):
            await update(api, name, isolate="report")


async def test_a_node_that_cannot_filter_is_named_and_gets_no_task(api: UserApi) -> None:
    description = without_filter(with_format(NodeDescription(), 9))
    await create(api, Options={"isolate": "on"})
    node = Node(id="late", description=description, status=NodeStatus(state=NodeState.READY))
    await api.cluster.store.update(lambda tx: tx.create(node))
    proxy = network(api)
    needs = on_networks(
        TaskRequirements(), Task(id="t", mesh_network_id=proxy.id), {proxy.id: proxy}, lambda _: False
    )
    assert isinstance(NodeFilters(needs, Policy()).failed(NodeLoad(node)), IsolationFilter)
    await update(api, isolate="report", shared_add=["edge_hub"])
    with pytest.raises(PyswarmError, match="but late cannot filter"):
        await update(api, isolate="on")


async def test_an_update_fails_unless_the_hosts_have_applied_it(api: UserApi) -> None:
    await create(api)
    async with host_with_a_container(api) as overlay:
        assert await update(api, isolate="report", shared_add=["tool"]) == []
        overlay.isolation_error = "nftables refused"
        with pytest.raises(PyswarmError, match=r"stored, but not yet in effect on h2 \(nftables refused\)"):
            await update(api, isolate="on")


async def test_the_map_of_the_overlay_follows_an_update(api: UserApi) -> None:
    await create(api)
    store = api.cluster.store
    async with host_with_a_container(api):

        def prepare(tx: Transaction) -> None:
            (task,) = tx.view.tasks.values()
            tx.update(replace(task, service_labels={STACK_LABEL: "shop"}))
            tx.update(replace(tx.view.nodes.find(task.node_id), underlay_addr="127.0.0.9"))

        await store.update(prepare)
        overlay_map, before = OverlayMap(store), network(api)
        list(overlay_map.scan_all())
        await update(api, isolate="on")
        overlay_map.follow([Event("update", before, network(api))])
    assert [endpoint.stack for endpoint in overlay_map.state.endpoints.values()] == ["shop"]


def refusing(overlay: RememberingOverlay, network_id: str) -> None:
    pairs = (WEB, DB), (WIKI, DB), (WEB, WIKI), (HUB, DB)
    overlay.refused = [
        HostRefusals(network_id, tuple(HostRefusal(*pair, "tcp", 5432, 3, 120) for pair in pairs), True)
    ]


async def test_turning_it_on_prints_the_recorded_pairs_that_it_cuts(api: UserApi) -> None:
    await create(api, Options={"isolate": "report"})
    async with host_with_a_container(api) as overlay:
        refusing(overlay, network(api).id)
        argv = ("network", "update", "proxy", "--isolate=on", "--shared-add=edge_hub,wiki_a")
        code, out, err = await api.pyswarm(*argv)
        assert (code, out.splitlines()[-1].split()[:4]) == (
            0,
            ["shop_web", "blog_db", "5432/tcp", "3"],
        )
        assert out.endswith("2 minutes ago\n")
        assert "edge_hub" not in out
        assert "the record on h2 has overflowed" in err
        listed = await pyswarm(api.rig, "network", "refused", "proxy", "--format", "{{.Source}} {{.Count}}")
        assert listed == "shop_web 3\n"


async def test_a_deployment_that_turns_it_on_prints_the_pairs_too(api: UserApi, tmp_path: Path) -> None:
    await create(api, Options={"isolate": "report"}, Labels={STACK_LABEL: "edge"})
    (file := tmp_path / "stack.yaml").write_text(FILE.replace("web: {", "web: {name: proxy, ") % "isolate: on")
    async with host_with_a_container(api) as overlay:
        refusing(overlay, network(api).id)
        out = await pyswarm(api.rig, "stack", "deploy", "-d", "--resolve-image=never", "-c", str(file), "edge")
    assert ["shop_web", "blog_db", "5432/tcp"] in [line.split()[:3] for line in out.splitlines()]


async def test_a_limited_user_changes_only_own_networks_and_sees_only_own_names(api: UserApi) -> None:
    await create(api, Options={"isolate": "on"})
    await create(api, "shop_net", Labels={STACK_LABEL: "shop"})
    client = api.client(await api.new_user("ann", "operator", "--stack", "shop"))

    def send(method: str, path: str, body: object = None) -> Any:
        response = client.request(method, f"{client.base_url}/pyswarm/networks/{path}", json=body)
        return client._result(response, json=True)

    await asyncio.to_thread(send, "POST", "shop_net/update", {"Isolate": "report"})
    with pytest.raises(APIError, match="may only change what belongs to the stack shop"):
        await asyncio.to_thread(send, "POST", "proxy/update", {"SharedAdd": ["shop_web"]})
    async with host_with_a_container(api) as overlay:
        refusing(overlay, network(api).id)
        (line,) = (await asyncio.to_thread(send, "GET", "refused"))["Refusals"]
    assert (line["Source"], line["Target"], line["Count"]) == ("shop_web", "", 6)
    client.close()


@pytest.mark.parametrize(
    "command",
    [
        ("stack", "deploy", "--detach", "--resolve-image=never", "edge", "-c", "FILE"),
        ("compose", "-p", "edge", "-f", "FILE", "up", "--detach", "--pull=never"),
    ],
)
async def test_a_file_changes_only_the_settings_that_it_names(
    api: UserApi, tmp_path: Path, command: tuple[str, ...]
) -> None:
    async def deploy(options: str, code: int = 0) -> str:
        (file := tmp_path / "compose.yaml").write_text(FILE % options)
        return await pyswarm(api.rig, *(str(file) if word == "FILE" else word for word in command), code=code)

    assert "by its full name, edge_hub" in await deploy("shared: hub", code=1)
    await deploy("isolate: report, shared: edge_hub")
    assert network(api, "edge_web").isolation == NetworkIsolation(REPORT, (HUB,))
    await update(api, "edge_web", shared_add=["blog_db"])
    await deploy("isolate: on")
    await deploy("")
    assert network(api, "edge_web").isolation == NetworkIsolation(ON, (DB, HUB))
    await deploy('shared: ""')
    assert network(api, "edge_web").isolation == NetworkIsolation(ON)
