"""Networks of the cluster and of the engine in the HTTP API, with a fake cluster."""

import json
from typing import Any
from urllib.parse import quote, unquote

import pytest
from msgspec.structs import replace
from support.requests import SPEC, Api

from pyswarm.common.errors import StillStopping
from pyswarm.common.network.interfaces import INTERFACE_OPTION
from pyswarm.common.types import Task, TaskNetwork
from pyswarm.manager.control.networks import STOPPING_TIMEOUT_S


@pytest.fixture
def swarm(manager_api: Api) -> Api:
    return manager_api


async def test_networks_of_the_cluster_and_of_the_engine_are_listed_once(swarm: Api) -> None:
    body = {
        "Name": "app",
        "Driver": "overlay",
        "Attachable": True,
        "CheckDuplicate": True,
        "IPAM": {"Driver": "default", "Options": {}, "Config": [{"Subnet": "10.9.0.0/24"}]},
        "EnableIPv6": False,
        "Scope": "",
        "Ingress": False,
        "ConfigFrom": None,
    }
    status, created = await swarm("POST", "/networks/create", body)
    assert status == 201
    labels = {"com.pyswarm.network.id": created["Id"]}
    containers = {"c1": {"Name": "web.1", "IPv4Address": "10.9.0.3/24"}}
    swarm.rig.engine.networks.append(
        {"Name": "app", "Id": "a" * 64, "Driver": "bridge", "Labels": labels, "Containers": containers}
    )
    listed = (await swarm("GET", "/networks"))[1]
    assert sorted((n["Name"], n["Scope"]) for n in listed) == [("app", "swarm"), ("bridge", "local")]
    by_scope = quote('{"scope":["swarm"]}')
    assert "app" in [n["Name"] for n in (await swarm("GET", f"/networks?filters={by_scope}"))[1]]
    for ref in ("app", created["Id"], created["Id"][:5]):
        found = (await swarm("GET", f"/networks/{ref}?scope="))[1]
        assert (found["Id"], found["Scope"], found["Containers"]) == (created["Id"], "swarm", containers)
    assert (await swarm("GET", "/networks/bridge"))[1]["Id"] == "b" * 64
    assert (await swarm("GET", "/networks/nothing?scope=swarm"))[0] == 404
    swarm.rig.engine.networks.append({"Name": "mynet", "Id": "c" * 64, "Driver": "bridge", "Labels": {}})
    status, answer = await swarm("GET", "/networks/mynet?scope=swarm")
    assert (status, answer["message"][:46]) == (404, "The network mynet cannot be used with services")
    # The bridge of a removed network exists for a moment longer.
    swarm.rig.engine.networks.append({"Name": "old", "Id": "d" * 64, "Driver": "bridge", "Labels": labels})
    assert (await swarm("GET", "/networks/old?scope=swarm"))[1]["message"] == "network old not found"
    # The stock client asks for these before it names them in a service.
    for name in ("bridge", "host", "none"):
        found = (await swarm("GET", f"/networks/{name}?scope=swarm"))[1]
        assert (found["Name"], found["Id"], found["Scope"]) == (name, name, "swarm")
    assert (await swarm("GET", "/networks/nope"))[0] == 404

    await swarm("POST", "/services/create", {**SPEC, "Networks": [{"Target": created["Id"]}]})
    tasks = (await swarm("GET", "/tasks"))[1]
    assert {t["NetworksAttachments"][0]["Addresses"][0] for t in tasks} == {"10.0.1.2/24", "10.0.1.3/24"}
    peers = (await swarm("GET", "/networks/app"))[1]["Peers"]
    assert peers == [{"Name": swarm.rig.node.state.node_id[:12], "IP": "10.99.0.1"}]
    assert (await swarm("DELETE", "/networks/app"))[0] == 400
    await swarm("DELETE", "/services/web")
    assert (await swarm("DELETE", "/networks/app")) == (204, None)


def bridge(name: str, made: str = "2026-05-01T12:00:00.123456789Z", **labels: str) -> dict[str, Any]:
    """An engine's network."""
    return {
        "Name": name,
        "Id": name.encode().hex().ljust(64, "0"),
        "Created": made,
        "Driver": "bridge",
        "Scope": "local",
        "Labels": labels,
    }


