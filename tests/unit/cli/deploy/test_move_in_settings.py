"""What a project keeps of its containers when it moves in, and what the plan says about the rest."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.container_labels import compose_labels
from support.project_files import in_shop, loaded, web  # noqa: F401 - a fixture

from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.kept_settings import find_kept_settings
from pyswarm.cli.deploy.move_in.mounts import MatchedMounts
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer
from pyswarm.cli.deploy.move_in.old_project.containers import remember_container
from pyswarm.cli.deploy.move_in.plan.images import Pin
from pyswarm.cli.deploy.move_in.plan.move_plan import MovePlan
from pyswarm.cli.deploy.move_in.plan.text import difference_lines
from pyswarm.cli.deploy.move_in.record import MoveInRecord, decode_move, with_record
from pyswarm.cli.deploy.move_in.survey.find import FoundProject
from pyswarm.cli.deploy.move_in.survey.names import find_aliases
from pyswarm.cli.deploy.move_in.survey.server_paths import live_spellings
from pyswarm.cli.deploy.move_in.survey.variables import differing_variables
from pyswarm.cli.deploy.one_off.job import OneOffJob, with_job
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.foreign import ForeignContainer, ForeignHost, ForeignMount
from pyswarm.common.docker.secret_archives import MAX_BYTES

IMAGE = {"Id": "sha256:1", "Config": {"Env": ["PATH=/bin"]}}
EMPTY_RECORD = MoveInRecord("h2", (), (), {}, {}, ())


def container(
    name: str = "shop-web-1",
    service: str = "web",
    *,
    config: dict[str, Any] | None = None,
    endpoint: dict[str, Any] | None = None,
    ports: dict[str, Any] | None = None,
    release: str = "2.29.1",
) -> ServiceContainer:
    """Returns a running container on the project's default network."""
    labels = {**compose_labels("shop", service), "com.docker.compose.version": release}
    inspected = {
        "Id": name.encode().hex().ljust(64, "0"),
        "Name": f"/{name}",
        "Created": "2026-01-01T00:00:00Z",
        "Image": IMAGE["Id"],
        "State": {"Running": True},
        "Config": {"Image": "web:latest", "Env": ["PATH=/bin"], "Labels": labels, **(config or {})},
        "HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}, "RestartPolicy": {}},
        "NetworkSettings": {"Networks": {"shop_default": endpoint or {}}, "Ports": ports},
    }
    listed = ForeignContainer(name.encode().hex().ljust(64, "0"), name, "running", labels=labels)
    return ServiceContainer(listed, inspected, IMAGE, MatchedMounts([], {}, {}, {}, []))


def record_of(project: Project, *containers: ServiceContainer) -> MoveInRecord:
    return replace(
        EMPTY_RECORD,
        containers=tuple(remember_container(project, old.inspected) for old in containers),
        bridges=({"Name": "shop_default"},),
        aliases=find_aliases(project, containers),
        settings=find_kept_settings(project, containers, "node.hostname==h2"),
    )


def templates(project: Project, record: MoveInRecord) -> dict[str, Any]:
    """Returns the task template of each service of the moved project."""
    specs = translate(with_record(project, record)).stack.services
    return {spec["Name"].removeprefix("shop_"): spec["TaskTemplate"] for spec in specs}


