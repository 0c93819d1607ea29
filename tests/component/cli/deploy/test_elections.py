"""On a simulated swarm: an election hits each call of a deployment in turn, and the result is the same."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest import mock

import pytest
import yaml
from msgspec.structs import replace
from support.simulated.elections import Fate, election
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import Service
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.orchestrator import follower
from pyswarm.proto.control import calls
from pyswarm.proto.control.calls import Effect

pytestmark = pytest.mark.slow

#: Prepares the swarm in a folder, and returns the command to test.
Scenario = Callable[[World, Path], str]
_VOLUME = "app_data"
_HOURLY = {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(5)
    return outcome.output


def write_release(folder: Path, number: int, *, is_stack: bool = False, size: str = "") -> None:
    """Each release has a further network, another config and image, and a service in place of an earlier one."""
    (folder / "settings").write_text(f"release {number}")
    (folder / "password").write_text("the same")
    services: dict[str, Any] = {
        "db": {"image": "db", "volumes": ["data:/data"], "secrets": ["password"]},
        "web": {"image": f"web:{number}", "configs": ["settings"], "networks": ["default", f"net{number}"]},
        "proxy": {"image": "proxy", "configs": ["settings"]},
        f"extra{number}": {"image": "extra"},
    }
    if is_stack:
        # Its spec stays the same, and each deployment runs it once.
        services["job"] = {"image": "job", "deploy": {"mode": "replicated-job"}}
    else:
        services = {name: {**service, "pull_policy": "never"} for name, service in services.items()}
    content = {
        **({"version": "3.8"} if is_stack else {"name": "app"}),
        "services": services,
        "networks": {f"net{number}": {}},
        "volumes": {"data": {"labels": _HOURLY | ({"pyswarm.size": size} if size else {})}},
        "configs": {"settings": {"file": "./settings"}},
        "secrets": {"password": {"file": "./password"}},
    }
    (folder / "compose.yaml").write_text(yaml.safe_dump(content))


def write_data(world: World, number: int) -> None:
    for host in world.hosts:
        if _VOLUME in host.volumes:
            host.volumes[_VOLUME].data = (number,)


def first_up(_world: World, folder: Path) -> str:
    write_release(folder, 1)
    return "compose up"


def second_up(world: World, folder: Path) -> str:
    run(world, first_up(world, folder))
    write_data(world, 1)
    write_release(folder, 2)
    return "compose up --remove-orphans"


def up_of_stopped_project_with_new_size(world: World, folder: Path) -> str:
    run(world, first_up(world, folder))
    run(world, "compose stop")
    write_release(folder, 1, size="1G")
    return "compose up"


def up_of_renamed_service(world: World, _folder: Path) -> str:
    world.describe_image("app:1", {"Volumes": {"/a": {}}})
    service = {"image": "app:1", "pull_policy": "never"}
    world.write_project({"old": service}, {})
    run(world, "compose up")
    for host in world.hosts:
        for container in host.containers.values():
            (mount,) = container.task.spec.container_spec.mounts
            host.volumes[mount.source].data, container.written[mount.target] = (1,), mount.source
    world.wait(5)
    world.write_project({"new": service}, {})
    return "compose up --keep-data"


def rollback(world: World, folder: Path) -> str:
    run(world, second_up(world, folder))
    write_data(world, 2)
    return "compose rollback --data --force"


def restore(world: World, folder: Path) -> str:
    rollback(world, folder)
    return "compose restore --force"


def first_stack_deploy(_world: World, folder: Path) -> str:
    write_release(folder, 1, is_stack=True)
    return "stack deploy -c compose.yaml --prune --resolve-image never app"


def second_stack_deploy(world: World, folder: Path) -> str:
    command = first_stack_deploy(world, folder)
    run(world, command)
    write_release(folder, 2, is_stack=True)
    return f"{command} --no-backup"


def stack_deploy_with_backup(world: World, folder: Path) -> str:
    return second_stack_deploy(world, folder).removesuffix(" --no-backup")


SCENARIOS = [
    first_up,
    second_up,
    up_of_stopped_project_with_new_size,
    up_of_renamed_service,
    rollback,
    restore,
    first_stack_deploy,
    second_stack_deploy,
]


@contextmanager
def prepared(scenario: Scenario) -> Iterator[tuple[World, str]]:
    with TemporaryDirectory() as folder, simulated_swarm(Path(folder), 1, mock.Mock(), workers=2) as world:
        yield world, scenario(world, Path(folder))


def _described(world: World, service: Service) -> object:
    specs = (spec.task_template.container_spec for spec in (service.spec, service.previous_spec) if spec)
    return {
        "specs": [(spec.image, [config.config_name for config in spec.configs]) for spec in specs],
        "runs": service.job_status and service.job_status.job_iteration.index,
        "tasks": sorted(task.status.state.value for task in world.store.view.tasks.by_service(service.id)),
    }


def result_of(world: World) -> dict[str, object]:
    """Returns what would differ if a change was left out or made twice."""
    view = world.store.view
    kinds = ("project-restore", "rollback", "conversion")
    asked = (op for op in view.operations.values() if op.spec.is_for_deployment or op.spec.kind in kinds)
    return {
        **{service.spec.name: _described(world, service) for service in view.services.values()},
        "networks": sorted(network.spec.name for network in view.networks.values()),
        "files": sorted(file.spec.name for file in (*view.secrets.values(), *view.configs.values())),
        "history": [(entry.number, entry.state, len(entry.backups)) for entry in history_of(view, "app")],
        "operations": sorted((op.spec.kind, op.state.value) for op in asked),
        "data": sorted(volume.data for host in world.hosts for volume in host.volumes.values() if volume.data),
        "users": sorted(claim.service_name for volume in view.volumes.values() for claim in volume.claims),
        "sizes": sorted(volume.settings.size_bytes for volume in view.volumes.values()),
        "locks": len(view.project_locks),
    }


def check_each_call(scenario: Scenario, fate: Fate, is_chosen: Callable[[Any], bool]) -> None:
    with prepared(scenario) as (world, command), election(world) as undisturbed:
        run(world, command)
        expected = result_of(world)
    numbers = [number for number, call in enumerate(undisturbed.calls) if is_chosen(call)]
    assert numbers
    for number in numbers:
        with prepared(scenario) as (world, command), election(world, number, fate) as disturbed:
            output = run(world, command)
            said = f"call {number}, {disturbed.calls[number].name}:\n{output}"
            assert result_of(world) == expected, said


def _unless_quick(*quick: Scenario, without: Scenario | None = None) -> list[Any]:
    """Returns the scenarios, of which all but ``quick`` are long. Each call costs a simulated swarm."""
    chosen = [scenario for scenario in SCENARIOS if scenario is not without]
    return [pytest.param(scenario, marks=() if scenario in quick else pytest.mark.long) for scenario in chosen]


@pytest.mark.parametrize("scenario", _unless_quick(second_stack_deploy, restore))
def test_a_change_that_was_stored_is_not_made_again(scenario: Scenario) -> None:
    check_each_call(scenario, Fate.STORED, lambda call: call.effect is not Effect.READ)


@pytest.mark.parametrize("scenario", _unless_quick(second_stack_deploy))
def test_a_change_that_was_lost_is_made(scenario: Scenario) -> None:
    check_each_call(scenario, Fate.LOST, lambda call: call.effect is not Effect.READ)


# All calls of a rollback with data are idempotent, so the client does not look before it repeats them.
@pytest.mark.parametrize("scenario", _unless_quick(second_stack_deploy, without=rollback))
def test_a_change_that_is_stored_after_the_client_has_looked_is_made_once(scenario: Scenario) -> None:
    check_each_call(scenario, Fate.STORED_LATE, lambda call: call.effect is Effect.WRITE)


@pytest.mark.long
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_each_read_is_repeated(scenario: Scenario) -> None:
    check_each_call(scenario, Fate.LOST, lambda call: call.effect is Effect.READ)


def test_the_wait_for_the_capture_outlasts_an_election() -> None:
    check_each_call(second_up, Fate.LOST, lambda call: call is calls.LIST_OPERATIONS)


def test_a_list_of_networks_without_a_leader_is_not_taken_for_an_empty_one() -> None:
    check_each_call(second_stack_deploy, Fate.LOST, lambda call: call is calls.LIST)


def numbers_of(scenario: Scenario, wanted: Any) -> list[int]:
    with prepared(scenario) as (world, command), election(world) as undisturbed:
        run(world, command)
    return [number for number, call in enumerate(undisturbed.calls) if call is wanted]


def test_a_backup_that_a_job_needs_is_made_again_if_its_answer_is_lost() -> None:
    number = numbers_of(stack_deploy_with_backup, calls.BACKUP_PROJECT)[0]
    with prepared(stack_deploy_with_backup) as (world, command), election(world, number, Fate.STORED):
        run(world, command)
        assert [len(entry.backups) for entry in history_of(world.store.view, "app")] == [1, 0]


def test_a_deployment_continues_after_the_leader_has_given_services_its_new_config() -> None:
    number = numbers_of(second_stack_deploy, calls.UPDATE_SERVICE)[0]
    with (
        prepared(second_stack_deploy) as (world, command),
        mock.patch.object(follower, "DEPLOYMENT_TIMEOUT_S", 5),
        election(world, number, Fate.LOST, duration_s=10),
    ):
        run(world, command)
        web = world.store.view.services.find("app_web").spec.task_template.container_spec
        assert (web.image, len(web.configs)) == ("web:2", 1)


@pytest.mark.parametrize("position", [0, 1], ids=["job", "service"])
def test_the_change_of_another_user_is_not_taken_for_the_lost_one(position: int) -> None:
    number = numbers_of(second_stack_deploy, calls.UPDATE_SERVICE)[position]
    with prepared(second_stack_deploy) as (world, command):

        async def label_all() -> None:
            def build(tx: Transaction) -> None:
                for service in list(tx.view.services.values()):
                    tx.update(
                        replace(service, spec=replace(service.spec, labels={**service.spec.labels, "a": "b"}))
                    )

            await world.store.update(build)

        with election(world, number, Fate.LOST):
            world.later(2, label_all)
            outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok
    assert "update out of sequence" in outcome.output
    assert outcome.output.count("Updating service") == position + 1


def test_a_command_gives_up_once_if_no_leader_is_elected() -> None:
    number = numbers_of(first_up, calls.CREATE_SERVICE)[0]
    with prepared(first_up) as (world, command), election(world, number, Fate.STORED, duration_s=1000):
        outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok
    assert "may or may not have been stored" in outcome.output
    assert outcome.output.count("trying again") == 1
