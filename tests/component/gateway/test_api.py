"""The HTTP API on its unix socket, with a fake cluster."""

import json
from urllib.parse import quote

import pytest
from msgspec.structs import replace
from support.requests import SPEC, Api

from pyswarm.common.errors import Leaderless, NotLeader
from pyswarm.common.types import NodeRole


@pytest.fixture
def swarm(manager_api: Api) -> Api:
    return manager_api


async def test_ping_has_the_headers_that_clients_need_to_negotiate(api: Api) -> None:
    status, headers, body = await api.raw("GET", "/_ping")
    assert (status, body) == (200, b"OK")
    assert headers["Api-Version"] == "1.41"
    assert headers["Docker-Experimental"] == "false"
    assert headers["Ostype"] == "linux"
    assert headers["Content-Type"] == "text/plain; charset=utf-8"
    assert headers["Cache-Control"] == "no-cache, no-store, must-revalidate"
    status, headers, body = await api.raw("HEAD", "/_ping")
    assert (status, body, headers["Api-Version"]) == (200, b"", "1.41")


async def test_unsupported_versions_and_unknown_paths_are_refused(api: Api) -> None:
    assert (await api("GET", "/v1.24/version"))[0] == 200
    assert (await api("GET", "/version"))[0] == 200
    assert await api("GET", "/v9.99/version") == (
        400,
        {"message": "client version 9.99 is too new. Maximum supported API version is 1.41"},
    )
    assert (await api("GET", "/v1.12/version"))[0] == 400
    assert await api("GET", "/v1.41/banana") == (404, {"message": "page not found"})
    assert await api("GET", "/banana") == (404, {"message": "page not found"})


async def test_a_service_from_creation_to_removal(swarm: Api) -> None:
    status, created = await swarm("POST", "/services/create", SPEC)
    assert status == 201
    path = f"/services/{created['ID'][:6]}"
    service = (await swarm("GET", path))[1]
    assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 2}}
    assert "UpdateConfig" not in service["Spec"]
    assert (await swarm("GET", "/services/web?insertDefaults=true"))[1]["Spec"]["UpdateConfig"]["Parallelism"] == 1
    listed = (await swarm("GET", "/services?status=true"))[1]
    assert listed[0]["ServiceStatus"] == {"RunningTasks": 2, "DesiredTasks": 2, "CompletedTasks": 0}
    assert "ServiceStatus" not in (await swarm("GET", "/services"))[1][0]

    assert (await swarm("POST", "/services/create", SPEC))[0] == 409
    assert (await swarm("POST", f"{path}/update", SPEC))[0] == 400
    status, answer = await swarm("POST", f"{path}/update?version=1", SPEC)
    assert (status, answer) == (500, {"message": "rpc error: code = Unknown desc = update out of sequence"})
    version = service["Version"]["Index"]
    status, answer = await swarm("POST", f"{path}/update?version={version}&rollback=previous", SPEC)
    assert (status, "does not have a previous spec" in answer["message"]) == (400, True)
    assert (await swarm("POST", f"{path}/update?version={version}", service["Spec"])) == (200, {"Warnings": None})

    filters = quote(json.dumps({"service": {"web": True}, "_up-to-date": {"true": True}}))
    tasks = (await swarm("GET", f"/tasks?filters={filters}"))[1]
    assert sorted(t["Slot"] for t in tasks) == [1, 2]
    assert (await swarm("GET", f"/tasks/{tasks[0]['ID']}"))[1]["ServiceID"] == created["ID"]
    on_self = quote('{"node":["self"]}')
    assert len((await swarm("GET", f"/tasks?filters={on_self}"))[1]) == 2
    assert (await swarm("GET", "/tasks?filters=%7B%22banana%22:%5B%22x%22%5D%7D"))[0] == 400
    assert (await swarm("GET", "/tasks?filters=banana"))[0] == 400

    assert (await swarm("DELETE", "/services/web")) == (200, None)
    assert await swarm("GET", "/services/web") == (404, {"message": "service web not found"})


async def test_invalid_json_is_refused_in_one_line(swarm: Api) -> None:
    for path in ("/services/create", "/networks/create", "/swarm/update?version=1"):
        async with swarm._session.post(f"http://x{path}", data=b"{banana") as reply:
            assert reply.status == 400
            message = (await reply.json())["message"]
        assert message.startswith("invalid JSON")
        assert "\n" not in message


async def test_keys_that_docker_lacks_are_ignored_and_named(swarm: Api) -> None:
    ignored = "is ignored: Docker's API has no such field"
    status, answer = await swarm("POST", "/services/create", {**SPEC, "registryId": 2})
    assert (status, answer["Warnings"]) == (201, [f"registryId {ignored}"])
    for query in ("", "&resolveImage=0"):
        shown = (await swarm("GET", "/services/web"))[1]
        version = shown["Version"]["Index"]
        path = f"/services/web/update?version={version}{query}"
        status, answer = await swarm("POST", path, {**shown["Spec"], "version": version})
        assert (status, answer["Warnings"]) == (200, [f"version {ignored}"])
    network = {"name": "app", "driver": "overlay", "checkDuplicate": True, "Id": "a"}
    status, answer = await swarm("POST", "/networks/create", network)
    assert (status, answer["Warning"]) == (201, f"Id {ignored}")
    assert (await swarm("GET", "/networks/app"))[1]["Scope"] == "swarm"


