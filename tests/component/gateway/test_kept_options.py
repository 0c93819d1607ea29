"""An update loses no option that its client does not know: real clients, with a real manager's store."""

import json
import shlex
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest
from msgspec import inspect
from msgspec.structs import replace
from support import programs, stock_client
from support.clients import docker, pyswarm
from support.every_option import Json, changed_fields, declared_fields, every_option, port, with_fixed_address
from support.user_api import UserApi, serving_users

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.labels import IPV4_ONLY_LABEL
from pyswarm.common.types import PERMISSIONS, NodeState, NodeStatus, ServiceSpec, TaskSpec
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow

UPDATE = ("service", "update", "--detach")
LOOPBACK = {**port(8471, 81, "host"), "HostIP": "127.0.0.1"}


class Services:
    """Reaches the services of a swarm over the API, and in its manager's store."""

    def __init__(self, api: UserApi, session: aiohttp.ClientSession) -> None:
        self.api = api
        self.rig = api.rig
        self._session = session

    async def request(self, method: str, path: str, body: Any = None) -> Any:
        async with self._session.request(method, f"http://swarm/v1.41{path}", json=body) as response:
            assert response.ok, await response.text()
            return await response.json()

    async def create_with_every_option(self) -> list[Json]:
        """Creates the services of ``every_option``, and returns their specs."""
        shop_net = {"Name": "shop_net", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.61.0.0/24"}]}}
        network = await self.request("POST", "/networks/create", shop_net)
        secret = await self.request("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
        config = await self.request("POST", "/configs/create", {"Name": "settings", "Data": "eA=="})
        specs = every_option(network["Id"], secret["ID"], config["ID"])
        specs.append(with_fixed_address(network["Id"], "10.61.0.53"))
        for spec in specs:
            await self.request("POST", "/services/create", spec)
        return specs

    async def create_with_ports(self, *ports: Json) -> None:
        """Creates the service ``shop_admin``."""
        await self.request("POST", "/services/create", with_ports(*ports))

    async def update(self, spec: Json) -> list[str]:
        """Sends an update as a script does, and returns the warnings."""
        version = self.api.cluster.store.view.services.find(spec["Name"]).version.index
        answer = await self.request("POST", f"/services/{spec['Name']}/update?version={version}", spec)
        return answer["Warnings"] or []

    def stored(self, name: str) -> ServiceSpec:
        return self.api.cluster.store.view.services.find(name).spec

    def addresses(self) -> dict[int, str]:
        """Returns the address of each published port of ``shop_admin``."""
        endpoint = self.stored("shop_admin").endpoint_spec
        assert endpoint is not None
        return {published.published_port: published.host_ip for published in endpoint.ports}


def with_ports(*ports: Json) -> Json:
    return {
        "Name": "shop_admin",
        "Labels": {"com.docker.stack.namespace": "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest"}},
        "EndpointSpec": {"Ports": list(ports)},
    }


@pytest.fixture
async def services(tmp_path: Path) -> AsyncIterator[Services]:
    """A swarm whose policy allows everything."""

    def prepare(tx: Transaction) -> None:
        # No agent runs, so the manager must not wait for its answers.
        for node in list(tx.view.nodes.values()):
            description = with_format(node.description, NEWEST_FORMAT)
            tx.update(replace(node, description=description, status=NodeStatus(state=NodeState.DOWN)))
        cluster = tx.view.cluster
        assert cluster is not None
        extras = replace(cluster.spec.pyswarm, policy=replace(cluster.spec.pyswarm.policy, allowed=PERMISSIONS))
        tx.update(replace(cluster, spec=replace(cluster.spec, pyswarm=extras)))

    async with (
        serving_users(tmp_path) as api,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(api.rig.socket))) as session,
    ):
        await api.cluster.store.update(prepare)
        yield Services(api, session)


