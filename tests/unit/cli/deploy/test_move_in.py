"""How the files of a project are compared with its containers of Docker Compose, and pointed at their data."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from support.container_labels import compose_labels
from support.project_files import in_shop, loaded, web  # noqa: F401 - a fixture

from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.project.model import MovedIn, Project
from pyswarm.cli.deploy.move_in.guard import require_no_writers
from pyswarm.cli.deploy.move_in.mounts import match_mounts, with_moved_data
from pyswarm.cli.deploy.move_in.old_project.containers import OldProject, _in_start_order
from pyswarm.cli.deploy.move_in.old_project.way_back import has_left
from pyswarm.cli.deploy.move_in.record import MoveInRecord, OldContainer
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.foreign import (
    COMPOSE_SERVICE_LABEL,
    ForeignContainer,
    ForeignHost,
    ForeignMount,
    ForeignQuery,
)
from pyswarm.common.docker.labels import NETWORK_LABEL

ANONYMOUS = "a" * 64


def with_volumes(shop: Path, *volumes: str) -> Project:
    text = web(f"volumes: {list(volumes)}") + "volumes: {data: {}}\n"
    return loaded({"compose.yaml": text}, {"PWD": str(shop)})


def container(*mounts: ForeignMount) -> ForeignContainer:
    return ForeignContainer("c", "old", "running", labels={COMPOSE_SERVICE_LABEL: "web"}, mounts=mounts)


def test_mounts_correspond_by_their_target(shop: Path) -> None:
    project = with_volumes(shop, "data:/named", "/anonymous", "./db:/db", "./site:/site:ro", "${PWD}/up:/up:ro")
    old = container(
        ForeignMount("volume", "shop_data", "/named"),
        ForeignMount("volume", ANONYMOUS, "/anonymous"),
        ForeignMount("volume", "b" * 64, "/image"),
        *(ForeignMount("bind", f"/srv/shop/{name}", f"/{name}", name == "db") for name in ("db", "site", "up")),
    )
    matched = match_mounts(project, old, ["/image"])
    assert (matched.named, matched.anonymous) == ({"/named": "shop_data"}, {"/anonymous": ANONYMOUS})
    assert (matched.of_image, matched.differing) == ({"/image": "b" * 64}, [])
    assert [(mount.portable, mount.server_path, mount.can_be_sent) for mount in matched.relative] == [
        ("./db", "/srv/shop/db", False), ("./site", "/srv/shop/site", True), ("./up", "/srv/shop/up", False),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("volumes", "old"),
    [
        (["data:/data"], ForeignMount("volume", "other_data", "/data")),
        (["data:/data"], ForeignMount("bind", "/srv/data", "/data")),
        (["/mnt/data:/data"], ForeignMount("bind", "/srv/data", "/data")),
        ([], ForeignMount("volume", "shop_data", "/data")),
    ],
)
def test_other_data_than_the_files_name_is_noticed(shop: Path, volumes: list[str], old: ForeignMount) -> None:
    assert match_mounts(with_volumes(shop, *volumes), container(old), ["/data"]).differing == ["/data"]


@pytest.mark.parametrize("is_on_server", [False, True])
def test_every_copy_mounts_the_servers_data(shop: Path, is_on_server: bool) -> None:
    server = str(shop) if is_on_server else "/srv/shop"
    project = with_volumes(shop, "./db:/db", "${PWD}/db/wal:/wal:ro", "./dbx:/new", "/anonymous", "/srv/x:/x")
    moved = MovedIn({"./db": f"{server}/db"}, {"web": {"/anonymous": ANONYMOUS}}, (), is_finished=True)
    translation = translate(with_moved_data(project, moved))
    mounts = translation.stack.services[0]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    sources = {mount["Target"]: mount["Source"] for mount in mounts}
    assert sources.pop("/new").startswith("shop_dbx-")
    assert sources == {"/db": f"{server}/db", "/wal": f"{server}/db/wal", "/anonymous": ANONYMOUS, "/x": "/srv/x"}
    assert translation.stack.services[0]["Labels"]["pyswarm.compose.moved-in"] == "shop"
    assert not any("write ./" in notice for notice in translation.notices)


@pytest.mark.parametrize(
    ("mount", "is_refused"),
    [
        (ForeignMount("volume", "shop_data", "/x"), True),
        (ForeignMount("volume", "shop_data", "/x", is_writable=False), False),
        (ForeignMount("bind", "/srv/data", "/var/lib/postgresql/data"), True),
        (ForeignMount("bind", "/srv/data", "/media"), False),
    ],
)
def test_another_writer_of_a_volume_or_a_database_is_refused(mount: ForeignMount, is_refused: bool) -> None:
    hosts = [ForeignHost("id", "h2", containers=(container(mount),))]
    query = ForeignQuery("shop", ("shop_data",), ("/srv/data",))
    if not is_refused:
        require_no_writers(hosts, query)
        return
    with pytest.raises(CliError, match=r"old on h2 writes to .* run 'docker stop old' there first"):
        require_no_writers(hosts, query)


def test_the_same_service_under_another_projects_name_is_refused(shop: Path) -> None:
    old = container(ForeignMount("bind", "/srv/config", "/config"), ForeignMount("bind", "/srv/media", "/media"))
    hosts = [ForeignHost("id", "h2", containers=(replace(old, labels=compose_labels("a")),))]
    query = ForeignQuery("shop", (), ("/srv/media",))
    second = with_volumes(shop, "/srv/config2:/config", "/srv/media:/media")
    require_no_writers(hosts, query, second.model["services"])
    same = with_volumes(shop, "/srv/config/:/config", "/srv/media:/media")
    with pytest.raises(CliError, match="move that in with -p a and --move-in"):
        require_no_writers(hosts, query, same.model["services"])


@pytest.mark.parametrize(
    ("name", "node_id", "expected"),
    [("shop_data", "h3", True), ("/srv/shop", "h3", True), ("shop_data", "h2", False), ("shop_new", "h3", False)],
)
def test_there_is_no_way_back_to_data_that_has_failed_over(name: str, node_id: str, expected: bool) -> None:
    old = container(ForeignMount("volume", "shop_data", "/a"), ForeignMount("bind", "/srv/shop/db", "/b"))
    home = ForeignHost("h2", "h2", containers=(replace(old, labels=compose_labels("shop")),))
    volume = {"Name": name, "Pyswarm": {"NodeID": node_id, "Claims": [{"ServiceName": "shop_web"}]}}
    client: Any = SimpleNamespace(get=lambda _path: {"Volumes": [volume]})
    assert has_left(client, "shop", home) is expected


@pytest.mark.parametrize("service_id", ["id", ""])
@pytest.mark.parametrize("stack", ["shop", "shop_old"])
def test_the_data_of_a_similar_project_does_not_bar_the_way_back(stack: str, service_id: str) -> None:
    old = container(ForeignMount("bind", "/srv", "/a"))
    home = ForeignHost("h2", "h2", containers=(replace(old, labels=compose_labels("shop")),))
    details = {"NodeID": "h3", "Claims": [{"ServiceID": service_id, "ServiceName": "shop_old_db"}]}
    labels = None if service_id else {"com.pyswarm.stacks": f'["{stack}"]'}
    answers = {
        "/pyswarm/volumes": {"Volumes": [{"Name": "/srv", "Labels": labels, "Pyswarm": details}]},
        "/services": [{"ID": "id", "Spec": {"Labels": {"com.docker.stack.namespace": stack}}}],
    }
    client: Any = SimpleNamespace(get=answers.get)
    assert has_left(client, "shop", home) is (stack == "shop")


@pytest.mark.parametrize(
    ("labels", "changes"),
    [({NETWORK_LABEL: "overlay"}, ["DELETE /networks/found", "POST /networks/create"]), (None, [])],
)
def test_the_way_back_replaces_a_network_only_if_it_is_the_swarms(
    shop: Path, labels: dict[str, str] | None, changes: list[str]
) -> None:
    answers = {
        "/networks": [{"Name": "shop_default", "Id": "found", "Labels": labels}],
        "/networks/create": {"Id": "new"},
        "/version": {"ApiVersion": "1.41"},
    }
    requests = []

    def request(method: str, path: str, *_arguments: object, **_options: object) -> Any:
        endpoint = path.removeprefix("/pyswarm/nodes/n1/engine")
        requests.append(f"{method} {endpoint}")
        return answers.get(endpoint)

    client: Any = SimpleNamespace(request=request, delete=lambda path: request("DELETE", path))
    bridge = {"Name": "shop_default", "Labels": {"com.docker.compose.project": "shop"}}

    OldProject(client, with_volumes(shop), MoveInRecord("n1", (), (bridge,), {}, {}, ())).restore()

    assert [line for line in requests if not line.startswith("GET")] == changes


def test_a_stop_ends_with_an_inspection_which_waits_until_the_engine_has_recorded_it(shop: Path) -> None:
    requests = []

    def request(_method: str, path: str, *_arguments: object, **_options: object) -> None:
        requests.append(path.removeprefix("/pyswarm/nodes/n1/engine"))

    client: Any = SimpleNamespace(request=request, another=lambda _timeout_s: client, close=lambda: None)
    container = OldContainer(
        "c1", "shop-web-1", "web", was_running=True, restart_policy={"Name": "no"}, networks={}
    )

    OldProject(client, with_volumes(shop), MoveInRecord("n1", (container,), (), {}, {}, ())).stop()

    assert requests == ["/containers/c1/stop", "/containers/c1/json"]


def test_containers_in_a_cycle_of_disabled_services_start_last(shop: Path) -> None:
    text = """
services:
  web: {image: web}
  first: {image: tool, profiles: [tools], depends_on: [second]}
  second: {image: tool, profiles: [tools], depends_on: [first]}
"""
    project = loaded({"compose.yaml": text}, {"PWD": str(shop)})
    first, server = (OldContainer(name, name, name, True, {}, {}) for name in ("first", "web"))
    assert _in_start_order(project, [first, server]) == [[server], [first]]
