"""The commands that wait for the leader's decision about canaries, with the real client, gateway and manager."""

import asyncio
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.managers import eventually

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.services.canaries import promotion_text
from pyswarm.common.types import Service
from pyswarm.common.types.usage import ServedRequests
from pyswarm.manager.tasks.orchestrator import CanaryLoop
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison

pytestmark = pytest.mark.slow

FIGURES = "the canaries answered 20 of 40 requests with a 5xx status, and the stable replicas 0 of 80"


def comparison_of(service: Service) -> Comparison:
    """Returns two steps of requests once the canaries wait. The image ``web:0`` fails half of its requests."""
    canary = ServedRequests(20, 10 if service.spec.image == "web:0" else 0, {12: 20})
    comparison = Comparison()
    for step in (1, 2) if service.awaits_promotion or service.has_worse_canaries else ():
        comparison = comparison.with_step(step, canary, ServedRequests(40, 0, {9: 40}))
    return comparison


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    monkeypatch.setattr("pyswarm.cli.deploy.waiting.watch._last_log_lines", lambda *_: ())
    monkeypatch.setattr("pyswarm.cli.tasks.progress.promotion._POLL_S", 0.05)
    async with compose_swarm(tmp_path, monkeypatch) as made:
        made.api.cluster.owner.spawn(CanaryLoop(made.store, SystemClock(), comparison_of).run(), "canaries")
        write(made, "web:1")
        await made.compose("up")
        yield made
        made.store.validate()


def write(swarm: ComposeSwarm, image: str, after: str = "1h", action: str = "pause") -> None:
    quick = {"monitor": "10ms"}
    deploy = {"replicas": 3, "update_config": {**quick, "failure_action": action}, "rollback_config": quick}
    labels = {"pyswarm.update.canary": 1, "pyswarm.update.promote-after": after}
    swarm.write({"web": {"image": image, "pull_policy": "never", "labels": labels, "deploy": deploy}})


def images(swarm: ComposeSwarm) -> list[str]:
    return sorted(task.spec.container_spec.image for task in swarm.agents.containers.values())


async def test_each_command_that_begins_an_update_waits_for_its_promotion(swarm: ComposeSwarm) -> None:
    write(swarm, "web:2", after="2s")
    said = await swarm.compose("up", "--wait-timeout", "60")
    assert said.endswith("Project app is up: promoted app_web\n"), said
    assert images(swarm) == ["web:2"] * 3

    options = ("--update-promote-after=1500ms", "--image=web:3", "--no-resolve-image")
    said = await swarm.pyswarm("service", "update", *options, "app_web")
    assert "app_web: promoted" in said
    assert "To go back" not in said
    assert images(swarm) == ["web:3"] * 3

    labels = {"pyswarm.update.canary": "1", "pyswarm.update.promote-after": "2s"}
    deploy = {"replicas": 2, "update_config": {"monitor": "10ms"}, "labels": labels}
    for image in ("shop:1", "shop:2"):
        swarm.write({"api": {"image": image, "deploy": deploy}})
        await swarm.pyswarm(
            "stack", "deploy", "--detach=false", "--resolve-image=never", "-c", "compose.yaml", "shop"
        )
    assert images(swarm)[:2] == ["shop:2"] * 2


@pytest.mark.parametrize(("action", "image"), [("rollback", "web:1"), ("continue", "web:0")])
async def test_a_worse_canary_fails_the_deployment(swarm: ComposeSwarm, action: str, image: str) -> None:
    write(swarm, "web:0", action=action)
    assert FIGURES in await swarm.compose("up", "--wait-timeout", "60", code=1)
    await eventually(lambda: images(swarm) == [image, "web:1", "web:1"], "the failure action is carried out")


async def test_a_repeated_deployment_of_a_failed_release_fails_again(swarm: ComposeSwarm) -> None:
    write(swarm, "web:0")
    for _ in range(2):
        assert FIGURES in await swarm.compose("up", "--wait-timeout", "60", code=1)


