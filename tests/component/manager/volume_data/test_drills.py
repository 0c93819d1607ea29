"""On a simulated swarm: what ``compose drill`` plans, orders, stores and shows, and what interrupts it."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.drills import DrillHosts, drill_hosts
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.tasks.progress import operation as progress
from pyswarm.common.docker.labels import SOURCE_LABEL
from pyswarm.common.types import TaskState, User, VolumeSpec
from pyswarm.common.types.drill_order import (
    CopyReport,
    DrillCause,
    DrillCopyState,
    DrillLevel,
    DrillReport,
    DrillService,
)
from pyswarm.common.types.operation import Operation, OperationState, StreamEnd
from pyswarm.common.types.usage import Usage
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.backups.restoring import restore
from pyswarm.manager.volume_data.drills.loop import DrillLoop
from pyswarm.manager.volume_data.drills.metrics import drill_metrics
from pyswarm.manager.volume_data.operations import steps

pytestmark = pytest.mark.slow

CHECK = "pyswarm.drill.check"
SKIP = "pyswarm.drill.skip"
DB = {"image": "db:1", "volumes": ["data:/data"]}
CHECKED_DB = {**DB, "deploy": {"labels": {CHECK: "count-orders"}}}
FAILED_CHECK = DrillReport(
    level=DrillLevel.STARTED,
    cause=DrillCause.CHECK,
    error="app_db: its check exited with 1",
    services=(
        CopyReport(
            name="app_db",
            state=DrillCopyState.FAILED,
            healthy_after_s=9,
            error="its check exited with 1",
            log="pw=hush\n",
        ),
    ),
)
DAMAGED = DrillReport(cause=DrillCause.RESTORE, error="the backup cannot be read")
NO_ROOM = DrillReport(cause=DrillCause.NO_ROOM, error="it lacks 2GB of memory")


@pytest.fixture
def hosts() -> Iterator[DrillHosts]:
    with drill_hosts() as made:
        yield made


@pytest.fixture
def world(tmp_path: Path, hosts: DrillHosts) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        ok(made, "swarm", "update", "--allow", "network-host")
        yield made


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def refused(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert not outcome.is_ok, outcome.output
    return outcome.output


def up(world: World, volumes: Any = None, **services: Any) -> None:
    services = {key: {"pull_policy": "never", **service} for key, service in services.items()}
    world.write_project(services, volumes or {"data": {}})
    ok(world, "compose", "up", "-d")
    world.wait(10)


def backed_up(world: World, volumes: Any = None, **services: Any) -> None:
    up(world, volumes, **services)
    ok(world, "compose", "backup")


def copies(hosts: DrillHosts) -> dict[str, DrillService]:
    return {service.name: service for service in hosts.orders[-1][1].services}


def drills(world: World) -> list[Operation]:
    found = (op for op in world.store.view.operations.values() if op.spec.kind == steps.DRILL)
    return sorted(found, key=lambda op: op.created_at)


def problems(world: World) -> list[Any]:
    output = world.pyswarm("status", "--format", "json").output
    return [problem for problem in json.loads(output)["Problems"] if "/drill/" in problem["ID"]]


def leave_running(world: World, hosts: DrillHosts) -> None:
    """Starts a long drill, whose client is killed while it waits."""
    hosts.duration_s = 1000
    refused(world, "compose", "drill")
    assert drills(world)[-1].state is OperationState.RUNNING


def test_a_drill_starts_what_it_can_in_order_away_from_the_live_data(world: World, hosts: DrillHosts) -> None:
    backed_up(
        world,
        {"data": {}, "cache": {"labels": {"pyswarm.cache": "true"}}},
        db=CHECKED_DB,
        migrate={"image": "app", "depends_on": ["db"], "deploy": {"mode": "replicated-job"}},
        api={"image": "app", "depends_on": ["migrate"], "ports": ["80:8000"], "volumes": ["cache:/cache"]},
        mailer={"image": "app", "network_mode": "host"},
        news={"image": "app", "depends_on": ["mailer"]},
    )
    assert re.search(r"app_db +would start, and run its check", ok(world, "compose", "drill", "--dry-run"))
    assert not drills(world)

    output = ok(world, "compose", "drill")
    ((host, order),) = hosts.orders
    assert "app_data" not in world.host(host).volumes
    assert [(copy.name, copy.depends_on, copy.ports, copy.check) for copy in order.services] == [
        ("app_db", (), (), ("/bin/sh", "-c", "count-orders")),
        ("app_news", (), (), ()),
        ("app_api", ("app_db",), (8000,), ()),
    ]
    assert "db" in order.services[0].aliases
    assert {part.name.split("/")[-1]: bool(part.backup) for part in order.data} == {
        "app_data": True,
        "app_cache": False,
    }
    assert re.search(r"app_db +healthy after 9 s; its check passed", output)
    assert re.search(r"app_mailer +left out: it needs the host's network", output)
    assert [copy.name for copy in order.services if copy.is_optional] == ["app_news"]
    assert output.endswith("The drill passed. Restored 1 of 1 volume, started 3 of 4 services, 1 check passed.\n")
    assert re.search(r"LAST DRILL\n.* checked \(1 left out\), \d{4}-", ok(world, "compose", "ls"))
    samples = {metric.name: metric.samples[0].value for metric in drill_metrics(world.store.view)}
    assert (samples["pyswarm_drill_passed"], samples["pyswarm_drill_level"]) == (1, 3)


def test_a_drill_that_would_prove_nothing_is_refused(world: World, hosts: DrillHosts) -> None:
    assert "has no services" in refused(world, "compose", "-p", "other", "drill")
    up(world, db={**DB, "network_mode": "host"}, web={"image": "web"})
    assert "'pyswarm compose -p app backup'" in refused(world, "compose", "drill")
    assert not hosts.orders


def test_the_data_of_a_service_that_cannot_start_is_restored(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db={**CHECKED_DB, "network_mode": "host"}, web={"image": "web"})
    verdict = "passed in part. Restored 1 of 1 volume, started 1 of 2 services, 1 check untested (app_db)."
    assert verdict in ok(world, "compose", "drill")
    assert [bool(part.backup) for part in hosts.orders[0][1].data] == [True]
    assert "restored in part (1 left out)" in ok(world, "compose", "ls")


def test_a_label_leaves_a_service_out_but_not_its_dependants(world: World, hosts: DrillHosts) -> None:
    logs = {"image": "logs", "labels": {CHECK: "true"}}
    backed_up(
        world, logs=logs, db={**CHECKED_DB, "depends_on": ["logs"]}, web={"image": "web", "depends_on": ["db"]}
    )
    assert "must be true or false" in refused(world, "service", "update", f"--label-add={SKIP}=yes", "app_logs")
    ok(world, "service", "update", "-d", f"--label-add={SKIP}=true", "app_logs")
    for _ in range(2):
        assert "2 of 3 services, 1 check passed, 1 check untested (app_logs)" in ok(world, "compose", "drill")
    assert {name: copy.is_optional for name, copy in copies(hosts).items()} == {"app_db": False, "app_web": False}
    assert not problems(world)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"volumes": ["files:/files"]}, "app_files has no good backup"),
        ({"deploy": {"mode": "replicated-job"}}, "it is a job"),
        ({"deploy": {"replicas": 0}}, "it did not run"),
        (None, "it was not deployed when the backups were made"),
    ],
)
def test_a_check_that_cannot_run_without_an_excuse_fails_the_drill(world: World, fields: Any, reason: str) -> None:
    volumes, web = {"data": {}, "files": {}}, {"image": "web", "labels": {CHECK: "true"}}
    up(world, volumes, db=CHECKED_DB, **({"web": web | fields} if fields else {}))
    ok(world, "volume", "backup", "app_data")
    if fields is None:
        world.wait(10)
        up(world, volumes, db=CHECKED_DB, web=web)
    verdict = rf"the check of app_web could not run, as .*{reason}.* 1 check passed, 1 check could not run\."
    assert re.search(verdict, refused(world, "compose", "drill"))


@pytest.mark.parametrize("path", ["/srv/cache", "/var/cache/app"])
def test_a_path_that_is_a_cache_starts_empty(world: World, hosts: DrillHosts, path: str) -> None:
    mounts, labels = ["data:/data", f"{path}:/cache"], {"pyswarm.path./cache": "cache=true"}
    backed_up(world, db={**CHECKED_DB, "volumes": mounts, "labels": labels})
    assert "Restored 1 of 1 volume, started 1 of 1 service, 1 check passed" in ok(world, "compose", "drill")
    assert [part.name for part in hosts.orders[0][1].data if part.backup is None] == [path]


def test_a_user_drills_only_the_backups_that_the_user_may_read(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=CHECKED_DB, web={**CHECKED_DB, "volumes": ["/srv/files:/files"]})
    with world.as_user(User(name="ann", role="operator")):
        output = ok(world, "compose", "drill")
    assert "/srv/files needs the permission 'bind'" in output
    assert "Restored 1 of 2 volumes, started 1 of 2 services, 1 check passed, 1 check untested" in output
    assert len(hosts.orders[0][1].data) == 1


def test_a_scheduled_drill_that_can_never_run_is_a_warning(world: World) -> None:
    world.later(0, DrillLoop(world.store, world.loop, lambda: Usage(services={}, nodes={})).run)
    up(world, db={**DB, "labels": {"pyswarm.drill.every": "1m"}})
    world.wait(300)
    (problem,) = problems(world)
    assert problem["Title"] == "The drills of project app cannot run"
    for command in problem["Commands"]:
        ok(world, *command.split()[1:])
    assert not problems(world)


def test_data_without_a_backup_is_never_replaced_by_an_empty_volume(world: World, hosts: DrillHosts) -> None:
    volumes, files = {"data": {}, "files": {}}, {"image": "files", "volumes": ["files:/files"]}
    up(world, volumes, db=DB, files=files)
    ok(world, "volume", "backup", "app_data")
    assert re.search(r"app_files +left out: h\d/app_files has no good backup", ok(world, "compose", "drill"))
    assert list(copies(hosts)) == ["app_db"]


def test_large_data_needs_all(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    with mock.patch("pyswarm.manager.volume_data.backups.large.has_large_data", return_value=True):
        assert re.search(r"app_data is large .* needs --all", refused(world, "compose", "drill"))
        assert "no check has looked at the data" in ok(world, "compose", "drill", "--all")


def test_the_host_meets_the_constraints_of_the_services_with_data(world: World, hosts: DrillHosts) -> None:
    def on(host: str) -> Any:
        return {"deploy": {"placement": {"constraints": [f"node.hostname == {host}"]}}}

    backed_up(world, db={**DB, **on("h2")}, web={"image": "web", **on("h3")})
    assert re.search(r"app_web +left out: h2 does not meet its constraints", ok(world, "compose", "drill"))
    assert (hosts.orders[0][0], list(copies(hosts))) == ("h2", ["app_db"])


@pytest.mark.parametrize("task_history", ["5", "0"])
def test_the_copy_has_the_spec_and_secret_of_the_backups_time_and_todays_check(
    world: World, hosts: DrillHosts, tmp_path: Path, task_history: str
) -> None:
    def deploy(db: Any, password: str) -> None:
        (tmp_path / "password").write_text(password)
        project = {"name": "app", "services": {"db": {**db, "pull_policy": "never", "secrets": ["password"]}}}
        project |= {"volumes": {"data": {}}, "secrets": {"password": {"file": "password"}}}
        (tmp_path / "compose.yaml").write_text(json.dumps(project))
        ok(world, "compose", "up", "-d")
        world.wait(30)

    ok(world, "swarm", "update", "--task-history-limit", task_history)
    deploy(DB, "old")
    ok(world, "compose", "backup")
    deploy({**CHECKED_DB, "image": "db:2"}, "new")
    assert "WARNING" not in ok(world, "compose", "drill")
    order = hosts.orders[0][1]
    container = order.services[0].task.spec.container_spec
    assert (container.image, order.services[0].check[-1]) == ("db:1", "count-orders")
    assert [(secret.id, secret.spec.data) for secret in order.secrets] == [
        (container.secrets[0].secret_id, b"old")
    ]


def test_a_change_by_service_update_counts_and_a_forgotten_spec_is_named(world: World, hosts: DrillHosts) -> None:
    up(world, db=DB)
    ok(world, "service", "update", "-d", "--env-add", "MODE=fast", "app_db")
    world.wait(30)
    ok(world, "compose", "backup")
    ok(world, "compose", "drill")
    assert copies(hosts)["app_db"].task.spec.container_spec.env == ("MODE=fast",)
    for release in range(2, 9):
        up(world, db={**DB, "image": f"db:{release}"})
    assert "app_db has its present spec" in ok(world, "compose", "drill")


def test_a_failed_check_shows_its_output_and_warns_the_second_time(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=CHECKED_DB)
    hosts.report = FAILED_CHECK
    output = refused(world, "compose", "drill")
    assert "pw=hush" in output
    assert "its check exited with 1. Restored 1 of 1 volume, started 1 of 1 service, 1 check failed." in output
    assert not problems(world)
    refused(world, "compose", "drill")
    (problem,) = problems(world)
    assert problem.pop("Log") == ["pw=hush"]
    assert "hush" not in json.dumps(problem) + ok(world, "operation", "ls")
    hosts.report = None
    ok(world, "compose", "drill")
    assert not problems(world)


@pytest.mark.parametrize("has_started_before", [False, True])
def test_scheduled_copies_that_do_not_start_warn_until_they_are_left_out(
    world: World, hosts: DrillHosts, has_started_before: bool
) -> None:
    labels = {"pyswarm.drill.every": "7d"}
    backed_up(world, db={**DB, "labels": labels})
    if has_started_before:
        ok(world, "compose", "drill")
    hosts.report = DrillReport(level=DrillLevel.RESTORED, cause=DrillCause.START, error="app_db exited with 1")
    for warnings in (0, 1):
        refused(world, "compose", "drill")
        assert len(problems(world)) == warnings
    hosts.report = None
    up(world, db={**DB, "labels": {**labels, "pyswarm.drill.skip": "true"}})
    ok(world, "compose", "drill")
    assert not problems(world)


def test_an_unscheduled_project_that_has_never_started_causes_no_warning(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    unhealthy = DrillReport(level=DrillLevel.RESTORED, cause=DrillCause.START, error="app_db exited with 1")
    for report, warnings in (
        (unhealthy, 0),
        (unhealthy, 0),
        (unhealthy, 0),
        (None, 0),
        (unhealthy, 0),
        (NO_ROOM, 1),
    ):
        hosts.report = report
        world.pyswarm("compose", "drill")
        assert len(problems(world)) == warnings


def test_a_failed_restore_warns_at_once_and_until_a_drill_has_restored(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    for report, said in ((DAMAGED, "the drill failed: the backup"), (NO_ROOM, "could not run on h")):
        hosts.report = report
        assert said in refused(world, "compose", "drill")
        assert [problem["Cause"] for problem in problems(world)] == ["The backup cannot be read."]
    hosts.report = None
    ok(world, "compose", "drill")
    assert not problems(world)


def with_large(volume_name: str) -> Any:
    """Returns a context in which only that volume has large data."""

    def has_large_data(_view: Any, backup: Any) -> bool:
        return bool(backup.spec.name == volume_name)

    return mock.patch("pyswarm.manager.volume_data.backups.large.has_large_data", has_large_data)


def test_a_drill_that_leaves_a_volume_out_does_not_end_the_warning_about_it(
    world: World, hosts: DrillHosts
) -> None:
    backed_up(world, {"data": {}, "files": {}}, db=DB, web={**DB, "volumes": ["files:/files"]})
    (name,) = re.findall(r"h\d/app_files", ok(world, "compose", "drill", "--dry-run"))
    with with_large("app_files"):
        hosts.report = replace(DAMAGED, failed_data=name, unrestored=(name,))
        assert "Restored 1 of 2 volumes" in refused(world, "compose", "drill", "--all")
        hosts.report = None
        ok(world, "compose", "drill")
        (problem,) = problems(world)
        ok(world, *problem["Commands"][-1].split()[1:])
    assert not problems(world)


def test_a_drill_that_leaves_a_check_out_has_not_checked_the_project(world: World, hosts: DrillHosts) -> None:
    backed_up(world, {"data": {}, "files": {}}, db=CHECKED_DB, web={**CHECKED_DB, "volumes": ["files:/files"]})
    with with_large("app_data"):
        for warnings in (0, 1):
            output = ok(world, "compose", "drill")
            assert "Restored 1 of 2 volumes, started 1 of 2 services, 1 check passed, 1 check untested" in output
            assert len(problems(world)) == warnings
    assert "started in part (1 left out), " in ok(world, "compose", "ls")


def test_a_service_that_had_done_its_work_counts_as_a_job(world: World, hosts: DrillHosts) -> None:
    migrate = {"image": "web:1", "restart": "no", "depends_on": ["db"]}
    up(world, db=DB, migrate=migrate, web={"image": "web:1", "depends_on": ["migrate"]})

    def complete(tx: Any) -> None:
        (task,) = (task for task in tx.view.tasks.values() if task.service_name == "app_migrate")
        tx.update(replace(task, status=replace(task.status, state=TaskState.COMPLETE, ended_at=tx.now)))

    world.run(world.store.update(complete, reason="test"))
    world.wait(10)
    ok(world, "compose", "backup")
    ok(world, "compose", "drill")
    awaited = {name: copy.depends_on for name, copy in copies(hosts).items()}
    assert awaited == {
        "app_db": (),
        "app_web": ("app_db",),
    }


def test_a_drill_blocks_only_other_drills_and_outlasts_its_leader(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    leave_running(world, hosts)
    assert "the drill of app is in progress" in refused(world, "compose", "drill")
    ok(world, "compose", "backup")
    up(world, db={**DB, "image": "db:2"})
    world.run(world.elect())
    world.wait(1000)
    assert ([op.state for op in drills(world)], len(hosts.orders)) == ([OperationState.COMPLETED], 1)


def test_a_restore_interrupts_a_drill_which_leaves_no_result(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    leave_running(world, hosts)
    ok(world, "compose", "restore", "--force")
    assert [op.error for op in drills(world)] == ["it was interrupted by a failover or a restore"]
    assert (drills(world)[0].state.ended, len(world.store.view.drills)) == (True, 0)


def test_the_upload_of_a_new_directory_is_no_restore_for_a_drill(world: World, hosts: DrillHosts) -> None:
    def with_upload(labels: dict[str, str]) -> View:
        # The transaction is not committed, as simulated hosts cannot receive an archive.
        tx = Transaction(world.store.view, drills(world)[0].created_at, world.store.can_store)
        node, spec = next(iter(tx.view.nodes.values())), VolumeSpec(name="other_uploads", labels=labels)
        restore.begin(tx, StreamEnd(), spec, VolumeSettings(), node)
        return tx.view

    backed_up(world, db=DB)
    leave_running(world, hosts)
    (drill,) = drills(world)
    view = with_upload({SOURCE_LABEL: "./uploads"})
    assert view.operations.find(drill.id) == drill
    assert [op for op in steps.unfinished(view) if steps.is_recovery(op.spec)] == []
    assert with_upload({}).operations.find(drill.id).error == "it was interrupted by a failover or a restore"


def test_ctrl_c_cancels_the_drill(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    hosts.duration_s = 1000
    with mock.patch.object(progress, "described", side_effect=[KeyboardInterrupt, *["aborting"] * 100]):
        assert "Cancelling the drill" in refused(world, "compose", "drill")
    assert [op.state for op in drills(world)] == [OperationState.CANCELLED]


def test_a_drill_whose_host_is_lost_has_not_run(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    leave_running(world, hosts)
    world.run(world.lose(world.host(drills(world)[0].step.split()[-1])))
    world.wait(400)
    assert drills(world)[0].state is OperationState.FAILED
    assert world.store.view.drills.find("app").last.outcome == "not run"


def test_drills_follow_the_swarms_schedule_and_the_projects_label(world: World, hosts: DrillHosts) -> None:
    world.later(0, DrillLoop(world.store, world.loop, lambda: Usage(services={}, nodes={})).run)
    backed_up(world, db=DB)
    world.wait(200)
    assert not hosts.orders
    ok(world, "swarm", "update", "--drill-every", "10m")
    world.wait(1000)
    assert len(hosts.orders) == 2
    assert "must be a duration" in refused(
        world, "service", "update", "--label-add=pyswarm.drill.every=x", "app_db"
    )
    ok(world, "service", "update", "-d", "--label-add=pyswarm.drill.every=0", "app_db")
    world.wait(1000)
    assert len(hosts.orders) == 2

    hosts.duration_s = 1000
    ok(world, "service", "update", "-d", "--label-add=pyswarm.drill.every=1m", "app_db")
    world.wait(100)
    assert drills(world)[-1].state is OperationState.RUNNING
    refused(world, "compose", "drill")
    assert [op.state for op in drills(world)[-2:]] == [OperationState.FAILED, OperationState.RUNNING]
    ok(world, "operation", "cancel", drills(world)[-1].id)
    ok(world, "compose", "down")
    world.wait(100)
    assert not world.store.view.drills


def test_a_user_of_another_stack_neither_drills_nor_sees_a_result(world: World, hosts: DrillHosts) -> None:
    backed_up(world, db=DB)
    with world.as_user(User(name="ann", role="operator", stacks=("app",))):
        ok(world, "compose", "drill")
    with world.as_user(User(name="bob", role="operator", stacks=("blog",))):
        assert "is limited to the stack blog" in refused(world, "compose", "drill")
        assert "LAST DRILL" not in ok(world, "compose", "ls")
