"""On a simulated swarm: ``compose down -v`` removes what Docker Compose would remove, and nothing else."""

from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.host import Directory, Host
from support.simulated.world import PROJECT, World

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.types.volume import ForeignUse

pytestmark = pytest.mark.slow

NAME = f"{PROJECT}_data"
EXTERNAL = {"name": NAME, "external": True}


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(5)
    return outcome.output


def write_project(world: World, declaration: dict[str, Any]) -> None:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
    world.write_project({"db": service}, {"data": declaration})


def up(world: World, *, is_made_by_compose: bool, declaration: dict[str, Any] | None = None) -> Host:
    """Deploys the project, and returns the host of its volume."""
    if is_made_by_compose:
        labels = {COMPOSE_PROJECT_LABEL: PROJECT}
        world.hosts[1].volumes[NAME] = Directory(data=(1,), labels=labels, is_foreign=True)
    write_project(world, declaration or {})
    run(world, "compose up -d")
    (host,) = (host for host in world.hosts if host.users(NAME))
    return host


both_makers = pytest.mark.parametrize("is_made_by_compose", [True, False], ids=["moved in", "made by the swarm"])


@both_makers
def test_a_volume_of_the_project_is_removed(world: World, is_made_by_compose: bool) -> None:
    host = up(world, is_made_by_compose=is_made_by_compose)
    assert f"Removing volume {host.name}/{NAME}" in run(world, "compose down -v")
    assert NAME not in host.volumes
    assert not world.store.view.volumes


def test_an_external_volume_stays(world: World) -> None:
    host = up(world, is_made_by_compose=True, declaration=EXTERNAL)
    assert NAME not in run(world, "compose down -v")
    assert NAME in host.volumes


@both_makers
@pytest.mark.parametrize(
    "commands",
    [["compose down -v"], ["compose up -d", f"compose -p {PROJECT} down -v"]],
    ids=["files", "no files"],
)
def test_a_volume_that_has_become_external_stays(
    world: World, is_made_by_compose: bool, commands: list[str]
) -> None:
    host = up(world, is_made_by_compose=is_made_by_compose)
    write_project(world, EXTERNAL)
    for command in commands:
        run(world, command)
    assert NAME in host.volumes


def test_a_volume_stays_that_was_external_only_while_no_task_ran(world: World) -> None:
    host = up(world, is_made_by_compose=False)
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"], "deploy": {"replicas": 0}}
    world.write_project({"db": service}, {"data": EXTERNAL})
    run(world, "compose up -d")
    write_project(world, {})
    run(world, "compose up -d")
    run(world, "compose down -v")
    assert NAME in host.volumes


@pytest.mark.parametrize("labels", [{}, {COMPOSE_PROJECT_LABEL: "other"}], ids=["the user's", "another project's"])
def test_an_external_volume_stays_although_nothing_calls_it_external_any_more(
    world: World, labels: dict[str, str]
) -> None:
    world.hosts[1].volumes[NAME] = Directory(data=(1,), labels=labels, is_foreign=True)
    host = up(world, is_made_by_compose=False, declaration=EXTERNAL)
    world.write_project({"db": {"image": "db", "pull_policy": "never"}}, {})
    run(world, "compose up -d")
    assert NAME not in run(world, "compose down -v")
    assert NAME in host.volumes


def test_an_external_volume_stays_after_it_has_moved_to_another_host(world: World) -> None:
    world.hosts[1].volumes[NAME] = Directory(data=(1,), is_foreign=True)
    up(world, is_made_by_compose=False, declaration=EXTERNAL)
    target = world.hosts[2]
    run(world, f"volume move {NAME} {target.name}")
    run(world, "compose down")
    assert "stays, because it is external" in run(world, f"compose -p {PROJECT} down -v")
    assert NAME in target.volumes


@pytest.mark.parametrize("is_down", [False, True], ids=["running", "down"])
def test_an_external_volume_stays_that_an_earlier_release_has_recorded_and_moved(
    world: World, is_down: bool
) -> None:
    world.hosts[1].volumes[NAME] = Directory(data=(1,), is_foreign=True)
    up(world, is_made_by_compose=False, declaration=EXTERNAL)
    target = world.hosts[2]
    run(world, f"volume move {NAME} {target.name}")
    if is_down:
        run(world, "compose down")
    # Release 0.5 gives the record and the moved volume only the stack's label.
    (record,) = world.store.view.volumes.values()
    earlier = replace(record, spec=replace(record.spec, labels={STACK_LABEL: PROJECT}), provenance=None)
    world.run(world.store.update(lambda tx: tx.update(earlier)))
    target.volumes[NAME].labels = {STACK_LABEL: PROJECT}
    world.wait(70)
    world.write_project({"db": {"image": "db", "pull_policy": "never"}}, {})
    run(world, "compose up -d")
    assert "stays, because it is external" in run(world, "compose down -v")
    assert NAME in target.volumes