@pytest.fixture(params=["20", "28", "newest"])
def release(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Runs a test with each release of the stock client."""
    monkeypatch.setattr(programs, "PATH", f"{stock_client.directory_of(request.param)}:{programs.PATH}")
    return str(request.param)


def reduced_to(shown: Any, given: Any) -> Any:
    """Returns ``shown`` without the keys that ``given`` does not have."""
    if isinstance(shown, dict) and isinstance(given, dict):
        return {name: reduced_to(shown.get(name), item) for name, item in given.items()}
    if isinstance(shown, list) and isinstance(given, list):
        return [reduced_to(*pair) for pair in zip(shown, given, strict=True)]
    return shown


async def test_the_services_of_these_tests_have_every_option(services: Services) -> None:
    covered = set()
    for spec in await services.create_with_every_option():
        covered |= {path for path, _ in changed_fields(services.stored(spec["Name"]))}
    missing = sorted(set(declared_fields(inspect.type_info(ServiceSpec))) - covered)
    assert not missing, "give these fields a value in tests/support/every_option.py"


async def test_inspect_returns_every_option_as_it_was_given(services: Services) -> None:
    for spec in await services.create_with_every_option():
        shown = await services.request("GET", f"/services/{spec['Name']}")
        assert reduced_to(shown["Spec"], spec) == spec


@pytest.mark.usefixtures("release")
@pytest.mark.parametrize("engine_api", ["1.41", "1.52"])
async def test_an_update_by_the_stock_client_keeps_every_option(services: Services, engine_api: str) -> None:
    services.rig.engine.newest_api = engine_api
    for spec in await services.create_with_every_option():
        before = services.stored(spec["Name"])
        await docker(services.rig, *UPDATE, "--label-add", "a=b", spec["Name"])
        expected = replace(before, labels={**before.labels, "a": "b"})
        # Field by field, so that a failure names the option.
        assert list(changed_fields(services.stored(spec["Name"]))) == list(changed_fields(expected))
    before = services.stored("shop_web")
    await docker(services.rig, "service", "scale", "--detach", "shop_web=3")
    assert replace(services.stored("shop_web"), mode=before.mode) == before
    await docker(services.rig, "service", "rollback", "--detach", "shop_web")
    assert services.stored("shop_web") == before


@pytest.mark.usefixtures("release")
async def test_an_option_stays_when_its_neighbour_changes(services: Services) -> None:
    await services.create_with_every_option()
    before = list(changed_fields(services.stored("shop_web")))
    await docker(services.rig, *UPDATE, "--limit-memory", "128m", "--health-retries", "9", "shop_web")
    after = list(changed_fields(services.stored("shop_web")))
    assert [new for old, new in zip(before, after, strict=True) if new != old] == [
        ("TaskTemplate.ContainerSpec.Healthcheck.Retries", 9),
        ("TaskTemplate.Resources.Limits.MemoryBytes", 128 * 2**20),
    ]


@pytest.mark.usefixtures("release")
@pytest.mark.parametrize("release", ["20"], indirect=True)
async def test_an_unknown_option_goes_with_what_it_belongs_to(services: Services) -> None:
    await services.create_with_every_option()
    other_volume = "type=volume,source=shop_other,target=/uploads"
    writable = "type=bind,source=/srv/www,target=/all"
    changes = ("--limit-memory", "0", "--no-healthcheck", "--mount-add", other_volume, "--mount-add", writable)
    await docker(services.rig, *UPDATE, *changes, "shop_web")
    template = services.stored("shop_web").task_template
    mounts = {mount.target: mount for mount in template.container_spec.mounts}
    assert (template.resources.swap_bytes, template.resources.memory_swappiness) == (None, 0)
    assert msgspec.to_builtins(template.container_spec.healthcheck) == {"Test": ("NONE",)}
    assert (mounts["/uploads"].volume_options, mounts["/all"].bind_options) == (None, None)


async def test_a_client_removes_the_options_that_it_knows(
    services: Services, release: str, tmp_path: Path
) -> None:
    spec = with_ports()
    spec["TaskTemplate"]["ContainerSpec"]["OomScoreAdj"] = 100
    spec["TaskTemplate"]["Resources"] = {"MemorySwappiness": 10}
    await services.request("POST", "/services/create", spec)
    stack = tmp_path / "stack.yaml"
    stack.write_text('version: "3.8"\nservices:\n  admin: {image: busybox}\n')
    await docker(services.rig, "stack", "deploy", "--resolve-image", "never", "-c", str(stack), "shop")
    template = services.stored("shop_admin").task_template
    expected = {"20": (100, 10), "28": (0, 10), "newest": (0, None)}[release]
    assert (template.container_spec.oom_score_adj, template.resources.memory_swappiness) == expected


@pytest.mark.usefixtures("release")
async def test_a_port_keeps_its_address_while_the_stock_client_changes_ports(services: Services) -> None:
    await services.create_with_ports(LOOPBACK)
    await docker(services.rig, *UPDATE, "--publish-add", "mode=host,published=9000,target=81", "shop_admin")
    assert services.addresses() == {8471: "127.0.0.1", 9000: ""}
    renumbering = ("--publish-rm", "mode=host,target=81", "--publish-add", "mode=host,published=9001,target=81")
    await docker(services.rig, *UPDATE, *renumbering, "shop_admin")
    assert services.addresses() == {9001: "127.0.0.1"}

    opening = ("--publish-rm", "mode=host,target=81", "--publish-add", "9001:81")
    refusal = await docker(services.rig, *UPDATE, *opening, "shop_admin", code=1)
    assert "port 9001/tcp is published only on 127.0.0.1" in refusal
    assert services.addresses() == {9001: "127.0.0.1"}
    _docker, *suggested = shlex.split(refusal.split("'")[1])
    await docker(services.rig, *suggested, "--detach")
    await docker(services.rig, *UPDATE, *opening, "shop_admin")
    assert services.addresses() == {9001: ""}


async def test_a_port_keeps_its_ip_version_when_the_stock_client_deploys_a_stack(
    services: Services, tmp_path: Path
) -> None:
    spec = with_ports(port(2525, 25, "ingress"))
    spec["Labels"][IPV4_ONLY_LABEL] = "2525/tcp"
    await services.request("POST", "/services/create", spec)
    stack = tmp_path / "stack.yaml"
    service = {"image": "busybox", "ports": ["0.0.0.0:2525:25"]}
    stack.write_text(json.dumps({"version": "3.8", "services": {"admin": service}}))

    await docker(services.rig, "stack", "deploy", "--resolve-image", "never", "-c", str(stack), "shop")
    assert services.stored("shop_admin").labels[IPV4_ONLY_LABEL] == "2525/tcp"

    (warning,) = await services.update(with_ports(port(2525, 25, "ingress")))
    _pyswarm, *suggested = shlex.split(warning.split("'")[1])
    await pyswarm(services.rig, *suggested, "--detach")
    assert IPV4_ONLY_LABEL not in services.stored("shop_admin").labels


async def test_a_changed_port_gets_the_address_with_a_warning(services: Services) -> None:
    await services.create_with_ports(LOOPBACK)
    warnings = await services.update(with_ports(port(8471, 82, "host")))
    assert "port 8471/tcp is published only on 127.0.0.1, like the port that it replaces" in warnings
    assert services.addresses() == {8471: "127.0.0.1"}


async def test_a_port_that_could_have_either_of_two_addresses_is_refused(services: Services) -> None:
    await services.create_with_ports(LOOPBACK, {**port(8472, 81, "host"), "HostIP": "10.0.0.1"})
    with pytest.raises(AssertionError, match="this update could open it on other addresses"):
        await services.update(with_ports(port(9000, 81, "host")))


@pytest.mark.parametrize("mode", ["ingress", "host"])
async def test_a_port_does_not_open_when_both_of_its_numbers_change(services: Services, mode: str) -> None:
    await services.create_with_ports(LOOPBACK)
    renumbering = ("--publish-rm", "mode=host,target=81", "--publish-add", f"mode={mode},published=9002,target=82")
    refusal = await docker(services.rig, *UPDATE, *renumbering, "shop_admin", code=1)
    assert "port 8471/tcp is published only on 127.0.0.1" in refusal
    assert services.addresses() == {8471: "127.0.0.1"}

    _docker, *suggested = shlex.split(refusal.split("'")[1])
    await docker(services.rig, *suggested, "--detach")
    await docker(services.rig, *UPDATE, *renumbering, "shop_admin")
    assert services.addresses() == {9002: ""}


async def test_only_a_port_on_one_address_keeps_a_new_port_from_opening(services: Services) -> None:
    public = {**port(9001, 91, "host"), "HostIP": "0.0.0.0"}
    await services.create_with_ports(LOOPBACK, public)
    with pytest.raises(AssertionError, match=r"port 8471/tcp is published only on 127\.0\.0\.1"):
        await services.update(with_ports(port(9002, 91, "host")))
    await services.update(with_ports(port(8471, 81, "host"), port(9002, 92, "host")))
    assert services.addresses() == {8471: "127.0.0.1", 9002: ""}


async def test_a_script_removes_an_option_by_naming_it(services: Services) -> None:
    spec = with_ports(LOOPBACK)
    spec["TaskTemplate"]["ContainerSpec"]["OomScoreAdj"] = 100
    spec["TaskTemplate"]["Resources"] = {"MemorySwappiness": 10}
    await services.request("POST", "/services/create", spec)
    before = services.stored("shop_admin").task_template
    await services.update(with_ports(port(8471, 81, "host")))
    assert (services.stored("shop_admin").task_template, services.addresses()) == (before, {8471: "127.0.0.1"})

    spec = with_ports({**LOOPBACK, "HostIP": ""})
    spec["TaskTemplate"]["ContainerSpec"]["oomscoreadj"] = 0
    spec["TaskTemplate"]["Resources"] = {"MemorySwappiness": None}
    await services.update(spec)
    plain = msgspec.convert(with_ports()["TaskTemplate"], TaskSpec)
    assert (services.stored("shop_admin").task_template, services.addresses()) == (plain, {8471: ""})


async def test_pyswarm_removes_an_address_and_an_option(services: Services, tmp_path: Path) -> None:
    spec = with_ports(LOOPBACK)
    spec["TaskTemplate"]["Resources"] = {"MemorySwappiness": 10}
    await services.request("POST", "/services/create", spec)
    opening = ("--publish-rm", "mode=host,target=81", "--publish-add", "mode=host,published=8471,target=81")
    await pyswarm(services.rig, *UPDATE, *opening, "shop_admin")
    assert services.addresses() == {8471: ""}
    stack = tmp_path / "stack.yaml"
    stack.write_text(json.dumps({"services": {"admin": {"image": "busybox"}}}))
    await pyswarm(services.rig, "stack", "deploy", "--resolve-image", "never", "-c", str(stack), "shop")
    assert services.stored("shop_admin").task_template.resources.memory_swappiness is None
