"""On a simulated swarm: what the status and ``volume restore-unsent`` say about unsent data."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace
from support.failed_over_database import MIXED, Database, running_database

from pyswarm.cli.commands.backup import commands as backup_commands
from pyswarm.cli.commands.volume import unsent as unsent_command
from pyswarm.common.security.command_rights import Rights
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.volume import RestoreState
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.monitoring.status import host_loss_facts
from pyswarm.manager.resources.volume_records.unsent_copies import EARLIER_FAILOVERS


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Database]:
    with running_database(tmp_path) as db:
        yield db


@pytest.mark.parametrize("failover_id", ["", EARLIER_FAILOVERS])
def test_copies_of_unknown_failovers_are_not_offered_together(db: Database, failover_id: str) -> None:
    sources = {"db": "data", "web": "files"}
    services = {
        name: {"image": "db", "pull_policy": "never", "volumes": [f"{source}:/data"]}
        for name, source in sources.items()
    }
    db.world.write_project(services, {"data": {}, "files": {}})
    db.run("node update --availability pause h2")
    db.run("compose up -d")
    db.run("node update --availability active h2")
    db.names = ("app_data", "app_files")
    lost = db.fail_over()
    for name in db.names:
        lost.volumes[f"{name}-unsent"].set_aside = SetAside(name=name, operation_id=failover_id)

    def forget_marks(tx: Transaction) -> None:
        for volume in list(tx.view.volumes.values()):
            if volume.set_aside is not None:
                tx.update(replace(volume, set_aside=lost.volumes[volume.spec.name].set_aside))

    db.world.run(db.world.store.update(forget_marks))
    refs = [f"{lost.name}/{name}-unsent" for name in db.names]
    commands = sorted(command for problem in db.unsent_problems() for command in problem["Commands"])
    assert commands == [f"pyswarm volume restore-unsent {ref}" for ref in refs]
    said = db.run(f"volume restore-unsent --force {' '.join(refs)}", is_ok=not failover_id)
    assert "may be from different failovers" in said


def test_the_plan_dates_the_data_by_the_loss_of_its_host(db: Database) -> None:
    db.up(("app_data",))
    lost = db.home()
    db.back_up("app_data")
    db.world.run(db.world.lose(lost))
    db.world.wait(200)
    db.run(f"node failover --force {lost.name}")
    db.world.bring_back(lost)
    said = db.run(f"{db.suggested()} --force")
    mark = lost.volumes["app_data-unsent"].set_aside
    assert mark is not None
    assert mark.seen_at is not None
    assert mark.at - mark.seen_at > timedelta(minutes=2)
    assert f"{mark.seen_at:%Y-%m-%d %H:%M} UTC {mark.at:%Y-%m-%d %H:%M} UTC" in " ".join(said.split())


def test_the_plan_says_that_the_data_was_returned_before(db: Database) -> None:
    db.up(("app_data",))
    db.fail_over()
    command = f"{db.suggested()} --force"
    assert "returned before" not in db.run(command)
    assert "was returned before" in db.run(command)


def test_an_operator_is_told_that_an_admin_removes_the_kept_data(db: Database) -> None:
    db.up(("app_data",))
    db.fail_over()
    with mock.patch.object(unsent_command, "rights_of", return_value=Rights("operator")):
        assert "An admin has to run 'pyswarm volume rm" in db.run(f"{db.suggested()} --force")
    restore = f"volume restore --replace --force {db.back_up('app_data')} app_data"
    with mock.patch.object(backup_commands, "rights_of", return_value=Rights("operator")):
        assert "An admin has to run 'pyswarm volume rm" in db.run(restore)


def test_the_removal_of_a_failed_restore_names_a_node_with_a_namesake_by_its_id(db: Database) -> None:
    db.up(("app_data",))
    home = db.home()

    def fail_beside_a_namesake(tx: Transaction) -> None:
        (volume,) = tx.view.volumes.values()
        tx.update(replace(volume, restore=RestoreState.FAILED))
        tx.create(replace(tx.view.nodes.find(home.node_id), id="namesake"))

    db.world.run(db.world.store.update(fail_beside_a_namesake))
    said = db.run(f"volume backup {home.node_id}/app_data", is_ok=False)
    assert f"pyswarm volume rm {home.node_id}/app_data" in said


def test_the_advice_waits_until_a_returned_host_has_reported_its_paths(db: Database) -> None:
    db.up(MIXED)
    lost = db.home()
    for name in MIXED:
        db.back_up(name)
    db.world.run(db.world.lose(lost))
    db.world.wait(70)
    db.run(f"node failover --force {lost.name}")
    with mock.patch.object(host_loss_facts, "ask_about_paths", return_value={}):
        db.world.bring_back(lost)
        db.world.wait(30)
        assert "app_data-unsent" in lost.volumes
        assert "may lack writes" not in db.world.pyswarm("status").output
        assert db.unsent_problems(), "a host that never reports must not hide the warning"
    db.run(f"{db.suggested()} --force")


@pytest.mark.parametrize("is_unsent", [True, False])
def test_a_restore_warns_of_a_task_on_a_paused_host_before_it_asks(db: Database, is_unsent: bool) -> None:
    db.up(("app_data",))
    db.fail_over()
    db.back_up("app_data")
    command, host = db.suggested() if is_unsent else "compose restore", db.home().name
    with mock.patch.object(db.world, "answer", "n\n"):
        assert "paused" not in db.run(command, is_ok=False)
        db.run(f"node update --availability pause {host}")
        before_question, _ = db.run(command, is_ok=False).split("Are you sure")
    assert f"app_db cannot start again on {host}, which is paused" in before_question
    assert f"'pyswarm node update --availability active {host}'" in before_question