async def test_a_resumed_update_is_awaited(swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    update = ("service", "update", "--image=web:0", "--no-resolve-image", "--update-promote-after=3s", "app_web")
    await swarm.pyswarm(*update, code=1)
    monkeypatch.setattr(Comparison, "is_clearly_worse", False)
    assert "app_web: promoted" in await swarm.pyswarm(*update)
    assert images(swarm) == ["web:0"] * 3


async def test_a_failed_stack_names_the_services_that_are_still_to_be_promoted(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    labels = {"pyswarm.update.canary": "1", "pyswarm.update.promote-after": "1h"}
    deploy = {"replicas": 2, "update_config": {"monitor": "10ms"}, "labels": labels}
    command = ("stack", "deploy", "--detach=false", "--resolve-image=never", "-c", "compose.yaml", "shop")
    swarm.write({"api": {"image": "api:1", "deploy": deploy}, "web": {"image": "web:1", "deploy": deploy}})
    await swarm.pyswarm(*command)
    # The verdict comes only once the command waits for the promotions.
    monkeypatch.setattr(Comparison, "is_clearly_worse", False)

    def text_with_verdict(after_ns: int) -> str:
        monkeypatch.setattr(Comparison, "is_clearly_worse", property(lambda found: found.canary.errors > 0))
        return promotion_text(after_ns)

    monkeypatch.setattr("pyswarm.cli.tasks.progress.promotion.promotion_text", text_with_verdict)
    swarm.write({"api": {"image": "api:2", "deploy": deploy}, "web": {"image": "web:0", "deploy": deploy}})
    said = await swarm.pyswarm(*command, code=1)
    assert FIGURES in said
    assert "the leader still promotes the canaries of shop_api" in said
    assert "pyswarm stack rollback shop" in said


async def test_the_verdict_is_explained_and_can_be_overridden(swarm: ComposeSwarm) -> None:
    update = ("service", "update", "--image=web:0", "--no-resolve-image", "app_web")
    assert f"update paused: {FIGURES}" in await swarm.pyswarm(*update, code=1)
    assert "Requests are not counted, because the service has no domain" in await swarm.pyswarm(
        "service", "why", "app_web"
    )
    assert "pyswarm service promote --force app_web" in await swarm.pyswarm("status", code=1)
    assert FIGURES in await swarm.pyswarm("service", "promote", "app_web", code=1)
    assert "add --force" in await swarm.compose("promote", code=1)
    await swarm.compose("promote", "--force")
    assert images(swarm) == ["web:0"] * 3


@pytest.mark.parametrize(
    ("ending", "code", "text"),
    [
        (("compose", "promote"), 0, "Project app is up: promoted app_web"),
        (("compose", "rollback"), 1, "another deployment has replaced the update of app_web"),
        (("service", "rollback", "app_web"), 1, "rolled back"),
        (("service", "update", "-d", "--env-add=A=1", "app_web"), 1, "another deployment has replaced"),
        (("service", "update", "-d", "--update-promote-after=0", "app_web"), 0, "compose -p app promote"),
    ],
)
async def test_the_wait_holds_no_lock_and_other_commands_end_it(
    swarm: ComposeSwarm, ending: tuple[str, ...], code: int, text: str
) -> None:
    write(swarm, "web:2")
    command = (
        Path(sys.executable).with_name("pyswarm"),
        "-H",
        swarm.api.rig.host,
        "compose",
        "up",
        "--wait-timeout=90",
    )
    waiting = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    try:
        assert waiting.stdout is not None
        await waiting.stdout.readuntil(b"follows by itself after 1h0m0s without a failure")
        await swarm.pyswarm("service", "scale", "app_web=4")
        await swarm.pyswarm(*ending)
        said = (await waiting.stdout.read()).decode()
        assert (await waiting.wait(), text in said) == (code, True), said
        assert "another deployment" not in said or "To undo" not in said
    finally:
        if waiting.returncode is None:
            waiting.kill()
            await waiting.wait()