@pytest.mark.parametrize(("stop_s", "status"), [(95, 204), (1000, 400)])
async def test_removing_a_network_outlasts_the_grace_period_of_its_tasks(
    swarm: Api, monkeypatch: pytest.MonkeyPatch, stop_s: float, status: int
) -> None:
    network_id = (await swarm("POST", "/networks/create", {"Name": "app", "Driver": "overlay"}))[1]["Id"]
    task = Task(id="t1", networks=(TaskNetwork(network_id=network_id),), stop_grace_ns=90 * 10**9)
    swarm.rig.control.tasks[task.id] = task
    waited_s = 0.0

    async def remove_as_the_leader(_ref: str) -> None:
        nonlocal waited_s
        waited_s += STOPPING_TIMEOUT_S
        if waited_s < stop_s:
            raise StillStopping("network app is in use by task web.1 (still stopping)")

    monkeypatch.setattr(swarm.rig.control, "remove_network", remove_as_the_leader)
    monkeypatch.setattr(swarm.rig.backend.clock, "monotonic", lambda: waited_s)
    assert (await swarm("DELETE", "/networks/app"))[0] == status
    assert 90 <= waited_s <= 90 + 2 * STOPPING_TIMEOUT_S


async def test_pruning_removes_networks_that_no_service_uses(swarm: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    ids = {}
    for name, labels in (("used", {}), ("idle", {"a": "b"}), ("other", {"a": "c"})):
        body = {"Name": name, "Driver": "overlay", "Labels": labels}
        ids[name] = (await swarm("POST", "/networks/create", body))[1]["Id"]
    await swarm("POST", "/services/create", {**SPEC, "Networks": [{"Target": ids["used"]}]})
    asked = []
    remove = swarm.rig.control.remove_network

    async def spy(ref: str) -> None:
        asked.append(ref)
        await remove(ref)

    # The manager waits for tasks that are stopping, so it must be asked.
    monkeypatch.setattr(swarm.rig.control, "remove_network", spy)

    by_label = quote('{"label":{"a=b":true}}')
    assert await swarm("POST", f"/networks/prune?filters={by_label}") == (200, {"NetworksDeleted": ["idle"]})
    for until, gone in (("2020-01-01T00:00:00Z", None), ("2100-01-01T00:00:00Z", ["other"])):
        by_time = quote(json.dumps({"until": [until]}))
        assert await swarm("POST", f"/networks/prune?filters={by_time}") == (200, {"NetworksDeleted": gone})
    assert await swarm("POST", "/networks/prune") == (200, {"NetworksDeleted": None})
    assert "used" in [n["Name"] for n in (await swarm("GET", "/networks"))[1]]
    assert asked == [ids["idle"], ids["other"]]


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({}, ["new", "old"]),
        ({"label": ["a"]}, ["old"]),
        ({"label!": ["a=b"]}, ["new"]),
        ({"label!": ["a", "c"]}, ["new"]),
        ({"until": ["2026-06-01T00:00:00Z"]}, ["old"]),
    ],
)
async def test_pruning_on_a_worker_removes_only_unused_networks_of_its_users(
    api: Api, filters: dict[str, list[str]], expected: list[str]
) -> None:
    api.rig.node.become("worker")
    spared = [
        bridge("app", **{"com.pyswarm.network.id": "n" * 25}),
        bridge("docker_gwbridge", **{"com.pyswarm.egress": ""}),
        {**bridge("template", a="b"), "ConfigOnly": True},
    ]
    api.rig.engine.networks += [*spared, bridge("new", made="2026-07-01T12:00:00Z"), bridge("old", a="b")]
    path = f"/networks/prune?filters={quote(json.dumps(filters))}"
    assert await api("POST", path) == (200, {"NetworksDeleted": expected})
    assert [n for n in spared if n not in api.rig.engine.networks] == []


@pytest.mark.parametrize(
    ("until", "error"),
    [
        (["1h", "2h"], "more than one until filter specified"),
        (["soon"], 'failed to parse value as time or duration: "soon"'),
    ],
)
async def test_pruning_refuses_invalid_times_with_dockers_message(api: Api, until: list[str], error: str) -> None:
    path = f"/networks/prune?filters={quote(json.dumps({'until': until}))}"
    assert await api("POST", path) == (400, {"message": error})


