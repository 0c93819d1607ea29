"""On a simulated swarm: copies that are set aside are known by their marks, and not by their names."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.failed_over_database import DATA, MIXED, UNSENT, VOLUMES, Database, running_database
from support.simulated.host import Directory

from pyswarm.common.types import Volume
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Database]:
    with running_database(tmp_path) as db:
        yield db


def record(db: Database, name_start: str) -> Volume:
    (found,) = (v for v in db.world.store.view.volumes.values() if v.spec.name.startswith(name_start))
    return found


def forget_marks(db: Database) -> None:
    """Leaves the records as release 0.6 writes them, and elects a leader, which converts them."""

    def change(tx: Transaction) -> None:
        for volume in list(tx.view.volumes.values()):
            outdated = tuple(replace(copy, set_aside=None) for copy in volume.outdated)
            tx.update(replace(volume, set_aside=None, outdated=outdated))
        assert tx.view.cluster is not None
        tx.update(replace(tx.view.cluster, has_marked_copies=False))

    db.world.run(db.world.store.update(change))
    db.world.run(db.world.elect())


def test_a_failover_marks_volumes_and_paths_with_its_operation(db: Database) -> None:
    db.up(MIXED)
    lost = db.fail_over()
    (failover,) = (op for op in db.world.store.view.operations.values() if op.spec.kind == "node-failover")
    of_volume, of_path = lost.volumes["app_data-unsent"].set_aside, record(db, MIXED[1]).outdated[0].set_aside
    for mark, name in zip((of_volume, of_path), MIXED, strict=True):
        assert mark is not None
        assert (mark.operation_id, mark.name, mark.uid) == (failover.id, name, record(db, name).uid)
        assert failover.created_at <= mark.at <= failover.updated_at


def test_a_restore_marks_the_data_that_it_replaces(db: Database) -> None:
    db.up(("app_data",))
    db.run("compose backup")
    db.run("compose restore --force")
    (restore,) = (op for op in db.world.store.view.operations.values() if op.spec.kind == "project-restore")
    kept = record(db, "app_data-replaced-")
    assert kept.set_aside is not None
    assert (kept.set_aside.reason, kept.set_aside.operation_id) == (SetAsideReason.REPLACED, restore.id)
    assert db.home().volumes[kept.spec.name].set_aside == kept.set_aside
    assert kept.spec.name not in str(db.status())


def test_a_users_volume_is_ordinary_whatever_its_name(db: Database) -> None:
    db.up(("app_data",))
    db.home().volumes["app_data-unsent"] = Directory(UNSENT)
    db.run("volume backup app_data-unsent")
    db.world.run(db.world.elect())
    assert db.unsent_problems() == []
    assert record(db, "app_data-unsent").set_aside is None


def test_one_command_returns_the_data_of_all_services_of_a_project(db: Database) -> None:
    first = db.world.hosts[1]
    services = {
        name: {"image": "db", "pull_policy": "never", "volumes": [f"{source}:/data"]}
        for name, source in (("db", "data"), ("web", DATA))
    }
    db.world.write_project(services, {"data": {}})
    db.run("node update --availability pause h2")
    db.run("compose up -d")
    db.run("node update --availability active h2")
    db.names = ("app_data", DATA)
    db.fail_over()
    (problem,) = db.unsent_problems()
    date = f"{first.volumes['app_data-unsent'].set_aside.at:%Y-%m-%d %H:%M} UTC"  # type: ignore[union-attr]
    assert f"undoes all writes since the failover at {date}" in problem["Remedy"]
    db.started_on.clear()
    said = db.run(f"{problem['Commands'][0]} --force")
    assert f"from {date} until now" in said
    assert db.started_on == [{UNSENT}, {UNSENT}]


def test_several_commands_for_one_lost_host_are_one_failover(db: Database) -> None:
    db.up(VOLUMES)
    lost = db.home()
    backup_ids = [db.back_up(name) for name in VOLUMES]
    db.write(UNSENT)
    db.world.run(db.world.lose(lost))
    db.world.wait(15)
    for name, backup_id in zip(VOLUMES, backup_ids, strict=True):
        db.run(f"volume restore --replace --force {backup_id} {name}")
    db.world.bring_back(lost)
    db.run(f"{db.suggested()} --force")
    assert db.started_on[-1] == {UNSENT}


@pytest.mark.parametrize("names", [VOLUMES, (DATA,)])
def test_returned_data_is_not_offered_after_a_later_restore(db: Database, names: tuple[str, ...]) -> None:
    db.up(names)
    db.fail_over()
    db.run(f"{db.suggested()} --force")
    db.run("compose backup")
    db.run("compose restore --force")
    assert db.unsent_problems() == []
    assert "lost in its failover" not in db.run("volume ls")


def test_a_cache_has_no_unsent_writes(db: Database) -> None:
    db.up(("app_data",))
    db.run("volume update --cache true app_data")
    lost = db.home()
    db.world.run(db.world.lose(lost))
    db.world.wait(15)
    db.run(f"node failover --force {lost.name}")
    db.world.bring_back(lost)
    assert db.unsent_problems() == []
    assert "app_data-unsent" in lost.volumes
    assert "lost in its failover" not in db.run("volume ls")


def test_no_task_waits_for_replaced_data_that_has_vanished(db: Database) -> None:
    db.up(("app_data",))
    db.run("compose backup")
    db.run("compose restore --force")
    del db.home().volumes[record(db, "app_data-replaced-").spec.name]
    (problem,) = db.status()["Problems"]
    assert "is gone" in problem["Title"]
    assert not any(words in str(problem) for words in ("wait", "start empty"))
    db.run(problem["Commands"][0])
    assert db.status()["Problems"] == []


def test_the_records_of_release_0_6_are_converted_once(db: Database) -> None:
    db.up(MIXED)
    lost = db.fail_over()
    db.run(f"{db.suggested()} --force")
    db.world.run(db.world.lose(lost))
    forget_marks(db)
    for host in db.world.hosts:
        for directory in host.volumes.values():
            directory.set_aside = None
    db.world.wait(70)
    cluster = db.world.store.view.cluster
    assert cluster is not None
    assert cluster.has_marked_copies
    marks = {v.spec.name.rstrip("0123456789-"): v.set_aside for v in db.world.store.view.volumes.values()}
    assert {name: mark and (mark.reason.value, mark.name, mark.is_returned) for name, mark in marks.items()} == {
        **dict.fromkeys(MIXED),
        **{f"{name}-replaced": ("replaced", name, False) for name in MIXED},
        "app_data-unsent": ("unsent", "app_data", True),
    }

    # The upgraded hosts list these copies without marks.
    db.world.bring_back(lost)
    db.run("compose backup")
    assert "replaced-" not in db.run("compose restore --force").partition("Bring it back")[0]
    assert db.unsent_problems() == []
    assert record(db, "app_data-unsent").set_aside == marks["app_data-unsent"]


def test_a_mark_that_a_host_reports_gets_into_the_record(db: Database) -> None:
    db.up(("app_data",))
    lost = db.fail_over()
    db.run("volume backup app_data-unsent")
    assert record(db, "app_data-unsent").set_aside == lost.volumes["app_data-unsent"].set_aside


def test_a_copy_that_release_0_6_has_swapped_in_has_no_unsent_data(db: Database) -> None:
    db.up(("app_data",))
    db.home().volumes["app_data-unsent"] = Directory(UNSENT)
    db.run("volume restore --replace --force app_data-unsent app_data")
    forget_marks(db)
    assert db.unsent_problems() == []
    mark = record(db, "app_data-unsent").set_aside
    assert mark is not None
    assert mark.reason is SetAsideReason.REPLACED