async def test_nodes_can_be_listed_inspected_updated_and_removed(swarm: Api) -> None:
    worker = swarm.rig.control.add_node("h2")
    nodes = (await swarm("GET", "/nodes"))[1]
    assert [n["Description"]["Hostname"] for n in nodes] == ["h1", "h2"]
    assert nodes[0]["ManagerStatus"]["Leader"] is True
    found = (await swarm("GET", "/nodes/h2"))[1]
    spec = {**found["Spec"], "Availability": "drain", "Labels": {"disk": "ssd"}}
    path = f"/nodes/{worker.id}/update"
    assert (await swarm("POST", f"{path}?version={found['Version']['Index']}", spec))[0] == 200
    assert (await swarm("GET", "/nodes/h2"))[1]["Spec"] == spec
    assert (await swarm("POST", f"{path}?version=1", {"Role": "worker"}))[0] == 400
    assert (await swarm("DELETE", "/nodes/h2"))[0] == 400
    assert (await swarm("DELETE", "/nodes/h2?force=1"))[0] == 200
    assert (await swarm("GET", "/nodes/h2"))[0] == 404


async def test_other_requests_are_passed_to_the_engine(swarm: Api) -> None:
    assert (await swarm("POST", "/networks/create", {"Name": "mine", "Driver": "bridge"}))[0] == 201
    assert (await swarm("POST", "/v1.30/containers/create?name=a%2Fb", {"Image": "x"}))[0] == 201
    assert (await swarm("GET", "/images/json"))[0] == 201
    seen = swarm.rig.engine.seen
    assert [(method, path) for method, path, _ in seen] == [
        ("POST", "/v1.41/networks/create"),
        ("POST", "/v1.30/containers/create?name=a%2Fb"),
        ("GET", "/v1.41/images/json"),
    ]
    assert json.loads(seen[0][2]) == {"Name": "mine", "Driver": "bridge"}
    assert (await swarm("GET", "/distribution/busybox:latest/json"))[0] == 500


async def test_without_its_engine_the_cluster_is_still_served(swarm: Api) -> None:
    swarm.rig.node.state = replace(swarm.rig.node.state, engine="unix:///nonexistent.sock")
    await swarm("POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
    assert [n["Name"] for n in (await swarm("GET", "/networks"))[1]] == ["app"]
    assert (await swarm("GET", "/networks/app"))[0] == 200
    assert (await swarm("GET", "/version"))[1]["ApiVersion"] == "1.41"
    info = (await swarm("GET", "/info"))[1]
    assert info["Swarm"]["LocalNodeState"] == "active"
    assert "does not answer" in info["Warnings"][0]
    status, answer = await swarm("GET", "/containers/json")
    assert (status, "nonexistent.sock) does not answer" in answer["message"]) == (503, True)


async def test_without_a_leader_requests_get_an_error_and_info_still_answers(
    swarm: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def nobody(*_args: object) -> None:
        raise NotLeader

    for name in ("list_services", "get_cluster", "list_nodes"):
        monkeypatch.setattr(swarm.rig.control, name, nobody)
    status, answer = await swarm("GET", "/services")
    assert (status, "does not have a leader" in answer["message"]) == (503, True)
    info = (await swarm("GET", "/info"))[1]["Swarm"]
    assert "does not have a leader" in info["Error"]


async def test_an_internal_error_shows_no_details(swarm: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken(*_args: object) -> None:
        raise KeyError("secret")

    monkeypatch.setattr(swarm.rig.control, "list_services", broken)
    status, answer = await swarm("GET", "/services")
    assert status == 500
    assert "secret" not in answer["message"]


async def test_roles_are_changed_through_the_node_spec(swarm: Api) -> None:
    node = swarm.rig.control.add_node("h2", NodeRole.WORKER)
    spec = {"Role": "manager", "Availability": "active"}
    assert (await swarm("POST", f"/nodes/h2/update?version={node.version.index}", spec))[0] == 200
    assert swarm.rig.control.nodes[node.id].spec.role is NodeRole.MANAGER


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/services/create", b"[" * 200_000),
        ("/services/create", b'{"Labels":' * 500 + b"1" + b"}" * 500),
        ("/networks/create", b"[" * 200_000),
        ("/containers/create", b"[" * 200_000),
        ("/containers/create", b'{"NetworkingConfig": [1]}'),
        ("/containers/create", b'{"HostConfig": {"NetworkMode": [1]}}'),
        ("/services/create", b'{"Name": "web", "Mode": {"Replicated": {"Replicas": 1' + b"0" * 30 + b"}}}"),
        ("/swarm/update?version=" + "1" * 5000, b"{}"),
        ("/services/create", b"[]"),
    ],
)
async def test_an_invalid_body_is_refused_with_status_400(swarm: Api, path: str, body: bytes) -> None:
    async with swarm._session.request("POST", f"http://x{path}", data=body) as reply:
        message = json.loads(await reply.read())["message"]
        assert reply.status == 400, message
        assert "\n" not in message


async def test_malformed_filters_are_refused(swarm: Api) -> None:
    for text in ("[" * 2000, '{"name":[[1]]}', '{"name":[{}]}'):
        assert (await swarm("GET", f"/services?filters={quote(text)}"))[0] == 400


async def test_without_a_leader_the_error_includes_what_is_wrong_with_this_manager(swarm: Api) -> None:
    node = swarm.rig.node
    remedy = "the other nodes know this manager at 192.0.2.1: run 'pyswarm swarm advertise' here"
    assert node.control is not None
    node.control.list_error = Leaderless("The swarm does not have a leader.")
    for error, said in (("", ""), (remedy, f" On this host: {remedy}.")):
        node.state = replace(node.state, error=error)
        status, answer = await swarm("GET", "/services")
        assert (status, answer["message"]) == (503, f"The swarm does not have a leader.{said}")