def test_an_external_volume_of_docker_compose_stays_after_the_files_have_dropped_it(world: World) -> None:
    host = up(world, is_made_by_compose=True, declaration=EXTERNAL)
    world.write_project({"db": {"image": "db", "pull_policy": "never"}}, {})
    run(world, "compose up -d")
    assert "stays, because it is external" in run(world, "compose down -v")
    assert NAME in host.volumes


@both_makers
def test_a_volume_of_the_project_is_never_taken_for_external(world: World, is_made_by_compose: bool) -> None:
    host = up(world, is_made_by_compose=is_made_by_compose)
    world.write_project({"db": {"image": "db", "pull_policy": "never"}}, {})
    world.wait(70)
    run(world, "compose up -d")
    world.wait(70)
    run(world, "compose down -v")
    assert NAME not in host.volumes


@pytest.mark.parametrize("owner", ["first", "second"])
def test_a_volume_of_the_project_is_not_external_if_a_user_has_mounted_it_in_another_service(
    world: World, owner: str
) -> None:
    service = {"image": "db", "pull_policy": "never"}
    services = {"first": service, "second": service, owner: {**service, "volumes": ["data:/data"]}}
    world.write_project(services, {"data": {}})
    run(world, "compose up -d")
    (other,) = services.keys() - {owner}
    run(world, f"service update -d --mount-add src={NAME},dst=/data,readonly {PROJECT}_{other}")
    world.wait(70)
    run(world, "compose down -v")
    assert not any(NAME in host.volumes for host in world.hosts)


@pytest.mark.parametrize("orphan", ["first", "second"])
def test_a_volume_that_has_become_external_stays_although_an_orphan_mounts_it_as_the_projects(
    world: World, orphan: str
) -> None:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
    services = {"first": service, "second": service}
    world.write_project(services, {"data": {}})
    run(world, "compose up -d")
    del services[orphan]
    world.write_project(services, {"data": EXTERNAL})
    run(world, "compose up -d")
    world.wait(70)
    assert "stays, because it is external" in run(world, f"compose -p {PROJECT} down -v")


def test_a_project_with_invalid_files_is_removed_too(world: World) -> None:
    host = up(world, is_made_by_compose=False)
    write_project(world, {"no such key": True})
    run(world, "compose down -v")
    assert NAME not in host.volumes


@both_makers
@pytest.mark.parametrize("delay_s", [0, 70], ids=["at once", "without its record"])
def test_a_volume_that_has_moved_out_stays(world: World, is_made_by_compose: bool, delay_s: int) -> None:
    host = up(world, is_made_by_compose=is_made_by_compose)
    run(world, "compose down")
    host.volumes[NAME].foreign_use = ForeignUse(compose_projects=(PROJECT,))
    world.wait(delay_s)
    # The simulated leader may notice the move meanwhile, and its log goes to the same output.
    said = [line for line in run(world, "compose down -v").splitlines() if " source=volumes " not in line]
    assert said == [f"Nothing found in stack: {PROJECT}"]
    assert NAME in host.volumes


def test_nothing_is_removed_from_a_host_that_does_not_say_what_has_moved_out(world: World) -> None:
    host = up(world, is_made_by_compose=False)
    with mock.patch.object(host, "foreign_use", side_effect=Unavailable("the engine does not answer")):
        said = run(world, "compose down -v", is_ok=False)
    assert f"Volumes may be left: node {host.name} is left out" in said
    assert NAME in host.volumes


def test_the_volume_of_docker_compose_stays_after_a_failed_move(world: World) -> None:
    host = up(world, is_made_by_compose=True)
    # A failed move leaves the same: the volume's record, but no service and no record of the move.
    run(world, "compose down")
    said = run(world, "compose down -v")
    assert NAME in host.volumes
    run(world, said.partition("To delete it, run 'pyswarm ")[2].partition("'")[0])
    assert NAME not in host.volumes
