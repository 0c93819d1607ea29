"""On a simulated swarm: a bug that strikes one volume harms no other volume, and deletes nothing."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.planted_bugs import CURSED, Bug, failing
from support.simulated.drills import drill_hosts
from support.simulated.world import World, simulated_swarm
from support.synchronous_user import SIZED

from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import OperationState
from pyswarm.common.types.usage import Usage
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.drills.loop import DrillLoop

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("failures")]

BACKUPS = "volume_data.backups"
OFTEN = {"pyswarm.backup-every": "1m", "pyswarm.backup-max-pause": "5s", "pyswarm.backup-keep": "1d"}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """The swarm has one worker, so that all volumes are on one node."""
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=1) as made:
        yield made


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    return outcome.output


def deploy(world: World, labels: dict[str, str], project: str = "app", names: str = f"{CURSED} good") -> None:
    """Deploys services, each with a volume of its own name."""
    services = {
        name: {"image": "db", "pull_policy": "never", "volumes": [f"{name}:/data"]} for name in names.split()
    }
    world.write_project(services, {name: {"labels": labels} for name in services})
    run(world, f"compose -p {project} up -d")
    world.wait(5)


def volume(world: World, name: str) -> Volume:
    (found,) = world.store.view.volumes.named(f"app_{name}")
    return found


def backups(world: World, name: str) -> list[Backup]:
    return [backup for backup in records.listed(world.store.view) if backup.spec.name == f"app_{name}"]


def write_for(world: World, minutes: int) -> None:
    for _ in range(minutes):
        for host in world.hosts:
            for kept in host.volumes.values():
                kept.data += (1,)
        world.wait(60)


@pytest.mark.parametrize("target", ["scheduling.due._due_at", "scheduling.due._next_start", "making.create.begin"])
def test_the_other_volumes_of_a_node_get_their_backups(
    world: World, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    bug = Bug(monkeypatch, f"{BACKUPS}.{target}")
    deploy(world, OFTEN, names=CURSED)
    deploy(world, OFTEN, project="other", names="good")
    write_for(world, 3)
    assert {backup.spec.name for backup in records.listed(world.store.view)} == {"other_good"}
    assert "pyswarm's part leader.backups fails for it" in run(world, f"service why app_{CURSED}")
    bug.is_active = False
    world.wait(30)
    assert backups(world, CURSED)


def test_a_volume_whose_keep_rules_raise_keeps_all_backups(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    Bug(monkeypatch, f"{BACKUPS}.keeping.retention._kept")
    deploy(world, OFTEN)
    write_for(world, 8)
    assert len(backups(world, CURSED)) > len(backups(world, "good")) > 0


def test_nothing_expires_while_gaps_cannot_be_found(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    Bug(monkeypatch, f"{BACKUPS}.keeping.retention.after_gaps", marker="")
    deploy(world, OFTEN)
    write_for(world, 8)
    assert len(records.distinct(world.store.view, backups(world, "good"))) >= 6
    assert not any(op.spec.kind == records.PRUNE for op in world.store.view.operations.values())


@pytest.mark.parametrize(
    ("target", "kind"),
    [("keeping.copy.begin", records.COPY), ("verifying.verify.begin_in_background", records.VERIFY)],
)
def test_the_next_volume_takes_the_turn(
    world: World, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch, target: str, kind: str
) -> None:
    Bug(monkeypatch, f"{BACKUPS}.{target}")
    deploy(world, {"pyswarm.backup-every": "0"})
    world.add_host()
    for name in (CURSED, "good"):
        run(world, f"volume backup app_{name}")
    world.wait(900)
    done = [op for op in world.store.view.operations.values() if op.spec.kind == kind]
    assert {("app_good" in op.spec.name, op.state) for op in done} == {(True, OperationState.COMPLETED)}
    assert {found[1:] for found in failing(failures)} == {("backups", volume(world, CURSED).uid)}


def test_a_store_is_scanned_again_after_a_bug(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = Bug(monkeypatch, f"{BACKUPS}.keeping.inventory.StoreInventory.scan", marker="")
    world.run(world.elect())
    world.wait(10)
    assert bug.hits > 2 * len(world.hosts)


def test_the_next_project_gets_its_drill(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    Bug(monkeypatch, "volume_data.drills.loop.plan_drill")
    with drill_hosts():
        for project in (CURSED, "good"):
            deploy(world, {}, project, names="db")
            run(world, f"volume backup {project}_db")
        run(world, "swarm update --drill-every 1m")
        world.later(0, DrillLoop(world.store, world.loop, lambda: Usage(services={}, nodes={})).run)
        world.wait(200)
    assert [drills.id for drills in world.store.view.drills.values()] == ["good"]


def test_other_volumes_are_found_missing(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    deploy(world, SIZED)
    run(world, "compose stop")
    world.wait(20)
    Bug(monkeypatch, "resources.volume_records.presence.as_seen")
    world.host("h1").volumes.clear()
    world.wait(70)
    assert (volume(world, CURSED).is_missing, volume(world, "good").is_missing) == (False, True)


@pytest.mark.parametrize("target", ["loop.StandbyLoop._present_state", "inventory.steps_for"])
def test_other_standbys_stay_current(
    world: World, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    world.add_host()
    deploy(world, {"pyswarm.size": "1G", "pyswarm.standby": "1"})
    world.wait(40)
    bug = Bug(monkeypatch, f"volume_data.standby.{target}")
    world.run(world.elect())
    world.wait(100)
    assert world.loop.now() - volume(world, "good").replication.copied_at.timestamp() < 40
    assert {found[1] for found in failing(failures)} == {"volume"}
    bug.is_active = False
    world.wait(70)
    assert not failures.failing()


@pytest.mark.parametrize("target", ["adopt", "advance"])
def test_only_the_other_synchronous_volume_fails_over(
    world: World, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    deploy(world, SIZED)
    world.add_host()
    for name in (CURSED, "good"):
        run(world, f"volume update app_{name} --standby sync")
    home, bug = world.host("h1"), Bug(monkeypatch, f"volume_data.synchronous.records.{target}")
    world.run(world.lose(home))
    world.wait(40)
    assert volume(world, CURSED).node_id == home.node_id != volume(world, "good").node_id
    bug.is_active = False
    world.wait(30)
    assert volume(world, CURSED).node_id != home.node_id
