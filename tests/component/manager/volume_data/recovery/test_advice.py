"""What ``status`` and the commands say about recoveries, and to whom, on a simulated swarm."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.failed_over_database import DATA, SAVED, VOLUMES, Database, running_database
from support.simulated.host import Host

from pyswarm.cli.commands.status import status_lines
from pyswarm.common.types import User
from pyswarm.common.types.status import SwarmStatus


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Database]:
    with running_database(tmp_path) as database:
        yield database


def lose_backed_up(db: Database, names: tuple[str, ...]) -> Host:
    db.up(names)
    lost = db.home()
    db.write(SAVED)
    for name in names:
        db.back_up(name)
    db.world.run(db.world.lose(lost))
    db.world.wait(30)
    return lost


def statuses_during(db: Database, command: str, user: User | None = None) -> list[SwarmStatus]:
    """Runs a command, and returns the status as the user would have seen it before each change of the store."""
    store, seen = db.world.store, []
    update = store.update

    async def observed_update(build: Any, **options: Any) -> Any:
        seen.append(await db.world.status._shared(user, None))
        db.world.status._cached.clear()
        return await update(build, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store, "update", observed_update)
        db.run(command)
    return seen


def deploy_site(db: Database) -> None:
    common = {"image": "db", "pull_policy": "never"}
    services = {"db": {**common, "volumes": ["data:/data"]}, "web": {**common, "depends_on": ["db"]}}
    db.world.write_project(services, {"data": {}})
    db.names = ("app_data",)
    db.run("compose up -d")
    db.run("compose backup")


def test_status_names_a_restore_and_the_services_that_it_has_stopped(db: Database) -> None:
    deploy_site(db)
    seen = statuses_during(db, "compose restore --force")
    assert all(status.healthy and not status.problems and len(status.operations) <= 1 for status in seen)
    stopped = next(s for s in seen if s.operations and s.operations[0].stopped == ("app_db", "app_web"))
    lines = status_lines(json.loads(msgspec.json.encode(stopped)))
    assert lines[0] == "The swarm is healthy."
    assert lines.pop(2) == "Stopped: app_db, app_web"
    assert lines[3] == "NOTICE     The restore of app is running"
    assert lines[5] == "  Project: app"
    # The line goes on with what the step waits for, if it has begun to wait.
    assert lines[6].startswith("  Step:    " + stopped.operations[0].step)
    assert lines[7] == "  Stopped: app_db, app_web"
    assert "Operations" not in db.status()


@pytest.mark.parametrize(("stack", "is_shown"), [("app", True), ("blog", False)])
def test_a_limited_user_sees_only_the_restores_of_own_stacks(db: Database, stack: str, is_shown: bool) -> None:
    deploy_site(db)
    seen = statuses_during(db, "compose restore --force", User(name="ann", stacks=(stack,)))
    assert any(status.operations for status in seen) is is_shown


def test_status_names_a_move(db: Database) -> None:
    deploy_site(db)
    source, target = db.home().name, "h1" if db.home().name == "h2" else "h2"
    seen = statuses_during(db, f"volume move app_data {target}")
    notices = {(op.title, op.projects, op.stopped) for status in seen for op in status.operations}
    title = f"The move of {source}/app_data to {target} is running"
    assert notices == {(title, ("app",), ()), (title, ("app",), ("app_db",))}


def test_status_names_a_failover_once_with_its_parts(db: Database) -> None:
    lost = lose_backed_up(db, VOLUMES)
    seen = statuses_during(db, f"node failover --force {lost.name}")
    notices = [op for status in seen for op in status.operations]
    assert {op.title for op in notices} == {f"The failover of {lost.name} is running"}
    assert any(op.projects == ("app",) and op.step.startswith("restore of ") for op in notices)


def test_the_summary_of_a_loss_names_all_volumes(db: Database) -> None:
    lost = lose_backed_up(db, VOLUMES)
    summary = db.run(f"node failover --dry-run {lost.name}").splitlines()[-1]
    assert re.search(r"That loses up to \d+ \w+ of writes to app_data, app_wal\.", summary), summary


def test_a_failover_means_the_removed_node_and_not_its_namesake(db: Database) -> None:
    lost = lose_backed_up(db, (DATA,))
    removed_id = lost.node_id
    db.run(f"node rm --force {lost.name}")
    lost.volumes.clear()
    lost.node_id = "n" * 25
    lost.containers.clear()
    lost.is_up = True
    db.world._join(lost)
    db.world.wait(30)
    assert db.world.store.view.nodes.ref_of(lost.node_id) == lost.node_id
    refusal = db.run(f"node failover --force {lost.name}", is_ok=False)
    assert f"{removed_id} (removed, but it has data), {lost.node_id} (in the swarm)" in refusal
    advice = re.search(r"'(pyswarm node failover [^']*)'", db.run("compose up -d", is_ok=False))
    assert advice is not None
    db.run(f"{advice[1]} --force")
    assert db.home().volumes[DATA].data == SAVED


def test_a_failover_of_a_host_without_services_claims_no_change(db: Database) -> None:
    db.world.run(db.world.lose(db.world.host("h2")))
    db.world.wait(30)
    assert db.run("node failover --force h2").endswith("There was nothing to fail over.\n")


def test_an_operator_is_told_that_an_admin_has_to_fail_over(db: Database) -> None:
    lost = lose_backed_up(db, VOLUMES)
    command = f"pyswarm node failover {lost.name}"
    assert db.status()["Problems"][0]["Commands"] == [command]
    with db.world.as_user(User(name="ann", role="operator", stacks=("app",))):
        problem = db.status()["Problems"][0]
        texts = [
            db.run(f"node failover --dry-run {lost.name}"),
            db.world.pyswarm("service", "why", "app_db").output,
        ]
    assert problem["Commands"] == []
    assert problem["LastResort"].endswith(f"An admin has to run '{command}'.")
    assert all(f"'{command}' (which an admin has to run)" in " ".join(text.split()) for text in texts), texts


def test_a_missing_volume_says_what_its_restore_loses_and_whether_tasks_wait(db: Database) -> None:
    db.up(("app_data",))
    home = db.home()
    db.back_up("app_data")
    db.run("compose stop")
    del home.volumes["app_data"]
    (problem,) = (problem for problem in db.status()["Problems"] if problem["ID"].endswith("/missing"))
    assert problem["Cause"] == "It was deleted on its host. No task waits for it now."
    assert problem["Remedy"].startswith("Continue from its newest backup (which loses the writes since ")


@pytest.mark.parametrize(("mode", "is_alarm"), [("ro", False), ("rw", True)])
def test_a_new_link_target_is_an_alarm_only_if_containers_write(db: Database, mode: str, is_alarm: bool) -> None:
    path = "/srv/certs/live/fullchain.pem"
    for host in db.world.hosts:
        host.links[path] = "/srv/certs/archive/fullchain1.pem"
    service = {"image": "db", "pull_policy": "never", "labels": {"pyswarm.path./cert": "include"}}
    db.world.write_project({"web": {**service, "volumes": [f"{path}:/cert:{mode}"]}}, {})
    db.names = (path,)
    db.run("compose up -d")
    backup_id = db.back_up(path)
    db.home().links[path] = "/srv/certs/archive/fullchain2.pem"
    db.world.wait(70)
    assert any(problem["ID"].endswith("/unrestorable") for problem in db.status()["Problems"]) is is_alarm
    assert ("cannot be restored" in db.run("compose up -d")) is is_alarm
    refusal = db.run(f"volume restore --replace {backup_id} {db.home().name}:{path}", is_ok=False)
    assert "have an admin accept the new target" in refusal
