"""No published port bypasses the protection of a domain: the real client, gateway and manager."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec import Raw
from msgspec.structs import replace
from support.clients import docker
from support.compose_swarm import ComposeSwarm, compose_swarm

from pyswarm.cli.deploy.planning.protection import require_no_bypass_in_new
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.domains.labels import protection_of
from pyswarm.common.services.published_ports import ports_of
from pyswarm.common.types import Task
from pyswarm.manager.consensus.state import Transaction, entry
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.orchestrator.actions import RollBack
from pyswarm.manager.tasks.orchestrator.rollback import roll_back

pytestmark = pytest.mark.slow

REFUSAL = "clients of port 8080 bypass pyswarm.domain.allow"
SITE = {"pyswarm.domain": "a.test", "pyswarm.domain.port": "80"}
NO_PORT = {"pyswarm.domain": "a.test"}
GOLDEN = Path(__file__).parents[3] / "golden/state/forbidden_image_ports_v11.hex"
ALLOW = {"pyswarm.domain.allow": "192.0.2.1"}
UPDATE = ("service", "update", "-d", "--no-resolve-image")
QUICK = {"update_config": {"monitor": "50ms"}}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    # A cached status would not show the last change.
    monkeypatch.setattr("pyswarm.manager.monitoring.status.collector._REUSE_FACTOR", 0)
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        yield swarm


def write(swarm: ComposeSwarm, labels: dict[str, str], *ports: str, **top: Any) -> None:
    swarm.write({"web": {"image": "web", "ports": list(ports), "deploy": {**QUICK, "labels": labels}}}, **top)


async def up(swarm: ComposeSwarm, labels: dict[str, str], *ports: str, code: int = 0) -> str:
    write(swarm, labels, *ports)
    return await swarm.compose("up", "--pull=never", code=code)


def published(swarm: ComposeSwarm) -> list[int]:
    return [port.published_port for port in ports_of(swarm.service("web").spec)]


async def protect_as_an_earlier_release(swarm: ComposeSwarm) -> None:
    def build(tx: Transaction) -> None:
        service = tx.view.services.find("app_web")
        options = replace(service.endpoint.domain_options, allow=("192.0.2.1/32",))
        spec = replace(service.spec, labels=service.spec.labels | ALLOW)
        tx.update(replace(service, spec=spec, endpoint=replace(service.endpoint, domain_options=options)))

    await swarm.store.update(build)


async def report_image_port(swarm: ComposeSwarm, port: int) -> None:
    def build(tx: Transaction) -> None:
        for task in tx.view.tasks.by_service(swarm.service("web").id):
            tx.update(replace(task, status=replace(task.status, image_port=port)))

    await swarm.store.update(build)


async def report_format(swarm: ComposeSwarm, number: int) -> None:
    def build(tx: Transaction) -> None:
        for node in list(tx.view.nodes.values()):
            tx.update(replace(node, description=with_format(node.description, number)))

    await swarm.store.update(build)


def forbidden(swarm: ComposeSwarm) -> set[tuple[int, ...]]:
    tasks = swarm.store.view.tasks.by_service(swarm.service("web").id)
    return {task.forbidden_image_ports for task in tasks if task.is_wanted}


async def test_a_port_to_the_domains_port_needs_an_address_or_a_list(swarm: ComposeSwarm) -> None:
    refusal = await up(swarm, SITE | ALLOW, "8080:80", code=1)
    assert all(part in refusal for part in (REFUSAL, "127.0.0.1", "pyswarm.ports.allow"))
    assert not swarm.store.view.networks.by_name("app_default")
    options = ("--domain=a.test:80", "--domain-allow=192.0.2.1", "--publish=8080:80")
    assert REFUSAL in await swarm.pyswarm("service", "create", "-d", "--no-resolve-image", *options, "web", code=1)

    assert "bypass" not in await up(swarm, SITE | ALLOW, "2222:22", "8080:80/udp", "127.0.0.1:8081:80")
    assert REFUSAL in await swarm.pyswarm(*UPDATE, "--publish-add=8080:80", "app_web", code=1)
    assert "port 2222" in await swarm.pyswarm(*UPDATE, "--domain-port=22", "app_web", code=1)

    assert "bypass" not in await up(swarm, SITE | ALLOW | {"pyswarm.ports.allow": "192.0.2.1"}, "8080:80")
    assert REFUSAL in await swarm.pyswarm(*UPDATE, "--label-rm=pyswarm.ports.allow", "app_web", code=1)


async def test_every_port_counts_for_a_task_that_no_agent_checks(swarm: ComposeSwarm) -> None:
    await report_format(swarm, previous_release.FORMAT)
    assert "with the label pyswarm.domain.port" in await up(swarm, NO_PORT | ALLOW, "2222:22", code=1)
    await report_format(swarm, previous_release.NEW_FORMAT)
    await up(swarm, NO_PORT, "2222:22")
    assert "with the label pyswarm.domain.port" in await up(swarm, NO_PORT | ALLOW, "2222:22", code=1)

    await report_image_port(swarm, 3000)
    await up(swarm, NO_PORT | ALLOW, "2222:22")
    assert "up to date" in await up(swarm, NO_PORT | ALLOW, "2222:22")
    assert REFUSAL in await up(swarm, NO_PORT | ALLOW, "8080:3000", code=1)


async def test_a_new_image_must_not_serve_the_domain_on_a_published_port(swarm: ComposeSwarm) -> None:
    await report_format(swarm, previous_release.NEW_FORMAT)
    assert "with the label pyswarm.domain.port" in await up(swarm, NO_PORT | ALLOW, "8080:80", code=1)
    ports = ("2222:22", "53:53/udp", "127.0.0.1:9000:9000")
    assert "bypass" not in await up(swarm, NO_PORT | ALLOW, *ports)
    assert forbidden(swarm) == {(22,)}
    assert "up to date" in await up(swarm, NO_PORT | ALLOW, *ports)

    await report_image_port(swarm, 3000)
    await swarm.pyswarm("service", "update", "--no-resolve-image", "--image=web:2", "app_web")
    assert forbidden(swarm) == {(22,)}
    await up(swarm, NO_PORT | ALLOW | {"pyswarm.ports.allow": "192.0.2.1"}, "2222:22")
    assert forbidden(swarm) == {()}


async def test_a_service_that_is_bypassed_already_gets_further_tasks(swarm: ComposeSwarm) -> None:
    await up(swarm, NO_PORT, "8080:3000", "2222:22")
    await report_image_port(swarm, 3000)
    await protect_as_an_earlier_release(swarm)
    await swarm.pyswarm("service", "scale", "app_web=2")
    assert forbidden(swarm) == {(), (22,)}


def test_the_encoding_of_forbidden_image_ports_has_not_changed() -> None:
    stored = Task(id="t", forbidden_image_ports=(22, 80))
    assert entry.decode_object(entry.kind_of(stored), Raw(bytes.fromhex(GOLDEN.read_text()))) == stored


async def test_an_open_port_is_reported_and_stops_only_the_deployment_of_its_file(swarm: ComposeSwarm) -> None:
    await up(swarm, SITE, "8080:80")
    assert "bypasses" not in await swarm.pyswarm("status", code=1)
    await protect_as_an_earlier_release(swarm)
    assert "app_web publishes a port that bypasses" in await swarm.pyswarm("status", code=1)
    assert REFUSAL in await up(swarm, SITE | ALLOW, "8080:80", code=1)

    assert "'pyswarm service scale PROJECT_SERVICE=NUMBER'" in await swarm.compose("scale", "web=2", code=1)
    await swarm.pyswarm("service", "scale", "-d", "app_web=2")
    assert REFUSAL in await swarm.pyswarm(*UPDATE, "--env-add=A=1", "app_web")
    await swarm.pyswarm("service", "rollback", "-d", "app_web")
    await swarm.compose("rollback", "1")
    assert published(swarm) == [8080]

    await up(swarm, SITE | ALLOW)
    assert "bypasses" not in await swarm.pyswarm("status", code=1)


async def test_dockers_client_scales_a_stack_with_an_open_port_but_does_not_deploy_it(swarm: ComposeSwarm) -> None:
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", str(swarm.directory / "compose.yaml"), "app")
    write(swarm, SITE, "8080:80", version="3.8")
    await docker(swarm.api.rig, *deploy)
    await protect_as_an_earlier_release(swarm)
    write(swarm, SITE | ALLOW, "8080:80", version="3.8")
    assert REFUSAL in await docker(swarm.api.rig, *deploy, code=1)
    assert REFUSAL in await swarm.pyswarm(*deploy, code=1)
    await docker(swarm.api.rig, "service", "scale", "--detach", "app_web=2")


@pytest.mark.parametrize("way", ["service", "project", "automatic"])
async def test_a_rollback_keeps_the_protection_and_the_port_closed(swarm: ComposeSwarm, way: str) -> None:
    await up(swarm, SITE, "8080:80", "2222:22")
    await up(swarm, SITE | ALLOW)
    if way == "service":
        assert "would bypass" in await swarm.pyswarm("service", "rollback", "-d", "app_web")
    elif way == "project":
        assert "keeps port 8080 closed" in await swarm.compose("rollback")
    else:
        failure = RollBack(UpdateFacts(UpdateCause.TASK_FAILED))
        await swarm.store.update(lambda tx: tx.update(roll_back(tx, tx.view.services.find("app_web"), failure)))
    assert published(swarm) == [2222]
    assert swarm.service("web").endpoint.domain_options.is_protected


async def test_a_removed_service_returns_with_the_port_closed(swarm: ComposeSwarm) -> None:
    await up(swarm, SITE, "8080:80", "2222:22")
    await protect_as_an_earlier_release(swarm)
    other = {"other": {"image": "web", "deploy": QUICK}}
    swarm.write(other)
    await swarm.compose("up", "--pull=never")
    recorded = history_of(swarm.store.view, "app")[-1]
    assert any(protection_of(spec) for spec in recorded.spec.services)
    await swarm.compose("up", "--pull=never", "--remove-orphans")

    assert "keeps port 8080 closed" in await swarm.compose("rollback", str(recorded.number))
    assert published(swarm) == [2222]


async def test_canaries_leave_no_bypass_to_the_stable_version_or_to_the_promotion(swarm: ComposeSwarm) -> None:
    site = SITE | {"pyswarm.update.canary": "1"}
    await up(swarm, site, "8080:80")
    assert REFUSAL in await up(swarm, site | ALLOW, "8080:81", code=1)
    await up(swarm, site | ALLOW | {"pyswarm.ports.allow": "192.0.2.1"}, "8080:80")
    opening = ("--env-add=A=1", "--label-rm=pyswarm.ports.allow")
    assert REFUSAL in await swarm.pyswarm(*UPDATE, *opening, "app_web", code=1)


def test_a_move_in_is_refused_before_the_leader_sees_its_ports() -> None:
    ports = [{"TargetPort": 80, "PublishedPort": 8080}]
    spec: Any = {"Name": "app_web", "Labels": SITE | ALLOW, "EndpointSpec": {"Ports": ports}}
    with pytest.raises(CliError, match=REFUSAL):
        require_no_bypass_in_new([spec], ())
