"""On a simulated swarm: ``image outdated``, the swarm's own checks, and where their results show."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from aiohttp import web
from support.notified_admin import notified_admin
from support.simulated.registry import Registry, simulated_registry
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import User
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.gateway.engine import EngineProxy
from pyswarm.manager.control import newer_images
from pyswarm.manager.tasks.image_checks.loop import ImageCheckLoop
from pyswarm.manager.tasks.image_checks.metrics import newer_image_metrics

pytestmark = pytest.mark.slow

WEB, DB = "registry.test/web:1", "registry.test/db:1"


@pytest.fixture
def registry() -> Iterator[Registry]:
    with simulated_registry() as made:
        made.publish(WEB, 1)
        made.publish(DB, 1)
        yield made


@pytest.fixture
def world(tmp_path: Path, registry: Registry) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=1) as made:
        deploy(made)
        yield made


def run(world: World, line: str, *, is_ok: bool = True) -> str:
    world.wait(1)
    outcome = world.pyswarm(*line.split())
    assert outcome.is_ok == is_ok, outcome.output
    return outcome.output


def deploy(world: World) -> None:
    job = {"image": WEB, "deploy": {"mode": "replicated-job"}}
    world.write_project({"web": {"image": WEB}, "migrate": job, "db": {"image": DB}}, {})
    run(world, "compose up -d")


def start_checks(world: World) -> None:
    world.later(0, ImageCheckLoop(world.store, world.loop, world._network).run)


def test_outdated_lists_services_of_every_kind_and_asks_once_for_each_tag(
    world: World, registry: Registry
) -> None:
    pinned = {"image": registry.publish(WEB, 1)}
    run(world, f"stack deploy -d -c {world.write_stack({'web': {'image': WEB}, 'pinned': pinned}, {})} blog")
    run(world, f"service create -d --name agent --mode global {WEB}")
    run(world, f"service create -d --name ignored --label pyswarm.image.check=false {WEB}")
    run(world, "service create -d --name local --no-resolve-image built:1")
    assert run(world, "image outdated --format json").splitlines() == [
        "Left out built:1 of local: it has no digest, and no task is known to run an image from a registry",
        f"Left out {WEB} of ignored: it has the label pyswarm.image.check=false",
        f"Left out {WEB} of blog_pinned: its file names a digest",
    ]
    newer = registry.publish(WEB, 2)
    registry.asked.clear()
    lines = run(world, "image outdated --format json").splitlines()
    rows = [json.loads(line) for line in lines if not line.startswith("Left out")]
    assert [(row["Project"], row["Service"]) for row in rows] == [
        ("", "agent"),
        ("app", "app_migrate"),
        ("app", "app_web"),
        ("blog", "blog_web"),
    ]
    assert {f"{row['Image']}@{row['NewerDigest']}" for row in rows} == {newer}
    assert sorted(image.name for image in registry.asked) == [DB, WEB]
    assert re.match(r"PROJECT +SERVICE +IMAGE +KNOWN SINCE\n", run(world, "image outdated"))
    assert "true or false" in run(world, "service update --label-add pyswarm.image.check=no agent", is_ok=False)


def test_outdated_asks_again_after_the_clock_was_set_back(world: World, registry: Registry) -> None:
    world.loop.start_s += 20
    run(world, "image outdated")
    world.loop.start_s -= 20
    registry.publish(WEB, 2)
    assert "app_web" in run(world, "image outdated")
    assert len(registry.asked) == 4


def test_a_long_check_takes_several_calls(world: World, registry: Registry) -> None:
    registry.publish(WEB, 2)
    with mock.patch.object(newer_images, "_CALL_S", 1e-6):
        assert "app_web" in run(world, "image outdated")
    assert len(registry.asked) == 2


@pytest.mark.parametrize(
    ("refusal", "requests", "reasons"),
    [
        (TagLookup(error="denied"), 2, ["denied", "denied"]),
        (
            TagLookup(error="toomanyrequests", is_rate_limited=True),
            1,
            ["toomanyrequests", "rate limit is reached"],
        ),
        (None, 1, ["m1: the engine did not answer within 12 s)", "the registry does not answer"]),
    ],
)
def test_outdated_says_which_tags_it_could_not_check(
    world: World, registry: Registry, refusal: TagLookup | None, requests: int, reasons: list[str]
) -> None:
    registry.refusal, registry.is_silent = refusal, refusal is None
    _, of_db, of_web = run(world, "image outdated", is_ok=False).splitlines()
    assert of_db.startswith(f"Error: cannot check {DB} of app_db: ")
    assert [line.endswith(reason) for line, reason in zip((of_db, of_web), reasons, strict=True)] == [True, True]
    assert len(registry.asked) == requests
    registry.refusal, registry.is_silent = None, False
    run(world, "image outdated")


def test_a_tag_whose_checks_keep_failing_gets_a_notice_until_a_check_succeeds(
    world: World, registry: Registry
) -> None:
    registry.refusal = TagLookup(error="unauthorized", is_refused=True)
    run(world, "image outdated", is_ok=False)
    assert "keep failing" not in run(world, "status")
    run(world, "image outdated", is_ok=False)
    status = " ".join(run(world, "status").split())
    assert f"keep failing for {DB} of app_db" in status
    assert "pyswarm login registry.test" in status
    with world.as_user(User(name="bob", role="operator", stacks=("blog",))):
        assert DB not in run(world, "status --format json")
    registry.refusal = None
    run(world, "image outdated")
    assert "keep failing" not in run(world, "status")


def test_a_user_of_another_stack_checks_and_sees_nothing(world: World, registry: Registry) -> None:
    registry.publish(WEB, 2)
    run(world, "image outdated")
    registry.asked.clear()
    with world.as_user(User(name="bob", role="operator", stacks=("blog",))):
        assert WEB not in run(world, "image outdated") + run(world, "status --format json")
    assert not registry.asked


def test_the_swarm_checks_by_itself_once_it_is_told_to_and_deploys_nothing(
    world: World, registry: Registry
) -> None:
    start_checks(world)
    registry.publish(WEB, 2)
    world.wait(130)
    assert not registry.asked
    specs = [service.spec for service in world.store.view.services.values()]
    run(world, "swarm update --image-check-every 1d")
    world.wait(200)
    assert [image.name for image in registry.asked] == [DB, WEB]
    assert f"NOTICE     A newer image for project app: {WEB}" in run(world, "status")
    (metric,) = newer_image_metrics(world.store.view)
    assert [sample.labels["service"] for sample in metric.samples] == ["app_migrate", "app_web"]
    assert [service.spec for service in world.store.view.services.values()] == specs
    run(world, "compose up -d --pull always")
    assert "newer image" not in run(world, "status")


def test_the_targets_get_one_summary_also_across_an_election(tmp_path: Path, registry: Registry) -> None:
    with notified_admin(tmp_path) as admin:
        world = admin.world
        world._agents._application = mock.Mock()
        deploy(world)
        start_checks(world)
        registry.publish(WEB, 2)
        run(world, "swarm update --image-check-every 1d")
        (message,) = admin.received(200)
        assert (message["Level"], message["Title"]) == (
            "info",
            f"[pyswarm] NOTICE: A newer image for project app: {WEB}",
        )
        world.run(admin.start())
        assert not admin.received(130)


def test_a_registrys_error_of_several_lines_is_printed_as_one(world: World) -> None:
    async def refuse(*_arguments: object) -> web.Response:
        return web.json_response({"message": "errors:\ndenied: no access\nunauthorized: log in\n"}, status=403)

    with mock.patch.object(EngineProxy, "forward", refuse):
        assert "errors: denied: no access unauthorized: log in\n" in run(world, "compose pull", is_ok=False)
