"""The commands that begin, show and end the wait of canaries, with the real client, gateway and manager."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm

pytestmark = pytest.mark.slow


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    monkeypatch.setattr("pyswarm.cli.deploy.waiting.watch._last_log_lines", lambda *_: ())
    async with compose_swarm(tmp_path, monkeypatch) as made:
        await up(made, "web:1")
        yield made
        made.store.validate()


async def up(swarm: ComposeSwarm, image: str, code: int = 0) -> str:
    quick = {"monitor": "10ms"}
    deploy = {"replicas": 3, "update_config": quick, "rollback_config": quick, "restart_policy": {"delay": "10ms"}}
    web: dict[str, Any] = {"image": image, "pull_policy": "never", "labels": {"pyswarm.update.canary": 1}}
    swarm.write({"web": {**web, "deploy": deploy}})
    return await swarm.compose("up", code=code)


def images(swarm: ComposeSwarm) -> list[str]:
    return sorted(task.spec.container_spec.image for task in swarm.agents.containers.values())


async def advised(swarm: ComposeSwarm) -> list[str]:
    """Returns the promotions and rollbacks that ``status`` suggests. It fails, as the manager has no agent."""
    return re.findall(r"pyswarm [\w -]*(?:promote|rollback)(?: \w+)?", await swarm.pyswarm("status", code=1))


async def test_a_project_waits_at_its_canaries_until_it_is_promoted(swarm: ComposeSwarm) -> None:
    said = await up(swarm, "web:2")
    assert images(swarm) == ["web:1", "web:1", "web:2"]
    assert "pyswarm compose -p app promote\n" in said
    assert "pyswarm compose -p app rollback\n" in said
    assert "app_web: 1 canary awaits promotion" in await up(swarm, "web:2")
    assert await advised(swarm) == ["pyswarm compose -p app promote", "pyswarm compose -p app rollback"]
    await swarm.compose("restart")
    assert "3/3 (1 canary awaits promotion)" in await swarm.pyswarm("service", "ls")
    assert "promoted app_web" in await swarm.compose("promote")
    assert images(swarm) == ["web:2"] * 3
    assert "no canaries to promote in project app" in await swarm.compose("promote", code=1)


async def test_a_repeated_deployment_restarts_nothing_while_canaries_wait(swarm: ComposeSwarm) -> None:
    await up(swarm, "web:2")
    before = set(swarm.agents.containers)
    await up(swarm, "web:2")
    assert set(swarm.agents.containers) == before


async def test_a_projects_rollback_skips_unpromoted_deployments_and_never_waits(swarm: ComposeSwarm) -> None:
    await up(swarm, "web:2")
    await up(swarm, "web:3")
    assert "back at deployment 1" in await swarm.compose("rollback")
    assert images(swarm) == ["web:1"] * 3
    await up(swarm, "web:4")
    await swarm.compose("promote")
    await swarm.compose("rollback", "1")
    assert images(swarm) == ["web:1"] * 3


async def test_a_rollback_to_the_version_of_the_canaries_ends_their_wait(swarm: ComposeSwarm) -> None:
    await up(swarm, "web:2")
    await swarm.compose("promote")
    await up(swarm, "web:1")
    assert "its canaries no longer wait for a promotion" in await swarm.compose("rollback", "1")
    assert images(swarm) == ["web:1"] * 3


async def test_a_failed_canary_fails_the_deployment_and_is_not_promoted(swarm: ComposeSwarm) -> None:
    assert "its update is paused" in await up(swarm, "crash", code=1)
    assert "nothing was promoted" in await swarm.compose("promote", code=1)
    assert "pyswarm compose -p app rollback" in await swarm.pyswarm("service", "promote", "app_web", code=1)
    assert await advised(swarm) == ["pyswarm compose -p app rollback"]


async def test_the_commands_of_a_service_show_the_wait(swarm: ComposeSwarm) -> None:
    options = ("--update-canary=2", "--image=web:2", "--no-resolve-image")
    said = await swarm.pyswarm("service", "update", *options, "app_web")
    assert "pyswarm service promote app_web\n" in said
    assert "pyswarm service rollback app_web\n" in said
    await swarm.pyswarm("service", "scale", "app_web=4")
    assert images(swarm) == ["web:1", "web:1", "web:2", "web:2"]
    assert (await swarm.pyswarm("service", "ps", "app_web")).count("(canary, awaits promotion)") == 2
    (shown,) = json.loads(await swarm.pyswarm("service", "inspect", "app_web"))
    assert shown["UpdateStatus"]["State"] == "paused"
    await swarm.pyswarm("service", "promote", "app_web")
    assert images(swarm) == ["web:2"] * 4


async def test_only_an_operator_of_the_stack_promotes_and_the_trail_says_who(swarm: ComposeSwarm) -> None:
    await up(swarm, "web:2")

    async def promote_as(name: str, role: str, stack: str) -> int:
        client = swarm.api.client(await swarm.api.new_user(name, role, "--stack", stack))
        with client:
            reply = await asyncio.to_thread(client.post, f"{client.base_url}/pyswarm/services/app_web/promote")
        return int(reply.status_code)

    assert await promote_as("vera", "viewer", "app") == 403
    assert await promote_as("bob", "operator", "blog") == 404
    assert swarm.service("web").awaits_promotion
    assert await promote_as("ann", "operator", "app") == 204
    assert swarm.service("web").canaries is None
    trail = await swarm.pyswarm("events", "--audit", "--since=1h", "--until=0s")
    assert [line for line in trail.splitlines() if "service promote" in line and "ann" in line]


async def test_the_commands_that_a_stacks_deployment_names_act_on_the_whole_release(swarm: ComposeSwarm) -> None:
    quick = {"update_config": {"monitor": "10ms"}, "rollback_config": {"monitor": "10ms"}}
    with_canary = {**quick, "replicas": 2, "labels": {"pyswarm.update.canary": "1"}}

    async def deploy(image: str) -> str:
        services = {"api": with_canary, "front": with_canary, "worker": quick}
        swarm.write({name: {"image": image, "deploy": section} for name, section in services.items()})
        options = ("--detach=false", "--resolve-image=never", "--compose-file=compose.yaml")
        return await swarm.pyswarm("stack", "deploy", *options, "shop")

    def releases() -> list[str]:
        return [image for image in images(swarm) if image.startswith("shop:")]

    await deploy("shop:1")
    said = await deploy("shop:2")
    assert releases() == ["shop:1"] * 2 + ["shop:2"] * 3
    assert re.findall("^To .*", said, re.MULTILINE) == [
        "To update the other replicas: pyswarm stack promote shop",
        "To go back: pyswarm stack rollback shop",
    ]
    assert await advised(swarm) == ["pyswarm stack promote shop", "pyswarm stack rollback shop"] * 2
    await swarm.pyswarm("stack", "rollback", "shop")
    assert releases() == ["shop:1"] * 5
    await deploy("shop:3")
    assert "Stack shop is up: promoted shop_api\n" in await swarm.pyswarm("stack", "promote", "shop", "api")
    assert releases() == ["shop:1"] + ["shop:3"] * 4
    await swarm.pyswarm("stack", "promote", "shop")
    assert releases() == ["shop:3"] * 5
    assert "no canaries to promote in stack shop" in await swarm.pyswarm("stack", "promote", "shop", code=1)


async def test_a_port_that_canaries_would_reserve_is_refused_before_any_change(swarm: ComposeSwarm) -> None:
    deploy = {"replicas": 2, "update_config": {"monitor": "10ms"}, "labels": {"pyswarm.update.canary": "1"}}
    command = ("stack", "deploy", "--detach=false", "--resolve-image=never", "--compose-file=compose.yaml", "shop")
    swarm.write({"api": {"image": "api:1", "deploy": deploy, "ports": ["8080:80"]}})
    await swarm.pyswarm(*command)
    swarm.write({"api": {"image": "api:2", "deploy": deploy}, "front": {"image": "front", "ports": ["8080:80"]}})
    assert "reserved for a rollback of service 'shop_api'" in await swarm.pyswarm(*command, code=1)
    assert swarm.store.view.services.find("shop_api").spec.image == "api:1"


async def test_a_projects_rollback_keeps_a_loopback_address_and_the_canaries(swarm: ComposeSwarm) -> None:
    api = {"pull_policy": "never", "deploy": {"update_config": {"monitor": "10ms"}}}
    swarm.write({"api": {**api, "image": "api:1", "ports": ["8080:80"]}})
    await swarm.compose("up", "--remove-orphans")
    labels = {"pyswarm.update.canary": 1}
    swarm.write({"api": {**api, "image": "api:2", "ports": ["127.0.0.1:8080:80"], "labels": labels}})
    await swarm.compose("up")
    assert "api keeps port 8080/tcp on 127.0.0.1" in await swarm.compose("rollback")
    service = swarm.service("api")
    assert (service.spec.image, service.spec.canary_count) == ("api:1", 1)
    assert [port.host_ip for port in service.endpoint.ports] == ["127.0.0.1"]
