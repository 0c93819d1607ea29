"""``/volumes`` of a manager and a worker, in Docker's JSON, and ``pyswarm volume``."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from msgspec.structs import replace
from support.env import require_binary
from support.gateway_fakes import Rig, run, running_gateway
from yarl import URL

from pyswarm.common.docker.labels import STACK_LABEL, VOLUME_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import VolumeClaim, VolumeInfo, VolumePrune
from pyswarm.common.types.copies import CopyState
from pyswarm.common.types.volume import ANONYMOUS_LABEL


class Api:
    """Requests to a manager's gateway; h2 is another host of its swarm."""

    def __init__(self, rig: Rig, session: aiohttp.ClientSession) -> None:
        self.rig = rig
        self._session = session

    async def __call__(self, method: str, path: str, body: Any = None, agent: str = "") -> tuple[int, Any]:
        data, headers = None if body is None else json.dumps(body), {"User-Agent": agent}
        url = URL(f"http://x{path}", encoded=True)
        async with self._session.request(method, url, data=data, headers=headers) as reply:
            text = await reply.read()
            return reply.status, json.loads(text) if text.strip() else None

    def has(self, hostname: str, name: str, **fields: Any) -> None:
        control = self.rig.control
        node = next(n for n in control.nodes.values() if n.description.hostname == hostname)
        control.volumes.append(
            VolumeInfo(
                node_id=node.id,
                hostname=hostname,
                name=name,
                driver="local",
                scope="local",
                mountpoint=f"/var/lib/docker/volumes/{name}/_data",
                created_at="2026-05-01T12:00:00Z",
                state=CopyState.CURRENT if fields.get("claims") else CopyState.UNMANAGED,
                **fields,
            )
        )


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        made = Api(rig, session)
        await made("POST", "/swarm/init", {})
        rig.control.add_node("h2")
        made.has("h1", "data", labels={"a": "b"})
        made.has("h2", "data", claims=(VolumeClaim("s1", "db", 2),), used_by=("c1",))
        yield made


def filtered(path: str, **filters: Any) -> str:
    return f"{path}?filters={quote(json.dumps(filters))}"


async def test_a_manager_lists_the_volumes_of_its_host(api: Api) -> None:
    status, answer = await api("GET", "/v1.41/volumes")
    assert status == 200
    assert answer["Warnings"] == []
    (own,) = answer["Volumes"]
    assert {k: v for k, v in own.items() if k != "Pyswarm"} == {
        "CreatedAt": "2026-05-01T12:00:00Z",
        "Driver": "local",
        "Labels": {"a": "b"},
        "Mountpoint": "/var/lib/docker/volumes/data/_data",
        "Name": "data",
        "Options": None,
        "Scope": "local",
    }


async def test_another_host_is_reached_by_its_name(api: Api) -> None:
    (other,) = (await api("GET", filtered("/volumes", node=["h2"])))[1]["Volumes"]
    assert other["Name"] == "h2/data"
    assert other["Pyswarm"]["Claims"] == [{"ServiceID": "s1", "ServiceName": "db", "Slot": 2}]


async def test_volume_filters_work_as_those_of_the_engine(api: Api) -> None:
    api.has("h1", "database", claims=(VolumeClaim("s1", "db", 1),))
    for wanted, names in (
        ({"label": ["a=b"]}, ["data"]),
        ({"name": ["data"]}, ["data", "database"]),
        ({"name": ["^data$", "["]}, ["data"]),
        ({"name": ["^base"]}, []),
        # No container uses either volume, but a service keeps data in the other one.
        ({"dangling": ["true"]}, ["data"]),
        ({"dangling": ["false"]}, ["database"]),
    ):
        found = (await api("GET", filtered("/volumes", **wanted)))[1]["Volumes"]
        assert [volume["Name"] for volume in found] == names, wanted


async def test_an_unknown_filter_is_refused(api: Api) -> None:
    assert await api("GET", filtered("/volumes", colour=["red"])) == (
        400, {"message": "invalid filter 'colour'"},
    )  # fmt: skip


async def test_the_engine_lists_the_volumes_of_this_host_if_its_agent_is_silent(api: Api) -> None:
    api.rig.control.silent_nodes = [api.rig.node.state.node_id]
    for path in ("/v1.41/volumes", "/v1.41/volumes/new"):
        await api("GET", path)
    assert [(method, path) for method, path, _ in api.rig.engine.seen] == [
        ("GET", "/v1.41/volumes"),
        ("GET", "/v1.41/volumes/new"),
    ]
    status, answer = await api("POST", "/volumes/prune")
    assert (status, answer["message"].startswith("nothing was pruned: ")) == (503, True)


