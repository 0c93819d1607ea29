"""Versions of Docker's API with engines of several releases: those offered to clients, and those used with
engines."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from support.gateway_fakes import running_gateway
from support.requests import Api

from pyswarm.common.types import NodeRole
from pyswarm.gateway.routes import system

#: The oldest and newest version that each engine supports.
RELEASES = {
    "20.10": ("1.12", "1.41"),
    "28.5": ("1.24", "1.51"),
    "29.0": ("1.44", "1.52"),
    "29.7": ("1.40", "1.55"),
}
SPEC = {
    "Name": "web",
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "app"}]},
    "Mode": {"Replicated": {"Replicas": 2}},
}


@pytest.fixture
async def api(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Api]:
    """A manager whose engine has the release that the test names, else 29.7."""
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        speaks(Api(rig, session), getattr(request, "param", "29.7"))
        made = Api(rig, session)
        await made("POST", "/swarm/init", {})
        rig.engine.seen.clear()
        yield made


def speaks(api: Api, release: str) -> None:
    api.rig.engine.oldest_api, api.rig.engine.newest_api = RELEASES[release]


def released(*releases: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("api", releases, indirect=True)


def paths(api: Api) -> list[str]:
    return [path for _, path, _ in api.rig.engine.seen]


@released(*RELEASES)
async def test_clients_are_offered_the_api_versions_that_the_engine_supports(api: Api) -> None:
    newest = api.rig.engine.newest_api
    for path in ("/_ping", "/v1.24/_ping", "/services", "/images/json", "/nothing", "/v9.9/services"):
        assert (await api.raw("GET", path))[1]["Api-Version"] == newest
    version = (await api("GET", "/version"))[1]
    assert (version["ApiVersion"], version["MinAPIVersion"]) == (newest, "1.24")
    engine, own = version["Components"]
    assert (engine["Details"]["ApiVersion"], own["Details"]) == (
        newest,
        {"ApiVersion": newest, "MinAPIVersion": "1.24"},
    )
    for path in (f"/v{newest}/services", "/v1.24/services", "/services"):
        assert (await api("GET", path))[0] == 200
    minor = int(newest.partition(".")[2]) + 1
    too_new = f"client version 1.{minor} is too new. Maximum supported API version is {newest}"
    assert await api("GET", f"/v1.{minor}/services") == (400, {"message": too_new})
    assert (await api("GET", "/v1.23/services"))[0] == 400


@pytest.mark.parametrize(
    ("api", "asked", "sent"),
    [
        ("20.10", "/v1.24", "/v1.24"),
        ("20.10", "", "/v1.41"),
        ("29.0", "/v1.24", "/v1.44"),
        ("29.0", "/v1.48", "/v1.48"),
        ("29.7", "/v1.25", "/v1.40"),
        ("29.7", "", "/v1.55"),
    ],
    indirect=["api"],
)
async def test_requests_to_the_engine_use_an_api_version_that_it_supports(api: Api, asked: str, sent: str) -> None:
    await api("POST", f"{asked}/images/create?fromImage=a%2Fb")
    await api("POST", f"{asked}/containers/c/attach?stream=1")
    assert paths(api) == [f"{sent}/images/create?fromImage=a%2Fb", f"{sent}/containers/c/attach?stream=1"]


async def test_an_engine_that_was_upgraded_is_noticed_by_its_answers(api: Api) -> None:
    assert (await api.raw("GET", "/_ping"))[1]["Api-Version"] == "1.55"
    speaks(api, "28.5")
    await api("GET", "/images/json")
    assert (await api.raw("GET", "/_ping"))[1]["Api-Version"] == "1.51"


async def test_without_its_engine_the_gateway_keeps_offering_the_same_api_version(tmp_path: Path) -> None:
    nobody = tmp_path / "nobody.sock"
    async with (
        running_gateway(tmp_path, nobody) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        api = Api(rig, session)
        await api("POST", "/swarm/init", {})
        assert (await api.raw("GET", "/v1.41/services"))[1]["Api-Version"] == "1.41"


async def test_requests_to_the_cluster_are_answered_while_the_engine_hangs(tmp_path: Path) -> None:
    asked = 0

    async def hang(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal asked
        asked += 1
        await stopped.wait()
        writer.close()

    stopped = asyncio.Event()
    server = await asyncio.start_unix_server(hang, tmp_path / "hangs.sock")
    async with (
        server,
        running_gateway(tmp_path, tmp_path / "hangs.sock") as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        rig.node.become("manager")
        answers = await asyncio.gather(*(Api(rig, session)("GET", "/v1.41/services") for _ in range(20)))
        assert answers == [(200, [])] * 20
        assert asked == 1, "nobody waits for what others waited for in vain"
        stopped.set()


async def test_ping_says_whether_the_node_is_a_manager_or_a_worker(api: Api) -> None:
    assert (await api.raw("HEAD", "/_ping"))[1]["Swarm"] == "active/manager"
    api.rig.node.become("worker")
    assert (await api.raw("HEAD", "/_ping"))[1]["Swarm"] == "active/worker"


async def test_info_warns_about_a_swarm_with_two_managers(api: Api) -> None:
    assert not (await api("GET", "/info"))[1].get("Warnings")
    api.rig.control.add_node("h2", NodeRole.MANAGER)
    (warning,) = (await api("GET", "/info"))[1]["Warnings"]
    assert warning.startswith("WARNING: with two managers")


async def test_info_omits_the_engines_warnings_about_settings_that_pyswarm_makes(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours, other = "WARNING: bridge-nf-call-iptables is disabled", "WARNING: No swap limit support"
    api.rig.engine.warnings = [ours, other]
    for role, module, warnings in (
        ("worker", tmp_path, [other]),
        ("worker", tmp_path / "not-loaded", [ours, other]),
        ("", tmp_path, [ours, other]),
    ):
        monkeypatch.setattr(system, "BRIDGE_SETTINGS", module)
        if role:
            api.rig.node.become(role)
        else:
            await api.rig.node.leave(force=True)
        assert (await api("GET", "/info"))[1]["Warnings"] == warnings


async def test_old_clients_find_a_services_networks_beside_its_template(api: Api) -> None:
    await api("POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
    await api("POST", "/services/create", SPEC)
    for path in ("/services", "/services/web"):
        old, new = (await api("GET", f"/v1.24{path}"))[1], (await api("GET", f"/v1.25{path}"))[1]
        old, new = (old[0], new[0]) if isinstance(old, list) else (old, new)
        assert old["Spec"]["Networks"] == new["Spec"]["TaskTemplate"]["Networks"]
        assert "Networks" not in new["Spec"]


async def test_network_inspect_shows_how_many_addresses_are_used(api: Api) -> None:
    await api("POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
    assert "Status" not in (await api("GET", "/v1.51/networks/app"))[1]
    before = (await api("GET", "/v1.52/networks/app"))[1]
    (subnet,) = before["Status"]["IPAM"]["Subnets"].items()
    assert subnet == (before["IPAM"]["Config"][0]["Subnet"], {"IPsInUse": 3, "DynamicIPsAvailable": 253})


async def test_the_content_type_of_events_follows_the_api_version_and_the_accept_header(api: Api) -> None:
    async def kind(path: str, accept: str = "") -> str:
        found = await api.raw("GET", f"{path}/events?since=1&until=2", Accept=accept)
        return str(found[1]["Content-Type"])

    newest_client = "application/jsonl, application/x-ndjson;q=0.9, application/json-seq;q=0.5"
    assert await kind("/v1.51") == "application/json"
    assert await kind("/v1.52") == "application/jsonl"
    assert await kind("/v1.52", newest_client) == "application/jsonl"
    assert await kind("/v1.41", "application/x-ndjson, application/json-seq;q=0.5") == "application/x-ndjson"


async def test_events_can_be_sent_as_a_json_text_sequence(api: Api) -> None:
    now_s = 1_700_000_000
    api.rig.engine.events = [{"Type": "container", "timeNano": (now_s + tick) * 10**9} for tick in (1, 2)]
    path = f"/events?since={now_s}&until={now_s + 9}"
    body = (await api.raw("GET", path, Accept="application/json-seq"))[2]
    first, second = body.removeprefix(b"\x1e").split(b"\x1e")
    assert [json.loads(text)["timeNano"] // 10**9 - now_s for text in (first, second)] == [1, 2]
    assert (first[-1:], second[-1:]) == (b"\n", b"\n")


async def test_dockers_cluster_volumes_are_refused_by_name(api: Api) -> None:
    refused = "is not supported by this version of pyswarm"
    body = {"Name": "v", "clusterVolumeSpec": {"Group": "g"}}
    assert await api("POST", "/volumes/create", body) == (400, {"message": f"ClusterVolumeSpec {refused}"})
    assert await api("PUT", "/volumes/v?version=1", {}) == (400, {"message": f"an update of a volume {refused}"})
    assert (await api("POST", "/volumes/create", {"Name": "v", "ClusterVolumeSpec": None}))[0] == 201
    assert json.loads(api.rig.engine.seen[-1][2])["Name"] == "v"


@pytest.mark.parametrize("field", ["Name", "name", "NAME"])
async def test_no_volume_is_created_under_the_name_of_the_trash(api: Api, field: str) -> None:
    message = "the volume name com.pyswarm.trash is reserved for the trash: choose another name"
    assert await api("POST", "/volumes/create", {field: "com.pyswarm.trash"}) == (400, {"message": message})


async def test_a_container_is_made_on_several_networks_or_not_at_all(api: Api) -> None:
    for name in ("app", "other"):
        await api("POST", "/networks/create", {"Name": name, "Driver": "overlay", "Attachable": True})
    api.rig.engine.networks.append({"Name": "mine", "Id": "m" * 64, "Driver": "bridge", "Scope": "local"})
    endpoints = {"app": {"GwPriority": 1}, "mine": {"Aliases": ["db"]}, "other": {}}
    for first in ("app", "mine"):
        api.rig.engine.seen.clear()
        body = {
            "Image": "x",
            "HostConfig": {"NetworkMode": first},
            "NetworkingConfig": {"EndpointsConfig": endpoints},
        }
        assert (await api("POST", "/v1.48/containers/create", body))[0] == 201
        made, *connected = [(path, json.loads(data)) for m, path, data in api.rig.engine.seen if m == "POST"]
        assert (made[0], list(made[1]["NetworkingConfig"]["EndpointsConfig"])) == (
            "/v1.48/containers/create",
            [first],
        )
        names = [path.split("/")[3] for path, _ in connected if "docker_gwbridge" not in path]
        assert names == [name for name in endpoints if name != first]
        sent = next((data for path, data in connected if "/mine/" in path), None)
        assert sent is None or sent["EndpointConfig"] == {"Aliases": ["db"]}
    await api("POST", "/networks/create", {"Name": "closed", "Driver": "overlay"})
    body["NetworkingConfig"] = {"EndpointsConfig": {"mine": {}, "closed": {}}}
    assert (await api("POST", "/containers/create", body))[0] == 403
    assert api.rig.engine.seen[-1][:2] == ("DELETE", f"/v1.41/containers/{'f' * 64}?force=1&v=1")


async def test_networks_without_ipv4_are_refused_by_name(api: Api) -> None:
    body = {"Name": "x", "Driver": "overlay", "EnableIPv4": False}
    refused = {"message": "EnableIPv4 is not supported by this version of pyswarm"}
    assert await api("POST", "/networks/create", body) == (400, refused)
    assert (await api("POST", "/networks/create", {**body, "EnableIPv4": None}))[0] == 201
    assert (await api("GET", "/networks/x"))[1]["EnableIPv4"] is True


@pytest.mark.parametrize(
    ("api", "asked", "query", "expected"),
    [
        ("20.10", "/v1.41", {}, ("/v1.41", {})),
        ("20.10", "/v1.41", {"all": ["true"]}, ("/v1.41", {})),
        ("29.0", "/v1.41", {}, ("/v1.44", {"all": ["true"]})),
        ("29.0", "/v1.44", {}, ("/v1.44", {"all": ["false"]})),
        ("28.5", "", {"all": ["1"], "label": ["a"]}, ("/v1.42", {"all": ["1"], "label": ["a"]})),
    ],
    indirect=["api"],
)
async def test_volume_prune_in_no_swarm_has_the_meaning_of_the_clients_api_version(
    api: Api, asked: str, query: dict[str, Any], expected: tuple[str, dict[str, Any]]
) -> None:
    await api.rig.node.leave(force=True)
    await api("POST", f"{asked}/volumes/prune?filters={quote(json.dumps(query))}")
    prefix, filters = expected
    assert paths(api)[1:] == [f"{prefix}/volumes/prune?filters={quote(json.dumps(filters))}"]


@pytest.mark.parametrize("role", ["manager", "worker"])
async def test_a_stream_of_events_ends_as_an_answer_when_the_gateway_stops(tmp_path: Path, role: str) -> None:
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(tmp_path / "docker.sock"))) as session:
        async with running_gateway(tmp_path) as rig:
            rig.node.become(role)
            reply = await session.get("http://x/events")
            reading = asyncio.ensure_future(reply.content.read())
        # This would raise if the connection broke off.
        assert await reading == b""