@pytest.mark.parametrize(
    ("setting", "config", "names"),
    [
        ("environment: {A: '${A:-}', TZ: UTC}", {"Env": ["A=secret", "TZ=UTC", "PATH=/bin"]}, ["A"]),
        ("environment: [A]", {"Env": ["A=secret", "PATH=/bin"]}, ["A"]),
        ("environment: [A, PATH]", {"Env": ["A", "PATH"]}, []),
        ("environment: {PATH: /opt}", {"Env": ["PATH=/opt"]}, []),
        ("command: serve --password ${A:-none}", {"Cmd": ["serve", "--password", "x"]}, ["those in its command"]),
        ("command: serve --password ${A:-none}", {"Cmd": ["serve", "--password", "none"]}, []),
        ("command: serve --edited", {"Cmd": ["serve"]}, []),
        ("labels: ['rule=Host(${A:-})']", {"Labels": {"rule": "Host(shop)"}}, ["those in its labels"]),
        ("ports: ['${A:-80}:80']", {}, ["those in its ports"]),
        ("ports: ['${A:-8080}:80']", {}, []),
        ("ports: ['${A:-}:80']", {}, ["those in its ports"]),
        ("ports: ['${A:-127.0.0.1}:8080:80']", {}, ["those in its ports"]),
        ("ports: ['${A:-0.0.0.0}:8080:80']", {}, []),
        ("restart: always", {"Env": ["PATH=/bin", "affinity:container==0123", "http_proxy=http://proxy"]}, []),
        ("environment: {http_proxy: '${A:-}'}", {"Env": ["PATH=/bin", "http_proxy=http://proxy"]}, ["http_proxy"]),
    ],
)
def test_what_variables_change_is_named(setting: str, config: dict[str, Any], names: list[str]) -> None:
    assert differing_variables(loaded({"compose.yaml": web(setting)}), container(config=config)) == names


def test_a_new_image_may_change_only_its_own_variables() -> None:
    project = loaded({"compose.yaml": web("environment: [PASSWORD]")})
    old = container(config={"Env": ["RELEASE=1", "PASSWORD=secret", "OF_OVERRIDE=1"]})
    rebuilt = old._replace(image={"Id": "sha256:2", "Config": {"Env": ["RELEASE=2", "PASSWORD=default"]}})
    assert differing_variables(project, rebuilt) == ["OF_OVERRIDE", "PASSWORD"]


def test_proxies_reach_services_builds_and_jobs_unless_the_files_say_otherwise() -> None:
    text = web("build: .", "environment: {NO_PROXY: db}") + "  early: {image: web}\n  added: {image: web}\n"
    project = loaded({"compose.yaml": text})
    proxied = container(config={"Env": ["HTTP_PROXY=http://proxy", "NO_PROXY=db"]})
    record = record_of(project, proxied, container("shop-early-1", "early"))
    variables = {key: template["ContainerSpec"].get("Env") for key, template in templates(project, record).items()}
    assert variables == {
        "web": ["HTTP_PROXY=http://proxy", "NO_PROXY=db"],
        "early": None,
        "added": ["HTTP_PROXY=http://proxy"],
    }
    moved = with_record(project, record)
    assert moved.model["services"]["web"]["build"]["args"] == {"HTTP_PROXY": "http://proxy"}
    job = with_job(moved, OneOffJob("web", "web-run", {}, False, False)).model["services"]["web-run"]
    assert job["environment"]["HTTP_PROXY"] == "http://proxy"
    edited = loaded({"compose.yaml": web("environment: {HTTP_PROXY: ''}")})
    assert templates(edited, record)["web"]["ContainerSpec"]["Env"] == ["HTTP_PROXY="]


@pytest.mark.parametrize(
    ("release", "image", "names"),
    [
        ("1.29.2", "shop_web", ["shop_web", "shop_tool"]),
        ("2.6.0", "shop_web", ["shop_web", "shop-tool"]),
        ("2.29.1", "shop-web", ["shop-web", "shop-tool"]),
    ],
)
def test_built_images_keep_their_names(release: str, image: str, names: list[str]) -> None:
    project = loaded({"compose.yaml": "services: {web: {build: .}, tool: {build: ., profiles: [tools]}}"})
    moved = with_record(project, record_of(project, container(config={"Image": image}, release=release)))
    assert [moved.image_of("web"), moved.image_of("tool")] == names


@pytest.mark.parametrize(
    "setting", ["extra_hosts: ['host.docker.internal:host-gateway']", "devices: [/dev/ttyUSB0]"]
)
def test_a_service_that_uses_the_server_stays_there_while_the_files_say_so(setting: str) -> None:
    def constraints(record: MoveInRecord, *settings: str) -> list[str]:
        placement = templates(loaded({"compose.yaml": web(*settings)}), record)["web"].get("Placement", {})
        return list(placement.get("Constraints", ()))

    project, old = loaded({"compose.yaml": web(setting)}), container()
    record = record_of(project, old)
    assert constraints(record, setting) == ["node.hostname==h2"]
    assert constraints(record) == []
    assert constraints(record, setting, "deploy: {placement: {constraints: [node.role==worker]}}") == [
        "node.role==worker"
    ]
    with_data = old._replace(listed=replace(old.listed, mounts=(ForeignMount("volume", "shop_data", "/data"),)))
    assert constraints(record_of(project, with_data), setting) == []