async def test_a_worker_shows_the_bridge_of_a_cluster_network_as_that_network(api: Api) -> None:
    api.rig.node.become("worker")
    labels = {"com.pyswarm.network.id": "n" * 25}
    api.rig.engine.networks.append(
        {"Name": "app", "Id": "a" * 64, "Driver": "bridge", "Scope": "local", "Labels": labels}
    )
    for found in (
        (await api("GET", "/networks"))[1][1],
        (await api("GET", "/networks/"))[1][1],
        (await api("GET", "/networks/app"))[1],
        (await api("GET", f"/networks/{'a' * 64}"))[1],
    ):
        assert (found["Id"], found["Scope"], found["Driver"], found["Labels"]) == (
            "n" * 25,
            "swarm",
            "overlay",
            {},
        )
    assert (await api("DELETE", "/networks/app"))[0] == 503


async def test_networks_of_the_engine_can_be_used_without_a_leader(swarm: Api) -> None:
    swarm.rig.engine.networks += [bridge("mine"), bridge("idle")]
    swarm.rig.leaderless = True
    assert [n["Name"] for n in (await swarm("GET", "/networks"))[1]] == ["bridge", "mine", "idle"]
    assert await swarm("GET", "/networks?whole=1") == (503, {"message": "nobody leads"})
    assert (await swarm("GET", "/networks/mine"))[1]["Driver"] == "bridge"
    # Clients that create a missing network must first be told that it is missing.
    assert (await swarm("GET", "/networks/new"))[0] == 404
    assert (await swarm("DELETE", f"/networks/{bridge('idle')['Id'][:12]}"))[0] == 204
    on_it = {"Image": "x", "HostConfig": {"NetworkMode": "mine"}}
    for method, path, body in (
        ("POST", "/v1.41/networks/create", {"Name": "new", "Driver": "bridge"}),
        ("POST", "/v1.41/containers/create", on_it),
        ("POST", "/v1.41/networks/mine/connect", {"Container": "c"}),
    ):
        assert (await swarm(method, path, body))[0] == 201
        assert swarm.rig.engine.seen[-1][:2] == (method, path)
    assert await swarm("POST", "/networks/prune") == (200, {"NetworksDeleted": ["mine"]})


async def test_without_a_leader_networks_of_the_cluster_are_not_treated_as_the_engines(swarm: Api) -> None:
    for name in ("here", "elsewhere"):
        body = {"Name": name, "Driver": "overlay", "Attachable": True}
        network_id = (await swarm("POST", "/networks/create", body))[1]["Id"]
        if name == "here":
            labels = {"com.pyswarm.network.id": network_id}
            swarm.rig.engine.networks.append({"Name": name, "Id": "a" * 64, "Driver": "bridge", "Labels": labels})
        swarm.rig.leaderless = True
        for ref in (name, network_id, network_id[:12]):
            for method, path, asked in (
                ("GET", f"/networks/{ref}", None),
                ("DELETE", f"/networks/{ref}", None),
                ("POST", f"/networks/{ref}/connect", {"Container": "c"}),
                ("POST", "/containers/create", {"Image": "x", "HostConfig": {"NetworkMode": ref}}),
            ):
                assert await swarm(method, path, asked) == (503, {"message": "nobody leads"})
        assert (await swarm("POST", "/networks/create", {"Name": name, "Driver": "bridge"}))[0] == 409
        swarm.rig.leaderless = False
    assert swarm.rig.engine.seen == []


async def test_unsupported_network_options_are_refused_by_name(swarm: Api) -> None:
    for extra, name in (
        ({"EnableIPv6": True}, "EnableIPv6"),
        ({"ConfigOnly": True}, "ConfigOnly"),
        ({"IPAM": {"Driver": "mine"}}, "IPAM driver mine"),
    ):
        status, answer = await swarm("POST", "/networks/create", {"Name": "x", "Driver": "overlay", **extra})
        assert status == 400
        assert answer["message"].endswith(f"{name} is not supported by this version of pyswarm")
    assert (await swarm("POST", "/networks/create", {"Name": "bridge", "Driver": "overlay"}))[0] == 403


