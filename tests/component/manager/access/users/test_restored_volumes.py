"""On a simulated swarm: a restored volume belongs to the stack that uses it, whatever its name is."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import User, Volume
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow

SHOP = User(name="ann", role="operator", stacks=("shop",))


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 0, mock.Mock()) as made:
        yield made


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(5)
    return outcome.output


def up(world: World, project: str, *, is_ok: bool = True, replicas: int = 1, **volume: Any) -> str:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"], "deploy": {"replicas": replicas}}
    world.write_project({"db": service}, {"data": volume})
    return run(world, f"compose -p {project} up -d", is_ok=is_ok)


def backup_of(world: World, project: str) -> str:
    up(world, project)
    run(world, f"volume backup {project}_data")
    return run(world, f"backup ls -q {project}_data").split()[0]


def record(world: World, name: str) -> Volume:
    (volume,) = world.store.view.volumes.named(name)
    return volume


def stack_of(world: World, name: str) -> str | None:
    return record(world, name).spec.labels.get(STACK_LABEL)


@pytest.mark.parametrize("volume", [{}, {"name": "ledger"}, {"name": "ledger", "external": True}])
def test_a_volume_goes_to_the_stack_that_mounts_it_later(world: World, volume: dict[str, Any]) -> None:
    name = volume.get("name", "shop_data")
    run(world, f"volume restore {backup_of(world, 'blog')} {name}")
    assert stack_of(world, name) is None
    up(world, "shop", **volume)
    with world.as_user(SHOP):
        assert "other stacks" not in run(world, "compose -p shop backup")
    assert name in run(world, f"volume ls -q --filter label={STACK_LABEL}=shop")
    run(world, "compose -p shop down -v")
    assert bool(world.store.view.volumes.named(name)) == ("external" in volume)


def test_a_name_gives_a_volume_to_no_stack(world: World) -> None:
    run(world, f"volume restore {backup_of(world, 'shop')} shop_eu_data")
    world.wait(70)
    assert stack_of(world, "shop_eu_data") is None
    with world.as_user(SHOP):
        assert "shop_eu_data" not in run(world, "volume ls -q")
    assert "shop_eu_data" not in run(world, "compose -p shop backup")
    up(world, "shop_eu")
    assert stack_of(world, "shop_eu_data") == "shop_eu"


def test_a_volume_goes_to_the_stack_whose_deployment_declares_it(world: World) -> None:
    backup_id = backup_of(world, "blog")
    up(world, "shop", name="ledger")
    run(world, "compose -p shop down")
    run(world, "volume rm ledger")
    run(world, f"volume restore {backup_id} ledger")
    assert stack_of(world, "ledger") == "shop"


def test_a_volume_gets_its_stack_without_a_task(world: World) -> None:
    run(world, f"volume restore {backup_of(world, 'blog')} shop_data")
    up(world, "shop", replicas=0)
    world.wait(70)
    assert stack_of(world, "shop_data") == "shop"


def test_a_volume_that_two_stacks_only_borrow_goes_to_neither(world: World) -> None:
    backup_id = backup_of(world, "blog")
    for stack in ("shop", "wiki"):
        options = f"--name {stack}_db --label {STACK_LABEL}={stack} --mount source=ledger,target=/data"
        run(world, f"service create -d --no-resolve-image --replicas 0 {options} db")
    run(world, f"volume restore {backup_id} ledger")
    assert stack_of(world, "ledger") is None


def test_the_label_that_an_earlier_release_took_from_the_name_gives_way(world: World) -> None:
    run(world, f"volume restore {backup_of(world, 'shop')} shop_eu_data")

    def label(tx: Transaction) -> None:
        volume = record(world, "shop_eu_data")
        tx.update(replace(volume, spec=replace(volume.spec, labels={STACK_LABEL: "shop"})))

    world.run(world.store.update(label))
    up(world, "shop_eu")
    assert stack_of(world, "shop_eu_data") == "shop_eu"


def test_a_limited_user_sees_the_copy_that_the_user_has_restored(world: World) -> None:
    backup_id = backup_of(world, "shop")
    with world.as_user(SHOP):
        run(world, f"volume restore {backup_id} shop_copy")
        assert "shop_copy" in run(world, "volume ls -q")


def assert_cannot_mount(world: World, name: str) -> None:
    options = f"--name shop_tool --label {STACK_LABEL}=shop --mount source={name},target=/data"
    with world.as_user(SHOP):
        output = run(world, f"service create -d --no-resolve-image {options} db", is_ok=False)
    assert f"may not use volume {name}" in output


@pytest.mark.parametrize("is_down", [False, True])
def test_a_limited_user_does_not_take_the_copy_of_another_stack_by_mounting_it(
    world: World, is_down: bool
) -> None:
    backup_id = backup_of(world, "shop_eu")
    if is_down:
        run(world, "compose -p shop_eu down -v")
    run(world, f"volume restore {backup_id} shop_eu_copy")
    assert_cannot_mount(world, "shop_eu_copy")


def test_a_limited_user_does_not_take_the_volume_of_a_stack_that_is_yet_to_be_deployed(world: World) -> None:
    def confine(tx: Transaction) -> None:
        cluster = tx.view.cluster
        assert cluster is not None
        tx.update(replace(cluster, access=replace(cluster.access, formerly_limited=("shop_eu",))))

    world.run(world.store.update(confine))
    run(world, f"volume restore {backup_of(world, 'blog')} shop_eu_data")
    assert_cannot_mount(world, "shop_eu_data")


def test_a_limited_user_deploys_a_stack_on_the_volume_that_an_admin_has_restored_for_it(world: World) -> None:
    run(world, f"volume restore {backup_of(world, 'blog')} shop_data")
    with world.as_user(SHOP):
        up(world, "shop")
    assert stack_of(world, "shop_data") == "shop"