def test_a_job_gets_neither_the_names_nor_the_anonymous_volumes_of_its_service() -> None:
    project = loaded({"compose.yaml": web("volumes: [/cache]")})
    record = replace(record_of(project, container()), volumes={"web": {"/cache": "a" * 64}})
    job = with_job(with_record(project, record), OneOffJob("web", "web-run", {}, False, False))
    (spec,) = translate(job).stack.services
    assert "shop-web-1" not in json.dumps(spec)
    assert "a" * 64 not in json.dumps(spec)


def test_names_that_the_files_lack_are_kept_and_those_in_the_files_can_be_removed() -> None:
    linking = "  app: {image: web, links: ['web:site']}\n"
    project = loaded({"compose.yaml": web("networks: {default: {aliases: [www]}}") + linking})
    old = container("shop_web_1")
    old = container("shop_web_1", endpoint={"Aliases": ["web", "www", "by-hand", old.listed.id[:12]]})
    app = container("shop_app_1", "app", endpoint={"Links": ["shop_web_1:site", "shop_web_1:web_1"]})
    record = record_of(project, old, app)
    (attachment,) = templates(loaded({"compose.yaml": web()}), record)["web"]["Networks"]
    assert sorted(attachment["Aliases"]) == ["by-hand", "shop_web_1", "web", "web_1"]


@pytest.mark.parametrize(
    ("setting", "numbers", "hostname"),
    [
        ("restart: always", (1, 2), "shop-web-{{.Task.Slot}}"),
        ("environment: {PEER: 'shop-web-2:6379'}", (1, 2), "shop-web-{{.Task.Slot}}"),
        ("restart: always", (1, 3), None),
        ("hostname: node", (1, 2), "node"),
        ("command: listen web:8080", (1, 2), "web"),
    ],
)
def test_replicas_keep_their_names(setting: str, numbers: tuple[int, ...], hostname: str | None) -> None:
    project = loaded({"compose.yaml": web("scale: 2", setting)})
    names = [f"shop-web-{number}" for number in numbers]
    template = templates(project, record_of(project, *map(container, names)))["web"]
    assert template["ContainerSpec"].get("Hostname") == hostname
    is_by_hostname = hostname == "shop-web-{{.Task.Slot}}"
    assert set(template["Networks"][0]["Aliases"]) == {"web", *(() if is_by_hostname else names)}


def lines_about(
    settings: list[str], *containers: ServiceContainer, engine_api: str = "1.41", has_ipv6_ports: bool = True
) -> str:
    """Returns the differences that the plan lists for the service ``web``."""
    project = loaded({"compose.yaml": web(*settings)})
    record = record_of(project, *containers)
    hosts = [ForeignHost("h1", "h1"), ForeignHost("h2", "h2")]
    found = FoundProject(
        hosts, hosts[1], engine_api, list(containers), record, is_resumed=False, has_ipv6_ports=has_ipv6_ports
    )
    moved = with_record(project, record)
    translation = translate(moved)
    plan = MovePlan(found, moved, translation, {"shop_web": Pin("sha256:1", "web:latest")}, [], [])
    return "\n".join(difference_lines(plan, translation.stack.services, ["pause"]))


