"""On a simulated swarm: records say for which stack a volume was made, and whether it was declared external."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.host import Directory
from support.simulated.world import PROJECT, World, simulated_swarm

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.types import Volume
from pyswarm.common.types.copies import Provenance
from pyswarm.common.types.volume import ForeignUse
from pyswarm.manager.resources.volume_records import release_volume
from pyswarm.manager.resources.volume_records.outdated import removed_volumes

NAME = f"{PROJECT}_data"
EXTERNAL = {"name": NAME, "external": True}
OWN = Provenance(made_for=PROJECT)
UP, DEPLOY = f"compose -p {PROJECT} up -d --pull never", f"stack deploy -d -c compose.yaml {PROJECT}"


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    monkeypatch.chdir(tmp_path)
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made


def run(world: World, command: str) -> None:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(15)


def deploy(world: World, declaration: dict[str, Any], command: str = UP) -> None:
    content = {"services": {"db": {"image": "db", "volumes": ["data:/data"]}}, "volumes": {"data": declaration}}
    Path("compose.yaml").write_text(json.dumps(content))
    run(world, command)


def record(world: World) -> Volume:
    (volume,) = world.store.view.volumes.values()
    return volume


def move(world: World) -> None:
    target = next(host for host in world.hosts[1:] if host.node_id != record(world).node_id)
    run(world, f"volume move {NAME} {target.name}")


def exists(world: World) -> bool:
    return any(NAME in host.volumes for host in world.hosts)


@pytest.mark.parametrize("command", [UP, DEPLOY])
def test_a_volume_stays_external_once_a_file_has_declared_it_so(world: World, command: str) -> None:
    deploy(world, {}, command)
    assert record(world).provenance == OWN
    deploy(world, EXTERNAL, command)
    deploy(world, {}, command)
    move(world)
    assert record(world).provenance == replace(OWN, is_external=True)


@pytest.mark.parametrize(("labels", "expected"), [({}, Provenance()), ({COMPOSE_PROJECT_LABEL: PROJECT}, OWN)])
def test_the_engines_labels_say_who_has_made_a_volume_that_was_found(
    world: World, labels: dict[str, str], expected: Provenance
) -> None:
    world.hosts[1].volumes[NAME] = Directory(data=(1,), labels=labels, is_foreign=True)
    deploy(world, {})
    move(world)
    assert record(world).provenance == expected


def test_a_label_that_a_move_has_written_is_no_evidence(world: World) -> None:
    world.hosts[1].volumes[NAME] = Directory(data=(1,), is_foreign=True)
    deploy(world, EXTERNAL, DEPLOY)
    move(world)
    run(world, f"stack rm {PROJECT}")
    world.wait(60)  # The history, which knows the volume, outlasts the stack for a while.
    earlier = replace(record(world), spec=replace(record(world).spec, labels={STACK_LABEL: PROJECT}))
    world.run(world.store.update(lambda tx: tx.update(replace(earlier, provenance=None))))
    world.wait(70)
    assert record(world).provenance == Provenance()
    run(world, f"compose -p {PROJECT} down -v")
    assert exists(world)


def test_a_kept_deployment_shows_that_a_volume_of_an_earlier_release_is_the_projects(world: World) -> None:
    deploy(world, {})
    run(world, f"compose -p {PROJECT} down")
    world.run(world.store.update(lambda tx: tx.update(replace(record(world), provenance=None))))
    world.wait(70)
    assert record(world).provenance == OWN


def test_a_restore_gives_a_removed_volume_its_provenance_back(world: World) -> None:
    deploy(world, EXTERNAL)
    run(world, f"compose -p {PROJECT} backup")
    run(world, f"compose -p {PROJECT} down")
    run(world, f"volume rm {NAME}")
    run(world, f"volume restore {next(iter(world.store.view.backups.values())).original_id} {NAME}")
    assert record(world).provenance == Provenance(is_external=True)


def test_a_volume_that_is_removed_beneath_its_service_is_remembered(world: World) -> None:
    deploy(world, {})
    former = record(world)
    world.run(world.store.update(lambda tx: release_volume(tx, former.node_id, NAME)))
    assert [removed.uid for removed in removed_volumes(world.store.view)] == [former.uid]
    assert [predecessor.uid for predecessor in record(world).predecessors] == [former.uid]


def test_a_move_out_is_remembered(world: World) -> None:
    deploy(world, {})
    run(world, f"compose -p {PROJECT} down")
    world.host(record(world).node_id).volumes[NAME].foreign_use = ForeignUse(compose_projects=(PROJECT,))
    world.wait(70)
    assert [removed.is_moved_out for removed in removed_volumes(world.store.view)] == [True]