async def test_a_network_of_the_cluster_cannot_have_the_name_of_one_of_the_engine(swarm: Api) -> None:
    swarm.rig.engine.networks.append({"Name": "mine", "Id": "m" * 64, "Driver": "bridge", "Scope": "local"})
    assert (await swarm("POST", "/networks/create", {"Name": "app", "Driver": "overlay"}))[0] == 201
    for name, driver in (("mine", "overlay"), ("app", "overlay"), ("app", "bridge"), ("app", "")):
        status, answer = await swarm("POST", "/networks/create", {"Name": name, "Driver": driver})
        assert (status, answer) == (409, {"message": f"network with name {name} already exists"})
    assert sorted(n["Name"] for n in (await swarm("GET", "/networks"))[1]) == ["app", "bridge", "mine"]


async def asks_for_the_mac_address(swarm: Api, config: dict[str, Any]) -> None:
    """With the first version of the engine's API that accepts one; an address from the user has precedence."""
    engine = swarm.rig.engine
    for newest, version, connecting in (("1.44", "1.44", "1.44"), ("1.54", "1.54", "1.54")):
        engine.newest_api = newest
        await swarm("GET", "/info")
        engine.seen.clear()
        assert (await swarm("POST", "/containers/create", {**config, "MacAddress": "02:00:00:00:00:07"}))[0] == 201
        assert (await swarm("POST", "/networks/open/connect", {"Container": "c"}))[0] == 200
        (_, create, made), _, _, (_, connect, connected) = engine.seen
        assert (create, connect) == (f"/v{version}/containers/create", f"/v{connecting}/networks/open/connect")
        wanted = json.loads(made)["NetworkingConfig"]["EndpointsConfig"]["open"]
        assert wanted["MacAddress"] == "02:00:00:00:00:07"
        assert json.loads(connected)["EndpointConfig"]["MacAddress"] == "02:42:0a:00:01:09"


async def test_a_container_on_an_attachable_network_has_its_address_from_the_cluster(swarm: Api) -> None:
    await swarm("POST", "/networks/create", {"Name": "closed", "Driver": "overlay"})
    refused = {"Image": "x", "HostConfig": {"NetworkMode": "closed"}}
    status, answer = await swarm("POST", "/containers/create", refused)
    assert (status, "network closed not manually attachable" in answer["message"]) == (403, True)
    assert swarm.rig.engine.seen == []

    await swarm("POST", "/networks/create", {"Name": "open", "Driver": "overlay", "Attachable": True})
    config = {
        "Image": "x",
        "Hostname": "box",
        "HostConfig": {"NetworkMode": "open", "Dns": ["192.0.2.53"]},
        "NetworkingConfig": {"EndpointsConfig": {"open": {"Aliases": ["db"]}}},
    }
    assert (await swarm("POST", "/containers/create?name=mine", config))[0] == 201
    (asked,) = swarm.rig.node.attached
    assert (asked.network, asked.names, asked.nameservers) == ("open", ("mine", "db"), ("192.0.2.53",))
    assert asked.hostname == "box"
    (_, path, made), (_, connected, _) = swarm.rig.engine.seen
    assert (path, connected) == (
        "/v1.41/containers/create?name=mine",
        "/v1.41/networks/docker_gwbridge/connect",
    )
    sent = json.loads(made)
    assert sent["HostConfig"] == {"NetworkMode": "open", "Dns": ["169.254.53.53"]}
    assert sent["NetworkingConfig"]["EndpointsConfig"] == {
        "open": {
            "Aliases": ["db"],
            "IPAMConfig": {"IPv4Address": "10.0.1.9"},
            "MacAddress": "02:42:0a:00:01:09",
        }
    }
    assert swarm.rig.node.detached == ["place1"], "the agent need not wait for the container any longer"

    await asks_for_the_mac_address(swarm, config)

    two = {**config, "NetworkingConfig": {"EndpointsConfig": {"open": {}, "bridge": {}}}}
    status, answer = await swarm("POST", "/v1.43/containers/create", two)
    assert (status, "created on one network" in answer["message"]) == (400, True)
    ipv6 = {"open": {"IPAMConfig": {"IPv6Address": "fd00::1"}}}
    status, _ = await swarm(
        "POST", "/containers/create", {**config, "NetworkingConfig": {"EndpointsConfig": ipv6}}
    )
    assert status == 400


