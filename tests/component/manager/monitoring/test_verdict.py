"""An outside observer compares the verdict of ``status`` with the services' answers, on a simulated swarm."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.outside_observer import MAX_SILENCE_S, OutsideObserver
from support.simulated.agents import BRIEF_IMAGE, SLOW_IMAGE
from support.simulated.model import Model
from support.simulated.verdicts import watch_verdicts
from support.simulated.world import World, simulated_swarm


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, Model()) as made:
        yield made


def run(world: World, line: str) -> None:
    outcome = world.pyswarm(*line.split())
    assert outcome.is_ok, outcome.output


def create(world: World, name: str, options: str) -> None:
    run(world, f"service create -d --no-resolve-image --name {name} {options}")


def test_the_observer_objects_to_both_wrong_verdicts() -> None:
    observer, calm = OutsideObserver(), OutsideObserver(is_calm=True)
    for now_s, violations in ((0, 0), (60, 0), (61, 1)):
        observer.asked({"web": False, "db": True}, now_s)
        observer.heard([], now_s)
        assert len(observer.violations) == violations
    calm.heard(["Service web has no running task"], 0)
    assert calm.violations


@pytest.mark.parametrize(
    ("fault", "title"),
    [
        ("start", "Service web has no running task"),
        ("stop", "Service web has no running task, and its old task does not stop"),
    ],
)
def test_a_step_that_hangs_without_a_word_is_not_healthy(world: World, fault: str, title: str) -> None:
    observer = watch_verdicts(world)
    create(world, "web", "--mount source=data,target=/data web")
    world.wait(5)
    for host in world.hosts:
        host.stop_s, host.can_start = (0, False) if fault == "start" else (3600, True)
    run(world, "service update -d --force web")
    world.wait(2 * MAX_SILENCE_S)

    assert (observer.violations, observer.verdicts > 0) == ([], True)
    status = world.pyswarm("status")
    assert (status.is_ok, f"ERROR      {title}\n" in status.output) == (False, True), status.output


@pytest.mark.parametrize("has_run", [False, True])
@pytest.mark.parametrize("options", ["", "--update-order start-first"])
def test_an_update_does_not_make_a_service_without_a_node_healthy(
    world: World, options: str, has_run: bool
) -> None:
    create(
        world,
        "web",
        f"{options} --constraint node.hostname==h1 web" if has_run else f"{options} --reserve-cpu 999 web",
    )
    world.wait(5)
    if has_run:
        run(world, "node update --availability drain h1")
    world.wait(MAX_SILENCE_S)
    for number in range(3):
        run(world, f"service update -d --env-add ATTEMPT={number} web")
        world.wait(2)
        status = world.pyswarm("status")
        assert (status.is_ok, "Service web" in status.output) == (False, True), status.output


def test_updates_jobs_and_slow_starts_are_no_error(world: World) -> None:
    observer = watch_verdicts(world, is_calm=True)
    services = {
        "db": {
            "image": SLOW_IMAGE,
            "restart": "always",
            "stop_grace_period": "50s",
            "healthcheck": {"test": "true"},
        },
        "migrate": {"image": BRIEF_IMAGE, "restart": "no", "depends_on": {"db": {"condition": "service_healthy"}}},
        "app": {"image": SLOW_IMAGE, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
    }
    world.write_project(services, {})
    world.pyswarm("compose", "up", "-d")
    create(world, "web", "--replicas 4 --stop-grace-period 50s --update-delay 40s web")
    create(world, "single", "--stop-grace-period 50s web")
    create(world, "job", f"--mode replicated-job {BRIEF_IMAGE}")
    create(world, "periodic", f"--restart-delay 45s {BRIEF_IMAGE}")
    create(world, "worker", BRIEF_IMAGE)
    world.wait(300)
    for host in world.hosts:
        host.stop_s = 45
    for name in ("web", "single", "app_db"):
        run(world, f"service update -d --force {name}")
    world.wait(20)
    assert "Updating: app_db, single, web\n" in world.pyswarm("status").output
    world.wait(400)
    run(world, "compose stop --timeout 50 app")
    run(world, "service rm periodic worker")
    run(world, "node update --availability drain h3")
    world.wait(200)
    world.run(world.lose(world.host("h3")))
    world.wait(MAX_SILENCE_S)

    assert not observer.violations, "\n".join(observer.violations)
    assert world.pyswarm("status").output.splitlines()[:5] == [
        "The swarm is healthy.",
        "Nodes 3/3   Managers 1/1   Services 6/6   Tasks 6/6",
        "Finished: app_migrate, job",
        "Stopped: app_app",
        "Drained and off: h3",
    ]