async def test_volumes_can_be_inspected_by_name_with_or_without_a_host(api: Api) -> None:
    assert (await api("GET", "/volumes/data"))[1]["Name"] == "data"
    for path in ("/volumes/h2/data", "/v1.41/volumes/h2%2Fdata"):
        assert (await api("GET", path))[1]["Name"] == "h2/data"
    assert await api("GET", "/volumes/nope") == (404, {"message": "get nope: no such volume"})
    assert (await api("GET", "/volumes/h2/nope"))[0] == 404


async def test_volumes_can_be_removed_by_name_with_or_without_a_host(api: Api) -> None:
    _, answer = await api("DELETE", "/volumes/h2/data")
    assert "volume is in use - [c1]" in answer["message"]
    assert (await api("DELETE", "/volumes/data"))[0] == 204
    assert [v.hostname for v in api.rig.control.volumes] == ["h2"]
    assert (await api("DELETE", "/volumes/data"))[0] == 404
    assert (await api("DELETE", "/volumes/data?force=1"))[0] == 204


async def test_while_the_manager_is_away_the_engine_lists_what_it_has(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def away(*_args: object, **_named: object) -> list[VolumeInfo]:
        raise Unavailable("the manager on this node does not answer")

    monkeypatch.setattr(api.rig.control, "list_volumes", away)
    await api("GET", "/v1.41/volumes")
    assert [path for _, path, _ in api.rig.engine.seen] == ["/v1.41/volumes"]
    assert (await api("POST", "/volumes/prune"))[0] == 503
    assert len(api.rig.engine.seen) == 1


async def test_prune_removes_only_unclaimed_volumes_of_this_host(api: Api) -> None:
    api.has("h1", "old", size_bytes=5000)
    api.has("h1", "db", claims=(VolumeClaim("s1", "db", 1),))
    api.has("h2", "old")
    assert await api("POST", "/volumes/prune") == (
        200, {"VolumesDeleted": ["data", "old"], "SpaceReclaimed": 5000},
    )  # fmt: skip
    assert [(v.hostname, v.name) for v in api.rig.control.volumes] == [("h2", "data"), ("h1", "db"), ("h2", "old")]


@pytest.mark.parametrize(
    ("agent", "gone"),
    [
        ("Docker-Client/20.10.24+dfsg1 (linux)", ["data", "f" * 64]),
        ("Docker-Client/28.2.2 (linux)", ["f" * 64]),
        ("docker-sdk-python/7.1.0", ["data", "f" * 64]),
    ],
)
async def test_prune_removes_only_the_volumes_that_the_client_announced_to_its_user(
    api: Api, agent: str, gone: list[str]
) -> None:
    api.has("h1", "f" * 64)
    assert (await api("POST", "/volumes/prune", agent=agent))[1]["VolumesDeleted"] == gone
    assert (await api("POST", filtered("/volumes/prune", all=["true"]), agent=agent))[0] == 200


async def test_without_a_leader_prune_keeps_named_volumes_for_newer_clients(api: Api) -> None:
    api.rig.leaderless = True
    await api("POST", "/volumes/prune", agent="Docker-Client/28.2.2 (linux)")
    assert [order.anonymous for order in api.rig.node.prune_orders] == [True]


async def test_prune_has_the_meaning_of_the_requested_api_version(api: Api) -> None:
    api.rig.engine.newest_api = "1.42"
    await api("GET", "/info")
    api.has("h1", "f" * 64)
    assert (await api("POST", "/v1.42/volumes/prune"))[1]["VolumesDeleted"] == ["f" * 64]
    assert (await api("POST", "/v1.41/volumes/prune"))[1]["VolumesDeleted"] == ["data"]
    api.has("h1", "new")
    assert (await api("POST", filtered("/volumes/prune", all=["1"])))[1]["VolumesDeleted"] == ["new"]


async def test_without_a_leader_the_engine_lists_the_volumes_of_this_host(api: Api) -> None:
    api.rig.leaderless = True
    await api("GET", "/v1.41/volumes?filters=%7B%7D")
    assert [path for _, path, _ in api.rig.engine.seen] == ["/v1.41/volumes?filters=%7B%7D"]
    assert (await api("GET", "/volumes/h2/data"))[0] == 503
    assert (await api("GET", filtered("/volumes", node=["h2"])))[0] == 503


async def test_without_a_leader_only_volumes_that_no_service_needs_are_removed(api: Api) -> None:
    api.rig.leaderless = True
    refused = (503, {"message": "nobody leads"})
    assert await api("DELETE", "/volumes/h2/data") == refused
    assert await api("DELETE", "/v1.41/volumes/data?force=1") != refused
    assert await api("POST", "/v1.41/volumes/prune") != refused
    api.has("h1", "db", claims=(VolumeClaim("s1", "db", 1),))
    assert await api("DELETE", "/volumes/db") == refused
    assert await api("POST", "/volumes/prune") == refused
    node = api.rig.node
    assert (node.removed_volumes, len(node.prune_orders), api.rig.engine.seen) == ([("data", True)], 1, [])


async def test_pyswarms_own_volume_requests_accept_a_name_and_a_node(api: Api) -> None:
    found = (await api("GET", "/pyswarm/volumes?name=data"))[1]["Volumes"]
    assert [(v["Pyswarm"]["Hostname"], v["Name"]) for v in found] == [("h1", "data"), ("h2", "data")]
    found = (await api("GET", "/pyswarm/volumes?name=data&node=h2"))[1]["Volumes"]
    assert [v["Pyswarm"]["Hostname"] for v in found] == ["h2"]
    assert (await api("DELETE", "/pyswarm/volumes/data?node=h1"))[0] == 204
    api.has("h2", "old")
    assert (await api("POST", "/pyswarm/volumes/prune?node=h2"))[1]["VolumesDeleted"] == ["h2/old"]


async def test_a_host_in_no_swarm_leaves_volumes_to_its_engine(tmp_path: Path) -> None:
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        host = Api(rig, session)
        for method, path in (
            ("GET", "/v1.41/volumes"),
            ("GET", "/v1.41/volumes/data"),
            ("DELETE", "/v1.41/volumes/data?force=1"),
            ("POST", "/v1.41/volumes/prune?filters=%7B%7D"),
        ):
            rig.engine.seen.clear()
            await host(method, path)
            assert rig.engine.seen[-1][:2] == (method, path)
        status, answer = await host("GET", "/pyswarm/volumes")
        assert (status, "not a swarm manager" in answer["message"]) == (503, True)


async def test_a_host_in_no_swarm_prunes_only_the_volumes_that_the_client_announced(tmp_path: Path) -> None:
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        host, client = Api(rig, session), "Docker-Client/28.2.2 (linux)"
        rig.engine.volumes = ["photos", "f" * 64]
        assert (await host("POST", "/volumes/prune", agent=client))[1]["VolumesDeleted"] == ["f" * 64]
        assert [path for method, path, _ in rig.engine.seen if method != "GET"] == [f"/v1.41/volumes/{'f' * 64}"]
        rig.engine.seen.clear()
        rig.engine.newest_api = "1.45"
        await host("GET", "/info")
        await host("POST", "/volumes/prune", agent=client)
        pruned = "/v1.42" + filtered("/volumes/prune", all=["false"])
        assert [path for method, path, _ in rig.engine.seen if method != "GET"] == [pruned]


OLD_ANONYMOUS, ANONYMOUS = "0" * 64, "1" * 64


@pytest.mark.parametrize(
    ("newest_api", "wanted", "gone"),
    [
        ("1.41", {}, ["photos", "scratch", OLD_ANONYMOUS, ANONYMOUS]),
        ("1.41", {"all": ["false"]}, [OLD_ANONYMOUS, ANONYMOUS]),
        ("1.45", {}, [ANONYMOUS]),
        ("1.45", {"all": ["true"]}, ["photos", "scratch", OLD_ANONYMOUS, ANONYMOUS]),
        ("1.45", {"all": ["true"], "label": ["tier=test"]}, ["scratch"]),
        ("1.45", {"all": ["true"], "label!": ["tier"]}, ["photos", OLD_ANONYMOUS, ANONYMOUS]),
    ],
)
async def test_a_prune_spares_the_volumes_of_a_swarm_that_the_host_has_left(
    api: Api, newest_api: str, wanted: dict[str, list[str]], gone: list[str]
) -> None:
    engine = api.rig.engine
    await api("POST", "/swarm/leave?force=1")
    engine.newest_api = newest_api
    await api("GET", "/info")
    own = {"Labels": {VOLUME_LABEL: "", "tier": "test"}}
    engine.volume_fields = {
        "db": own,
        "db-unsent": own,
        "db-replaced-20260501-120000": own,
        "f" * 64: {"Labels": {VOLUME_LABEL: "", ANONYMOUS_LABEL: ""}},
        "of_docker_swarm": {"Labels": {STACK_LABEL: "shop"}},
        "nas": {"Options": {"type": "nfs"}},
        "used": {},
        "photos": {"Labels": None},
        "scratch": {"Labels": {"tier": "test"}},
        OLD_ANONYMOUS: {},
        ANONYMOUS: {"Labels": {ANONYMOUS_LABEL: ""}},
    }
    engine.volumes, engine.used_volumes = list(engine.volume_fields), {"used"}
    sizes = [{"Name": name, "UsageData": {"Size": 100}} for name in engine.volumes]
    engine.answers["/system/df"] = {"Volumes": sizes}
    answer = await api("POST", filtered(f"/v{newest_api}/volumes/prune", **wanted))
    changes = [(method, path) for method, path, _ in engine.seen if method != "GET"]
    assert changes == [("DELETE", f"/v1.41/volumes/{name}") for name in gone]
    assert answer == (200, {"VolumesDeleted": gone, "SpaceReclaimed": 100 * len(gone)})


@pytest.mark.parametrize(
    ("newest_api", "wanted", "order"),
    [
        ("1.41", {}, VolumePrune()),
        ("1.41", {"all": ["false"]}, VolumePrune(anonymous=True)),
        ("1.45", {}, VolumePrune(anonymous=True, labels=(ANONYMOUS_LABEL,))),
        ("1.45", {"all": ["1"], "label": ["a=b"], "label!": ["c"]}, VolumePrune(labels=("a=b",), without=("c",))),
    ],
)
async def test_a_worker_has_its_agent_prune_all_but_the_labelled_volumes_of_the_swarm(
    api: Api, newest_api: str, wanted: dict[str, list[str]], order: VolumePrune
) -> None:
    node = api.rig.node
    node.become("worker")
    node.pruned_volumes = [VolumeInfo(name="photos", size_bytes=100)]
    api.rig.engine.newest_api = newest_api
    await api("GET", "/info")
    answer = await api("POST", filtered(f"/v{newest_api}/volumes/prune", **wanted))
    assert answer == (200, {"VolumesDeleted": ["photos"], "SpaceReclaimed": 100})
    assert node.prune_orders == [replace(order, without=(*order.without, STACK_LABEL, VOLUME_LABEL))]
    assert await api("POST", filtered("/volumes/prune", all=["x"])) == (400, {"message": "invalid filter 'all=x'"})


async def test_a_worker_has_its_agent_remove_a_volume(api: Api) -> None:
    api.rig.node.become("worker")
    assert await api("DELETE", "/v1.41/volumes/data") == (204, None)
    assert (api.rig.node.removed_volumes, api.rig.engine.seen) == ([("data", False)], [])


@pytest.mark.parametrize("has_manager", [False, True], ids=["worker", "no leader"])
async def test_without_the_leader_the_volumes_of_the_swarm_are_not_dangling(api: Api, has_manager: bool) -> None:
    if has_manager:
        api.rig.leaderless = True
    else:
        api.rig.node.become("worker")
    api.rig.node.mounted_volumes = frozenset({"uploads"})
    engine = api.rig.engine
    engine.volume_fields = {"db": {"Labels": {VOLUME_LABEL: ""}}, "photos": {}, "uploads": {}, "used": {}}
    engine.volumes, engine.used_volumes = list(engine.volume_fields), {"used"}
    assert await docker(api, "volume", "ls", "-qf", "dangling=true") == "photos\n"
    assert await docker(api, "volume", "ls", "-qf", "dangling=1") == "photos\n"
    assert await docker(api, "volume", "ls", "-qf", "dangling=false") == "db\nuploads\nused\n"


@pytest.mark.parametrize(
    "text", ["null", '{"label":null}', '{"name":{"dangling":false}}', '{"colour":["red"]}', "{", "[]"]
)
async def test_a_worker_leaves_filters_without_dangling_to_the_engine(api: Api, text: str) -> None:
    api.rig.node.become("worker")
    path = "/v1.41/volumes?filters=" + quote(text)
    await api("GET", path)
    assert api.rig.engine.seen[-1] == ("GET", path, b"")


async def test_a_worker_accepts_a_null_filter_beside_dangling(api: Api) -> None:
    api.rig.node.become("worker")
    api.rig.node.mounted_volumes = frozenset({"uploads"})
    api.rig.engine.volumes = ["photos", "uploads"]
    answer = await api("GET", "/v1.41/volumes?filters=" + quote('{"dangling":{"true":true},"name":null}'))
    assert answer == (200, {"Volumes": [{"Name": "photos"}], "Warnings": None})


async def test_a_worker_that_cannot_tell_the_volumes_of_tasks_offers_none_for_removal(api: Api) -> None:
    api.rig.node.become("worker")
    api.rig.node.mounted_volumes = Unavailable("the agent does not run")
    api.rig.engine.volumes = ["uploads"]
    refused = (503, {"message": "the agent does not run"})
    assert await api("POST", "/v1.41/volumes/prune") == refused
    assert await api("DELETE", "/v1.41/volumes/uploads") == refused
    assert await api("GET", filtered("/volumes", dangling=["true"])) == refused
    assert {method for method, _, _ in api.rig.engine.seen} == {"GET"}
    assert (await api("GET", "/v1.41/volumes"))[0] == 200


async def pyswarm(api: Api, *argv: str, code: int = 0) -> str:
    status, out, err = await run("pyswarm", *argv, PYSWARM_HOST=api.rig.host)
    assert (status, "Traceback" in err) == (code, False), f"{argv}: {status}\n{out}{err}"
    return err.strip() if code else out


async def docker(api: Api, *argv: str, code: int = 0) -> str:
    require_binary("docker")
    status, out, err = await run("docker", *argv, DOCKER_HOST=api.rig.host, DOCKER_CONFIG="/nonexistent")
    assert status == code, f"{argv}: {status}\n{out}{err}"
    return err.strip() if code else out


async def test_the_volume_command_lists_and_inspects_volumes_of_all_hosts(api: Api) -> None:
    api.has("h2", "cache", used_by=("c1", "c2"))
    assert await pyswarm(api, "volume", "ls") == (
        "DRIVER    VOLUME NAME   NODE      USED BY        USED / SIZE   LAST BACKUP   STANDBY   COPY ELSEWHERE\n"
        "local     data          h1                                                             \n"
        "local     cache         h2        2 containers                                         \n"
        "local     data          h2        db.2                                                 \n"
    )
    assert await pyswarm(api, "volume", "ls", "-q", "-f", "name=data") == "h1/data\nh2/data\n"
    assert await pyswarm(api, "volume", "ls", "--format", "{{.Node}} {{.Labels}}", "-f", "label=a") == "h1 a=b\n"
    assert "invalid filter 'colour'" in await pyswarm(api, "volume", "ls", "-f", "colour=red", code=1)
    assert await pyswarm(api, "volume", "inspect", "data", "--format", "{{.Pyswarm.Hostname}}") == "h1\nh2\n"
    assert len(json.loads(await pyswarm(api, "volume", "inspect", "h2/data"))) == 1
    missing = await pyswarm(api, "volume", "inspect", "h1/nope", code=1)
    assert missing == "Error response from daemon: get h1/nope: no such volume"


async def test_the_volume_command_warns_about_nodes_that_do_not_answer(api: Api) -> None:
    api.rig.control.silent_nodes = ["h3"]
    _, out, err = await run("pyswarm", "volume", "ls", "-q", PYSWARM_HOST=api.rig.host)
    assert (out, err) == ("h1/data\nh2/data\n", "WARNING: node h3 does not answer\n")


async def test_the_volume_command_removes_and_prunes_volumes(api: Api) -> None:
    api.has("h2", "old", size_bytes=2048)
    assert await pyswarm(api, "volume", "rm", "h1/data") == "h1/data\n"
    assert "volume is in use" in await pyswarm(api, "volume", "rm", "h2/data", code=1)
    status, out, _ = await run("pyswarm", "volume", "prune", PYSWARM_HOST=api.rig.host)
    assert (status, "Are you sure you want to continue? [y/N]" in out) == (130, True)
    assert await pyswarm(api, "volume", "prune", "-a", "-f") == (
        "Deleted Volumes:\nh2/old\n\nTotal reclaimed space: 2KiB\n"
    )
    assert await pyswarm(api, "volume", "prune", "--force") == "Total reclaimed space: 0B\n"


async def test_the_stock_client_sees_and_removes_what_is_on_this_host(api: Api) -> None:
    old = "0" * 64  # an anonymous volume
    api.has("h1", old, size_bytes=2000)
    api.has("h2", "old")
    assert await docker(api, "volume", "ls", "-q") == f"{old}\ndata\n"
    assert await docker(api, "volume", "rm", "data") == "data\n"
    assert await docker(api, "volume", "prune", "-f") == f"Deleted Volumes:\n{old}\n\nTotal reclaimed space: 2kB\n"
    assert await docker(api, "system", "prune", "--volumes", "-f") == "Total reclaimed space: 0B\n"
    assert [(v.hostname, v.name) for v in api.rig.control.volumes] == [("h2", "data"), ("h2", "old")]
    # With a host in its name, a volume of that host is shown.
    assert json.loads(await docker(api, "volume", "inspect", "h2/data"))[0]["Name"] == "h2/data"
    assert "in use" in await docker(api, "volume", "rm", "h2/data", code=1)
    assert await docker(api, "volume", "rm", "h2/old") == "h2/old\n"
