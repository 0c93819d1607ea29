"""On a simulated swarm: texts speak of a project, and its short names never come to mean other data."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.failed_over_database import LATER, MIXED, SAVED, UNSENT, VOLUMES, Database, running_database

from pyswarm.common.types.notify import Notifications, NotifyTarget
from pyswarm.manager.monitoring.notify import alerts
from pyswarm.manager.monitoring.notify.message import message_of

pytestmark = pytest.mark.slow

MANY = (*VOLUMES, *(f"/srv/app/{name}" for name in "abcdez"))


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Database]:
    with running_database(tmp_path) as db:
        yield db


def only_advice(output: str) -> str:
    (command,) = re.findall("'(pyswarm volume [^']*)'", output)
    return str(command)


def test_down_offers_only_the_trash_and_each_name_keeps_its_meaning(db: Database) -> None:
    commands = []
    for data in (UNSENT, LATER):
        db.up(VOLUMES)
        db.write(SAVED)
        db.run("compose backup")
        db.write(data)
        commands.append(only_advice(db.run("compose down -v")))
    assert re.fullmatch(r"pyswarm volume undelete app@\w{6}-2", commands[0])
    db.run(commands[0].replace("app@", "other@"), is_ok=False)
    db.run(commands[0])
    assert "undeleted already" in db.run(commands[0])
    db.up(VOLUMES)
    assert db.started_on[-1] == {UNSENT}
    swap = only_advice(db.run(commands[1], is_ok=False))
    assert swap == commands[1].replace("undelete", "undelete --replace")
    db.run(swap)
    assert db.started_on[-1] == {LATER}


def test_a_deletion_does_not_come_back_in_part_unless_the_part_is_named(db: Database) -> None:
    db.up(VOLUMES)
    command = only_advice(db.run("compose down -v"))
    db.run("volume rm --deleted app_wal")
    said = db.run(command, is_ok=False)
    assert "1 of the 2 volumes" in said
    assert not db.world.store.view.volumes
    assert "app_data" in db.run(only_advice(said))


def test_the_status_is_short_and_its_command_lists_all_unsent_data(db: Database) -> None:
    db.up(MANY)
    lost = db.fail_over()
    command, lines = db.suggested(), db.run("status").splitlines()
    assert len(lines) <= 15
    assert lines[-1] == f"  $ {command}"
    db.started_on.clear()
    removal = db.run(f"{command} --dry-run").partition("Nothing was restored")[2]
    assert all(name in removal for name in MANY)
    db.run(f"volume rm {lost.name}/app_wal-unsent")
    db.run(f"{command} --force", is_ok=False)
    assert db.started_on == []


def test_a_plan_names_all_data_and_begins_with_the_largest(db: Database) -> None:
    db.up(MANY)
    db.home().volumes[MANY[-1]].used_bytes = 10**8
    db.run("compose backup")
    plan = db.run(f"node failover --dry-run {db.home().name}")
    assert plan.partition("of writes to ")[2].startswith(MANY[-1])
    assert all(name in plan for name in MANY)
    assert plan.endswith("of writes to project app.\n")


def test_an_anonymous_volume_is_called_by_service_and_mount(db: Database) -> None:
    db.world.write_project({"db": {"image": "db", "pull_policy": "never", "volumes": ["/var/my-tmp"]}}, {})
    db.run("compose up -d")
    assert "app_db: /var/my-tmp on " in db.run("status")
    assert "/app_db: /var/my-tmp: completed" in db.run("compose backup")
    assert "/app_db: /var/my-tmp\n" in db.run("compose down -v")


def test_each_up_warns_once_of_an_open_database_port(db: Database) -> None:
    service = {"image": "db", "pull_policy": "never"}
    services = {
        "db": {**service, "ports": ["5432:5432"]},
        "local": {**service, "ports": ["127.0.0.1:3306:3306"]},
        "limited": {**service, "ports": ["6379:6379"], "labels": {"pyswarm.ports.allow": "192.0.2.0/24"}},
    }
    db.world.write_project(services, {})
    for _ in range(2):
        (warning,) = (line for line in db.run("compose up -d").splitlines() if "everybody" in line)
        assert re.findall(r"port (\d+)", warning) == ["5432"]


def test_up_after_down_repeats_the_short_name_once(db: Database) -> None:
    db.up(VOLUMES)
    db.write(SAVED)
    undelete = only_advice(db.run("compose down -v"))
    swap = only_advice(db.run("compose up -d"))
    assert swap == undelete.replace("undelete", "undelete --replace")
    db.run(swap)
    assert db.started_on[-1] == {SAVED}


def test_only_the_first_up_offers_to_replace_all_volumes(db: Database) -> None:
    services = {name: {"image": "db", "pull_policy": "never", "volumes": ["/data"]} for name in "abc"}
    db.world.write_project(services, {})
    db.run("compose up -d")
    db.run("compose down -v")
    assert only_advice(db.run("compose up -d a b")).endswith("-3")
    assert "--replace app_c-data" in only_advice(db.run("compose up -d"))


def test_a_failover_names_all_services_that_cannot_continue(db: Database) -> None:
    names, db.names = "abcdefg", ("app_data",)
    services = {name: {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]} for name in names}
    db.world.write_project(services, {"data": {}})
    db.run("compose up -d")
    db.world.run(db.world.lose(lost := db.home()))
    db.world.wait(15)
    error = db.run(f"node failover --force {lost.name}", is_ok=False).splitlines()[-1]
    assert all(f"app_{name}" in error for name in names)


def test_the_status_offers_no_part_while_a_host_sets_its_volumes_aside(db: Database) -> None:
    db.up(MIXED)
    db.write(SAVED)
    db.run("compose backup")
    db.world.run(db.world.lose(lost := db.home()))
    db.world.wait(15)
    db.run(f"node failover --force {lost.name}")
    db.world.bring_back(lost)
    verbs: set[str] = set()
    for _ in range(20):
        db.world.wait(2)
        problems = db.world.run(db.world.status.without_logs()).problems
        verbs.update(problem.commands[0].split()[2] for problem in problems if problem.id.endswith("/unsent"))
    assert verbs == {"restore-unsent"}


def test_one_cause_is_one_entry_in_texts_and_several_in_json(db: Database) -> None:
    db.up(VOLUMES)
    home = db.home()
    for name in VOLUMES:
        del home.volumes[name]
    db.world.wait(120)
    problems = db.status()["Problems"]
    status, view = db.world.run(db.world.status.without_logs()), db.world.store.view
    stored = Notifications(targets=(NotifyTarget(name="ops"),))
    timers = alerts.observe(alerts.Timers(0), stored, status, view, 0)
    queued = alerts.decide(timers, stored, status, view, alerts.ANNOUNCE_AFTER_S).queued_for("ops")
    message = message_of(queued, "swarm", "m1", status.subjects)
    assert len(problems) == len(message.notifications) == len(VOLUMES)
    for text in (db.run("status", is_ok=False), message.text):
        assert text.count("ERROR") == 1
        assert "In project app" in text
        assert all(problem["Commands"][0] in text for problem in problems)


def test_a_name_follows_its_data_when_a_later_failover_moves_that_aside(db: Database) -> None:
    db.up(MIXED)
    db.fail_over()
    command = db.suggested()
    db.fail_over((1, 4))
    db.run(f"{command} --force")
    assert db.started_on[-1] == {UNSENT}