@pytest.mark.parametrize(
    ("setting", "containers", "line"),
    [
        ("command: serve", [container()], "web: gets the command of the files"),
        ("scale: 1", [container(), container("shop-web-2")], "to keep them, add --scale web=2"),
        ("profiles: []", [], "web: does not run now, and is started"),
        ("volumes: ['/srv/keys:/keys:ro']", [container()], "web: sees the /srv/keys of the host on which it runs"),
        ("networks: [default]", [container(endpoint={"Links": ["old_db:db"]})], "the name db no longer resolves"),
        (
            "ports: ['80']",
            [container(ports={"80/tcp": [{"HostIp": "", "HostPort": "32768"}]})],
            "web: no longer has the port 32768/tcp",
        ),
        ("init: true", [container()._replace(image={"Id": "sha256:2"})], "starts with what web is now"),
    ],
)
def test_the_plan_lists_a_difference_only_where_it_applies(
    setting: str, containers: list[ServiceContainer], line: str
) -> None:
    assert line in lines_about([setting], *containers)
    assert line not in lines_about([], container())


def test_the_plan_names_the_setting_that_keeps_ipv6_clients() -> None:
    old = container(ports={"80/tcp": [{"HostIp": "::", "HostPort": "8080"}]})
    assert "IPv6" not in lines_about(["ports: ['8080:80']"], old)
    without_setting = lines_about(["ports: ['8080:80']"], old, has_ipv6_ports=False)
    assert (
        "no longer answer over IPv6, unless you first run 'pyswarm swarm update --ipv6-ports'" in without_setting
    )
    assert "a host relays at most 256" in lines_about(["ports: ['8080-8400:80-400']"], old)


@pytest.mark.parametrize(("engine_api", "is_listed"), [("1.43", False), ("1.44", True), ("1.54", False)])
def test_the_plan_says_which_containers_a_failure_would_replace(engine_api: str, is_listed: bool) -> None:
    lines = lines_about(["mac_address: 02:42:ac:11:65:43"], container(), engine_api=engine_api)
    assert ("shop-web-1: is created again if the move fails" in lines) is is_listed


def test_keep_live_takes_any_spelling_of_a_mounted_path(shop: Path) -> None:
    spread = "  agent: {image: web, volumes: ['./rules:/rules:ro'], deploy: {mode: global}}\n"
    project = loaded({"compose.yaml": web("volumes: ['./x/../certs/:/a:ro']") + spread})
    assert live_spellings(project, ["./certs", "certs/", str(shop / "certs")]) == ["./certs"] * 3
    with pytest.raises(CliError, match=r"no service mounts such a relative path: choose from \./certs"):
        live_spellings(project, ["./cert"])
    with pytest.raises(CliError, match="agent mounts it, and runs on several hosts"):
        live_spellings(project, ["./rules"])


def test_a_live_path_is_backed_up_although_it_is_only_read() -> None:
    project = loaded({"compose.yaml": web("volumes: ['./certs:/certs:ro', './old:/old:ro']")})
    paths = {"./certs": "/srv/shop/certs", "./old": "/srv/shop/old"}
    record = replace(EMPTY_RECORD, paths=paths, live_paths=("/srv/shop/certs",))
    host_paths = translate(with_record(project, record)).storage.host_paths
    assert {mount.path: mount.is_wanted for mount in host_paths} == {
        "/srv/shop/certs": True,
        "/srv/shop/old": False,
    }


@pytest.mark.parametrize(
    ("stored", "remedy"),
    [
        ({"directory": "/srv/shop"}, "--keep-live ./site, so that the services use /srv/shop/site"),
        ({"copied_paths": {"./site": "/mnt/site"}}, "--keep-live ./site, so that the services use /mnt/site"),
        ({"paths": {"./data": "/srv/shop/data"}}, "--keep-live ./site, so that the services use /srv/shop/site"),
        ({}, "mount it by its absolute path"),
    ],
)
def test_a_directory_that_has_grown_too_large_has_a_remedy(stored: dict[str, Any], remedy: str) -> None:
    of_release_0_5 = {
        "node_id": "h2",
        "containers": [],
        "bridges": [],
        "paths": {},
        "volumes": {},
        "socket_users": [],
    }
    record = decode_move(json.dumps({**of_release_0_5, **stored}).encode(), "record", "shop")
    project = loaded({"compose.yaml": web("volumes: ['./site:/site:ro']"), "site/film": ""})
    with open("site/film", "wb") as film:
        film.truncate(MAX_BYTES + 1)
    with pytest.raises(CliError, match=f"site is too large.*{remedy}"):
        translate(with_record(project, record))