async def test_a_container_can_be_made_from_the_settings_that_another_one_shows(swarm: Api) -> None:
    engine, node = swarm.rig.engine, swarm.rig.node
    ids = {}
    for name in ("front", "back"):
        body = {"Name": name, "Driver": "overlay", "Attachable": True}
        ids[name] = (await swarm("POST", "/networks/create", body))[1]["Id"]

    async def create(config: dict[str, Any]) -> Any:
        engine.seen.clear()
        assert (await swarm("POST", "/v1.41/containers/create", config))[0] == 201
        return json.loads(engine.seen[0][2])

    old = await create({"Image": "x", "HostConfig": {"NetworkMode": "front", "Dns": ["192.0.2.53"]}})
    shown = {"NetworkID": ids["back"], "IPAMConfig": {"IPv4Address": "10.0.2.7"}, "Aliases": ["db"]}
    # These programs begin with any of the container's networks, whatever its mode is.
    new = await create({**old, "NetworkingConfig": {"EndpointsConfig": {"back": shown}}})
    assert "NetworkID" not in new["NetworkingConfig"]["EndpointsConfig"]["back"]
    assert [(asked.network, asked.addr, asked.nameservers) for asked in node.attached] == [
        ("front", "", ("192.0.2.53",)),
        ("back", "10.0.2.7", ("192.0.2.53",)),
    ]
    await create({**old, "NetworkingConfig": {"EndpointsConfig": {"docker_gwbridge": {}}}})
    assert len(node.attached) == 2

    connection = {"Container": "c", "EndpointConfig": shown}
    assert (await swarm("POST", f"/networks/{ids['back']}/connect", connection))[0] == 200
    assert json.loads(engine.seen[-1][2])["EndpointConfig"].keys() == {"IPAMConfig", "Aliases", "MacAddress"}
    assert node.detached == ["place1", "place2", "place3"]

    without_servers = await create({**old, "HostConfig": {"NetworkMode": "front"}})
    assert (node.attached[-1].nameservers, without_servers["Labels"]) == ((), {})

    resolver = old["HostConfig"]["Dns"][-1]
    edited = await create({**old, "HostConfig": {"NetworkMode": "front", "Dns": [resolver, "192.0.2.54"]}})
    assert node.attached[-1].nameservers == ("192.0.2.53", "192.0.2.54")
    await create(edited)
    assert node.attached[-1].nameservers == ("192.0.2.53", "192.0.2.54")

    # A container that began on an internal network has that network's gateway before the resolver.
    internal = await create({"Image": "x", "HostConfig": {"NetworkMode": "front", "Dns": ["10.0.9.1", resolver]}})
    assert internal["Labels"] == {}


@pytest.mark.parametrize(
    ("own", "egress"), [("", {}), ("eth1", {}), ("lan0", {}), ("eth0", {"DriverOpts": {INTERFACE_OPTION: "eth1"}})]
)
async def test_the_egress_interface_of_a_container_is_named_only_if_the_user_takes_eth0(
    swarm: Api, own: str, egress: dict[str, Any]
) -> None:
    await swarm("POST", "/networks/create", {"Name": "open", "Driver": "overlay", "Attachable": True})
    options = {INTERFACE_OPTION: own} if own else {}
    networking = {"EndpointsConfig": {"open": {"DriverOpts": options}}}
    config = {"Image": "x", "HostConfig": {"NetworkMode": "open"}, "NetworkingConfig": networking}

    assert (await swarm("POST", "/containers/create", config))[0] == 201

    (_, _, made), (_, _, connected) = swarm.rig.engine.seen
    assert json.loads(made)["NetworkingConfig"]["EndpointsConfig"]["open"]["DriverOpts"] == options
    assert json.loads(connected)["EndpointConfig"] == egress


