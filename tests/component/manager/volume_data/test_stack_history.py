"""On a simulated swarm: the history of a stack, and what the leader records of the changes of other clients."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.world import World

from pyswarm.common.docker.labels import EXPOSE_LABEL, STACK_LABEL
from pyswarm.common.types import TaskState, User
from pyswarm.common.types.deployment import ProjectLock
from pyswarm.common.types.service import TakeoverStage
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.deployments.observed import SETTLE_S
from pyswarm.manager.tasks.deployments.observer import DeploymentObserver

pytestmark = pytest.mark.slow

#: After this time, a change has settled and has become healthy.
QUIET_S = 60.0
DATA = {"data": {"labels": {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}}}
FIVE = ("a", "b", "c", "d", "e")


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def deploy(world: World, *options: str, **services: Any) -> str:
    """Runs ``stack deploy``. A text in place of a service is its image."""
    specs = {name: {"image": spec} if isinstance(spec, str) else spec for name, spec in services.items()}
    output = ok(
        world, "stack", "deploy", "--resolve-image=never", "-c", world.write_stack(specs, DATA), *options, "app"
    )
    world.wait(QUIET_S)
    return output


def create(world: World, name: str, *options: str) -> None:
    label = f"--label={STACK_LABEL}=app"
    ok(world, "service", "create", "-d", "--no-resolve-image", f"--name=app_{name}", label, *options, "web:1")


def update(world: World, name: str, *options: str) -> None:
    ok(world, "service", "update", "-d", "--no-resolve-image", *options, f"app_{name}")


def history(world: World, column: str = "Changes") -> dict[int, str]:
    lines = ok(world, "stack", "history", "--format=json", "app").splitlines()
    rows = [json.loads(line) for line in lines if line.startswith("{")]
    return {row["Number"]: row[column].removesuffix("; no backup before") for row in rows}


def images(world: World) -> dict[str, str]:
    return {s.spec.name.removeprefix("app_"): s.spec.image for s in world.store.view.services.values()}


@pytest.fixture
def unobserved() -> Iterator[ExitStack]:
    """Leaves changes out of the history, as in the data of an earlier release, until the result is closed."""
    with ExitStack() as patches:
        patches.enter_context(mock.patch.object(DeploymentObserver, "watching", return_value=nullcontext()))
        patches.enter_context(mock.patch.object(DeploymentObserver, "catch_up", return_value=False))
        yield patches


def test_a_rollback_with_data_restores_the_backup_that_stack_deploy_has_made(world: World) -> None:
    deploy(world, db={"image": "db:1", "volumes": ["data:/data"]})
    volume = next(host.volumes for host in world.hosts if "app_data" in host.volumes)
    volume["app_data"].data = (1,)
    assert "Backing up the data of app" in deploy(
        world, db={"image": "db:2", "volumes": ["data:/data"]}, web="web:1"
    )
    volume["app_data"].data = (2,)
    assert history(world) == {1: "+db", 2: "db (image), +web"}
    assert [bool(backup) for backup in history(world, "Backup").values()] == [False, True]
    assert "Stack app is back at deployment 1" in ok(world, "stack", "rollback", "--data", "--force", "app")
    assert (images(world), volume["app_data"].data) == ({"db": "db:1"}, (1,))


def test_a_job_does_not_run_without_its_backup(world: World) -> None:
    services = {"db": {"image": "db:1", "volumes": ["data:/data"]}}
    deploy(world, **services)
    world.run(world.lose(next(host for host in world.hosts if "app_data" in host.volumes)))
    world.wait(QUIET_S)
    migrate = {"image": "once", "deploy": {"mode": "replicated-job"}}
    file = world.write_stack({**services, "migrate": migrate}, DATA)
    outcome = world.pyswarm("stack", "deploy", "--resolve-image=never", "-c", file, "app")
    assert (outcome.is_ok, "use --no-backup" in outcome.output, set(images(world))) == (False, True, {"db"})
    deploy(world, "--no-backup", **services, migrate=migrate)
    assert history(world)[2] == "+migrate"


def end_tasks(world: World, name: str, state: TaskState) -> None:
    """Makes the running tasks of a service exit."""

    def end(tx: Transaction) -> None:
        for task in tx.view.tasks.by_service(tx.view.services.find(f"app_{name}").id):
            if task.status.state is TaskState.RUNNING:
                tx.update(replace(task, status=replace(task.status, state=state, ended_at=tx.now)))

    world.run(world.store.update(end))
    world.wait(QUIET_S)


def live_images(world: World) -> set[str]:
    tasks = world.store.view.tasks.values()
    return {task.spec.container_spec.image for task in tasks if task.is_wanted and not task.status.state.ended}


def release(number: int, condition: str = "none") -> dict[str, Any]:
    """Returns a stack whose migration and worker are not restarted after an exit with 0."""
    policy = {"deploy": {"restart_policy": {"condition": condition}}}
    return {
        "db": {"image": "db:1", "volumes": ["data:/data"]},
        "migrate": {"image": f"migrate:{number}", **policy},
        "worker": {"image": f"worker:{number}", "depends_on": ["migrate"], **policy},
    }


@pytest.mark.parametrize("options", [(), ("--data", "--force")])
def test_a_rollback_does_not_run_a_service_that_was_meant_to_end(world: World, options: tuple[str, ...]) -> None:
    deploy(world, **release(1))
    end_tasks(world, "migrate", TaskState.COMPLETE)
    for number in (2, 3):
        deploy(world, **release(number))
        end_tasks(world, "migrate", TaskState.FAILED if number == 2 else TaskState.COMPLETE)
        end_tasks(world, "worker", TaskState.COMPLETE)
        # The second rollback returns to the first.
        said = ok(world, "stack", "rollback", *options, "app", "1" if number == 2 else "3")
        assert "service app_migrate: it is meant to end" in said
        assert ("what the job app_migrate has done stays" in said) == (not options)
        world.wait(QUIET_S)
        assert (images(world)["migrate"], live_images(world)) == ("migrate:1", {"db:1", "worker:1"})
        assert list(history(world, "Status").values())[-1] == "healthy"
        deploy(world, **release(1))
        assert live_images(world) == {"db:1", "worker:1"}
    deploy(world, **release(4))
    assert live_images(world) == {"db:1", "migrate:4", "worker:4"}


@pytest.mark.parametrize("mode", ["--replicas=2", "--mode=global"])
def test_a_rollback_ends_the_migration_of_another_client(world: World, mode: str) -> None:
    create(world, "db")
    create(world, "migrate", "--restart-condition=on-failure", mode)
    world.wait(QUIET_S)
    end_tasks(world, "migrate", TaskState.COMPLETE)
    update(world, "migrate", "--env-add=RELEASE=2")
    world.wait(QUIET_S)
    ok(world, "stack", "rollback", "app", "1")
    world.wait(QUIET_S)
    tasks = world.store.view.tasks.by_service(world.store.view.services.find("app_migrate").id)
    assert all(task.status.state.ended for task in tasks)
    assert "a rollback has skipped this run" in ok(world, "service", "ps", "--format=json", "app_migrate")
    assert "Finished: app_migrate" in world.pyswarm("status").output


@pytest.mark.parametrize("mode", ["--replicas=2", "--mode=global"])
def test_a_rollback_creates_a_service_that_had_ended_without_running_it(world: World, mode: str) -> None:
    create(world, "db")
    create(world, "seed", "--restart-condition=none", mode)
    world.wait(QUIET_S)
    end_tasks(world, "seed", TaskState.COMPLETE)
    ok(world, "service", "rm", "app_seed")
    world.wait(QUIET_S)
    assert "+ service app_seed: it is meant to end" in ok(world, "stack", "rollback", "app", "1")
    world.wait(QUIET_S)
    tasks = world.store.view.tasks.by_service(world.store.view.services.find("app_seed").id)
    assert {task.status.message for task in tasks} == {"skipped"}
    assert (history(world, "Status")[3], "Finished: app_seed" in ok(world, "status")) == ("healthy", True)


def test_a_server_that_has_exited_is_not_healthy_and_runs_again_after_a_rollback(world: World) -> None:
    create(world, "api", "--restart-condition=on-failure", f"--label={EXPOSE_LABEL}=80/tcp")
    world.wait(2)
    end_tasks(world, "api", TaskState.COMPLETE)
    assert (history(world, "Status"), world.pyswarm("status").is_ok) == ({1: "starting"}, False)
    update(world, "api", "--image=web:2")
    world.wait(QUIET_S)
    ok(world, "stack", "rollback", "app", "1")
    assert live_images(world) == {"web:1"}


def test_the_history_shows_that_canaries_wait(world: World) -> None:
    create(world, "web", "--replicas=2", "--update-canary=1")
    world.wait(QUIET_S)
    update(world, "web", "--image=web:2")
    world.wait(QUIET_S)
    assert history(world, "Status")[2] == "awaiting promotion"
    ok(world, "service", "promote", "app_web")
    world.wait(QUIET_S)
    assert history(world, "Status")[2] == "healthy"


@pytest.mark.parametrize("condition", ["none", "on-failure"])
def test_a_service_that_is_meant_to_end_does_not_run_without_its_backup(world: World, condition: str) -> None:
    deploy(world, **release(1, condition))
    end_tasks(world, "migrate", TaskState.COMPLETE)
    world.run(world.lose(next(host for host in world.hosts if "app_data" in host.volumes)))
    world.wait(QUIET_S)
    file = world.write_stack(release(2, condition), DATA)
    outcome = world.pyswarm("stack", "deploy", "--resolve-image=never", "-c", file, "app")
    assert (outcome.is_ok, "use --no-backup" in outcome.output) == (False, True)
    assert images(world)["migrate"] == "migrate:1"


def test_stack_deploy_waits_for_the_lock(world: World) -> None:
    world.post("/pyswarm/projects/app/lock?token=t&command=stack+rollback&store=1", None)
    lock: ProjectLock = world.store.view.project_locks.find("app")
    assert "Waiting for 'stack rollback'" in deploy(world, web="web:1")
    assert world.store.view.services.find("app_web").created_at >= lock.expires_at


def test_an_unchanged_stack_and_an_idle_swarm_write_no_history(world: World) -> None:
    deploy(world, web="web:1")
    before = list(world.store.view.deployments.values())
    deploy(world, web="web:1")
    index = world.store.view.index
    world.run(world.elect())
    world.wait(10 * QUIET_S)
    assert (list(world.store.view.deployments.values()), world.store.view.index) == (before, index)


def test_changes_of_five_services_are_one_entry_across_an_election(world: World) -> None:
    deploy(world, **dict.fromkeys(FIVE, "web:1"))
    with world.as_user(User(name="ann", role="operator", stacks=("app",))):
        for name in FIVE:
            update(world, name, "--image=web:2")
            world.wait(SETTLE_S - 2)
            if name == "b":
                world.run(world.elect())
                world.wait(SETTLE_S - 2)
    assert history(world, "Status")[2] == "applying"
    world.run(world.elect())
    world.wait(QUIET_S)
    assert history(world)[2] == ", ".join(f"{name} (image)" for name in FIVE)
    assert (history(world, "Status"), history(world, "User")[2]) == ({1: "healthy", 2: "healthy"}, "ann")
    assert ok(world, "stack", "history", "app").count("no backup before") == 1


def test_unchanged_services_between_two_changed_ones_do_not_split_an_entry(world: World) -> None:
    deploy(world, **dict.fromkeys(FIVE, "web:1"))
    for name in FIVE:
        update(world, name, *(["--env-add=A=1"] if name in "ae" else []))
        world.wait(SETTLE_S - 2)
    world.wait(QUIET_S)
    assert list(history(world).values())[1:] == ["a (env), e (env)"]


@pytest.mark.parametrize(("image", "entries"), [("web:2", 1), (f"web:2@sha256:{'2' * 64}", 2)])
def test_the_pauses_for_a_silent_registry_do_not_split_an_entry(world: World, image: str, entries: int) -> None:
    deploy(world, a=image, b=image)
    update(world, "a", "--env-add=A=1")
    world.wait(15)
    world.run(world.elect())
    world.wait(15)
    update(world, "b", "--env-add=A=1")
    world.wait(QUIET_S)
    assert len(history(world)) == 1 + entries


def test_a_second_release_or_another_user_begins_the_next_entry_at_once(world: World) -> None:
    create(world, "web")
    world.wait(SETTLE_S - 1)
    update(world, "web", "--image=web:2")
    with world.as_user(User(name="ann", role="operator")):
        create(world, "cache")
    world.wait(QUIET_S)
    assert history(world) == {1: "+web", 2: "web (image)", 3: "+cache"}
    assert history(world, "Status")[1] == "healthy"


def test_a_change_can_be_undone_before_it_has_settled(world: World) -> None:
    deploy(world, web="web:1")
    update(world, "web", "--image=web:2")
    assert "back at deployment 1" in ok(world, "stack", "rollback", "app")
    assert history(world) == {1: "+web", 2: "web (image)", 3: "rollback to 1"}
    assert images(world) == {"web": "web:1"}


def test_scaling_restarts_and_the_runs_of_a_scheduler_are_no_deployments(world: World) -> None:
    deploy(world, web="web:1", cache="web:1")
    update(world, "web", "--replicas=3")
    update(world, "web", "--force")
    # swarm-cronjob, for a job with several replicas. Other tools write the defaults back.
    update(world, "web", "--force", "--replicas=0", "--label-add=swarm.cronjob.scaledown=true")
    world.wait(QUIET_S)
    update(world, "web", "--force", "--replicas=2", "--label-rm=swarm.cronjob.scaledown")
    update(world, "web", "--stop-grace-period=10s", "--update-parallelism=1")
    assert list(history(world)) == [1]
    update(world, "cache", "--env-add=A=1")
    for _ in range(4):
        update(world, "web", "--force")
        world.wait(QUIET_S / 4)
    assert history(world)[2] == "cache (env)"


def test_a_release_that_the_swarm_rolls_back_is_one_failed_entry(world: World) -> None:
    deploy(world, web="web:1")
    update(world, "web", "--update-failure-action=rollback")
    world.wait(QUIET_S)
    update(world, "web", "--image=web:2")
    world.wait(2)
    for host in world.hosts:
        host.containers.clear()
    world.wait(5 * QUIET_S)
    assert (images(world), history(world, "Status")) == (
        {"web": "web:1"},
        {1: "healthy", 2: "healthy", 3: "failed"},
    )
    for _ in range(2):
        ok(world, "stack", "rollback", "app", "2")
        assert history(world, "Status") == {1: "healthy", 2: "healthy", 3: "failed", 4: "healthy"}


def test_service_rollback_is_a_healthy_deployment(world: World) -> None:
    deploy(world, a="web:1", b="web:1")
    deploy(world, a="web:2", b="web:2")
    ok(world, "service", "rollback", "-d", "app_a")
    world.wait(2)
    ok(world, "service", "rollback", "-d", "app_b")
    world.wait(QUIET_S)
    assert (history(world)[3], history(world, "Status")[3]) == ("a (image), b (image)", "healthy")


def test_other_clients_do_not_push_out_the_newest_backup(world: World) -> None:
    for image in ("db:1", "db:2"):
        deploy(world, db={"image": image, "volumes": ["data:/data"]})
    for number in range(7):
        update(world, "db", f"--env-add=A={number}")
        world.wait(QUIET_S)
    backups = history(world, "Backup")
    assert (list(backups), backups[1].endswith(" (made by 2)")) == ([1, 5, 6, 7, 8, 9], True)
    ok(world, "stack", "rollback", "--data", "--force", "app", "1")
    assert images(world) == {"db": "db:1"}


def test_the_history_of_a_stack_ends_with_its_last_service(world: World, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("hidden")
    ok(world, "secret", "create", f"--label={STACK_LABEL}=app", "key", "key")
    create(world, "web", "--secret=key")
    create(world, "cache")
    world.wait(QUIET_S)
    ok(world, "service", "rm", "app_web")
    world.wait(QUIET_S)
    assert (history(world), len(world.store.view.deployment_files)) == ({1: "+cache, +web", 2: "-web"}, 1)
    ok(world, "service", "rm", "app_cache")
    world.wait(QUIET_S)
    assert (history(world), len(world.store.view.deployment_files)) == ({}, 0)
    deploy(world, web="web:1")
    ok(world, "stack", "rm", "app")
    deploy(world, front="web:1")
    assert history(world) == {1: "+front"}


def test_pruning_before_the_new_services_are_created_keeps_the_history(world: World) -> None:
    deploy(world, a="web:1", b="web:1")
    ok(world, "service", "rm", "app_a", "app_b")
    world.wait(30)
    create(world, "front")
    world.wait(QUIET_S)
    assert history(world) == {1: "+a, +b", 2: "+front, -a, -b"}
    ok(world, "stack", "rollback", "app")
    assert set(images(world)) == {"a", "b"}


def test_a_deployment_that_replaces_the_only_service_keeps_the_history(world: World) -> None:
    deploy(world, web="web:1")
    deploy(world, "--prune", front="web:1")
    ok(world, "stack", "rollback", "app")
    assert (set(images(world)), history(world)[2]) == ({"web"}, "+front, -web")


def test_a_project_records_service_update_and_keeps_its_history_without_services(world: World) -> None:
    world.write_project({name: {"image": "web:1", "pull_policy": "never"} for name in ("web", "cache")}, {})
    ok(world, "compose", "up")
    update(world, "web", "--image=web:2")
    world.wait(QUIET_S)
    ok(world, "compose", "down")
    for _ in range(2):
        assert history(world) == {1: "+cache, +web", 2: "web (image)"}
        world.wait(QUIET_S)


@pytest.mark.parametrize("wait_s", [0.0, QUIET_S])
def test_the_first_change_after_the_upgrade_can_be_undone(
    world: World, unobserved: ExitStack, wait_s: float
) -> None:
    create(world, "web")
    world.wait(QUIET_S)
    assert history(world) == {}
    unobserved.close()
    world.wait(wait_s)
    assert history(world, "Status") == ({1: "healthy"} if wait_s else {})
    update(world, "web", "--image=web:2")
    ok(world, "stack", "rollback", "app")
    assert images(world) == {"web": "web:1"}


def test_the_upgrade_records_what_was_changed_by_hand(world: World, unobserved: ExitStack) -> None:
    deploy(world, web="web:1")
    update(world, "web", "--image=web:2")
    world.wait(QUIET_S)
    assert history(world) == {1: "+web"}
    unobserved.close()
    world.wait(QUIET_S)
    assert history(world) == {1: "+web", 2: "web (image)"}


def test_a_stack_is_recorded_once_all_its_services_are_taken_over(world: World, unobserved: ExitStack) -> None:
    def set_stage(name: str, stage: TakeoverStage) -> None:
        service = world.store.view.services.find(f"app_{name}")
        world.run(world.store.update(lambda tx: tx.update(replace(service, move_in=stage))))

    for name in ("web", "db"):
        create(world, name)
        world.wait(1)
        set_stage(name, TakeoverStage.PREPARED)
    unobserved.close()
    for name in ("web", "db"):
        world.wait(QUIET_S)
        assert history(world) == {}
        set_stage(name, TakeoverStage.STARTED)
    world.wait(QUIET_S)
    assert history(world, "Status") == {1: "healthy"}