async def test_containers_show_the_ids_that_their_networks_have_in_the_api(swarm: Api) -> None:
    """Docker Compose recreates a container if they differ."""

    def container(network_id: str) -> dict[str, Any]:
        return {
            "NetworkSettings": {"Networks": {"app": {"NetworkID": network_id}, "bridge": {"NetworkID": "b" * 64}}}
        }

    engine = swarm.rig.engine
    for bridge_id, cluster_id in (("a" * 64, "n" * 25), ("c" * 64, "m" * 25)):
        engine.networks[1:] = [{"Name": "app", "Id": bridge_id, "Labels": {"com.pyswarm.network.id": cluster_id}}]
        engine.answers = {"/containers/json": [container(bridge_id)], "/containers/c1/json": container(bridge_id)}
        assert await swarm("GET", "/containers/json") == (200, [container(cluster_id)])
        assert await swarm("GET", "/containers/c1/json") == (200, container(cluster_id))
        for wanted in ([cluster_id, "bridge"], {cluster_id[:12]: True, "bridge": True}):
            await swarm("GET", f"/containers/json?all=1&filters={quote(json.dumps({'network': wanted}))}")
            path, _, sent = engine.seen[-1][1].partition("&filters=")
            assert path.endswith("/containers/json?all=1")
            assert list(json.loads(unquote(sent))["network"]) == [bridge_id, "bridge"]


async def test_a_timeout_without_a_text_is_named(swarm: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def time_out(*_args: object) -> None:
        raise TimeoutError

    monkeypatch.setattr(swarm.rig.control, "get_network", time_out)
    message = "the request could not be completed: TimeoutError"
    assert await swarm("GET", "/networks/app") == (503, {"message": message})


async def worker_with_engine_network(api: Api, cluster_network: str) -> None:
    """Makes the node a worker with one attachable network, and an engine's network whose ID begins with ``db``."""
    api.rig.node.become("manager")
    await api("POST", "/networks/create", {"Name": cluster_network, "Driver": "overlay", "Attachable": True})
    api.rig.node.state = replace(api.rig.node.state, role="worker")
    api.rig.backend._access.forget()
    api.rig.engine.networks.append({**bridge("mine"), "Id": "db".ljust(64, "0")})


async def test_a_worker_prefers_a_cluster_networks_name_to_a_short_prefix_of_an_id(api: Api) -> None:
    await worker_with_engine_network(api, "db")
    for ref in ("db", "db0", "db0000000000", "mine"):
        assert (await api("POST", "/containers/create", {"Image": "x", "HostConfig": {"NetworkMode": ref}}))[
            0
        ] == 201
    assert [options.network for options in api.rig.node.attached] == ["db"]


@pytest.mark.parametrize("first", ["db", "app"])
async def test_a_worker_takes_a_short_prefix_of_an_id_beside_a_cluster_network(api: Api, first: str) -> None:
    await worker_with_engine_network(api, "app")
    api.rig.engine.newest_api = "1.44"
    await api("GET", "/info")
    config = {
        "Image": "x",
        "HostConfig": {"NetworkMode": first},
        "NetworkingConfig": {"EndpointsConfig": {"db": {}, "app": {}}},
    }
    assert (await api("POST", "/v1.44/containers/create", config))[0] == 201
    assert [options.network for options in api.rig.node.attached] == ["app"]


async def test_the_keys_of_a_container_on_a_cluster_network_may_have_any_letter_case(swarm: Api) -> None:
    await swarm("POST", "/networks/create", {"Name": "app", "Driver": "overlay", "Attachable": True})
    body = {
        "image": "x",
        "labels": {"a": "b"},
        "hostConfig": {"networkMode": "app", "dns": [], "memory": 7},
        "networkingConfig": {"endpointsConfig": {"app": {"aliases": ["db"], "networkId": "old", "gwPriority": 1}}},
    }
    assert (await swarm("POST", "/containers/create", body))[0] == 201
    made = next(json.loads(data) for _, path, data in swarm.rig.engine.seen if "/containers/create" in path)
    assert made.keys() == {"image", "Labels", "HostConfig", "NetworkingConfig"}
    assert (made["Labels"], made["HostConfig"].keys()) == ({"a": "b"}, {"NetworkMode", "Dns", "memory"})
    assert made["HostConfig"]["Dns"]
    (settings,) = made["NetworkingConfig"]["EndpointsConfig"].values()
    assert settings.keys() == {"Aliases", "gwPriority", "IPAMConfig", "MacAddress"}
    swarm.rig.engine.answers["/containers/c/json"] = {"Id": "c" * 64, "Name": "/c"}
    connection = {"container": "c", "endpointConfig": {"aliases": ["db"]}}
    assert (await swarm("POST", "/networks/app/connect", connection))[0] == 200
    connected = json.loads(swarm.rig.engine.seen[-1][2])
    assert connected["EndpointConfig"].keys() == {"Aliases", "IPAMConfig", "MacAddress"}
