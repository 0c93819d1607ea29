"""On a simulated swarm: what the timeline tells, to whom, and what it costs."""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.world import World, simulated_swarm

from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import ONE_OFF_LABEL, REBOOT_LABEL, STACK_LABEL
from pyswarm.common.types import ContainerStatus, Task, TaskState, User, timestamp
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.types.timeline import TimelineEntry
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.monitoring.status.collector import ROUND_S

pytestmark = pytest.mark.slow

DAY_S = 86_400


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=2) as made:
        yield made


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def create(world: World, name: str, *options: str, on: str = "h1") -> None:
    """Creates a service, which is in a stack if its name has an underscore."""
    stack = [f"--label={STACK_LABEL}={name.partition('_')[0]}"] if "_" in name else []
    given = (f"--name={name}", f"--constraint=node.hostname=={on}", *stack, *options)
    ok(world, "service", "create", "-d", "--no-resolve-image", *given, "web:1")
    world.wait(15)


def update(world: World, name: str, *options: str) -> None:
    ok(world, "service", "update", "-d", "--no-resolve-image", *options, name)
    world.wait(15)


def lines(world: World, *argv: str) -> list[dict[str, Any]]:
    output = ok(world, "timeline", "--format=json", "--since=1", *argv)
    return [json.loads(line) for line in output.splitlines()]


def texts(world: World, *argv: str, kind: str = "") -> list[str]:
    return [line["Text"] for line in lines(world, *argv) if kind in ("", line["Kind"])]


def end(world: World, name: str, exit_code: int, *causes: TaskCause) -> list[Task]:
    """Reports that the running tasks of a service have ended, and returns them once they are replaced."""
    tasks = [t for t in world.store.view.tasks.values() if t.service_name == name and t.is_serving]
    assert tasks

    def build(tx: Transaction) -> None:
        for task in tasks:
            status = replace(
                task.status,
                timestamp=tx.now,
                ended_at=tx.now,
                state=TaskState.FAILED if exit_code else TaskState.COMPLETE,
                container_status=ContainerStatus(container_id="c", exit_code=exit_code),
                causes=causes or (TaskCause.NON_ZERO_EXIT,),
            )
            tx.update(replace(task, status=status))

    world.run(world.store.update(build))
    world.wait(10)
    return tasks


def watch_status(world: World, seconds: float) -> int:
    """Runs the leader's rounds of the status for a while, and returns how many writes the timeline has made."""
    writes = 0
    for _ in range(round(seconds / ROUND_S)):
        world.wait(ROUND_S)
        status, index = world.run(world.status.without_logs()), world.store.view.index
        world.run(world.timeline.record_problems(status))
        writes += world.store.view.index - index
    return writes


def test_the_kills_of_a_living_task_are_one_entry(world: World) -> None:
    create(world, "web")

    def report(kills: int, tx: Transaction) -> None:
        (task,) = tx.view.tasks.values()
        tx.update(replace(task, status=replace(task.status, memory_kills=kills)))

    for kills in (1, 3):
        world.run(world.store.update(partial(report, kills)))
    told = "The kernel killed a process for lack of memory, and its task went on (3 times on h1)"
    assert texts(world, kind="memory-kill") == [told]


def test_a_crash_loop_is_one_entry_that_outlasts_its_leader_and_names_the_first_log(world: World) -> None:
    create(world, "web", "--replicas=2")
    first = end(world, "web", 137, TaskCause.OUT_OF_MEMORY)[0]
    second = end(world, "web", 2)[0]
    for number in range(14):
        end(world, "web", 2)
        assert watch_status(world, ROUND_S) == 0
        if number == 7:
            world.run(world.elect())
    logs = "First log: pyswarm service logs"
    assert [line["Event"] for line in lines(world)] == [
        "Created: image web:1; replicas 2",
        f"Crashed with exit code 137: out of memory (2 times on h1). {logs} {first.id[:12]}",
        f"Crashed with exit code 2 (30 times on h1). {logs} {second.id[:12]}",
    ]
    assert len(world.store.timeline.encoded()) == 3
    ok(world, "swarm", "update", "--saved-logs=0")
    assert [line["Command"] for line in lines(world, "web")] == ["", "", ""]
    assert texts(world)[-1] == "Changed: saved-logs"


def test_settings_have_the_names_of_their_options(world: World) -> None:
    ok(world, "swarm", "update", "--drill-every=24h", "--acme-email=a@example.org", "--dispatcher-heartbeat=2s")
    create(world, "web")
    update(world, "web", "--stop-grace-period=3s", "--read-only")
    assert texts(world, kind="change")[::2] == [
        "Changed: dispatcher-heartbeat; acme-email; drill-every",
        "Changed: read-only; stop-grace-period",
    ]


def test_a_new_version_or_a_pause_begins_a_new_line_and_a_planned_exit_has_none(world: World) -> None:
    create(world, "web", "--update-monitor=1s")
    end(world, "web", 2)
    update(world, "web", "--image=web:2")
    end(world, "web", 2)
    world.wait(3700)
    end(world, "web", 2)
    end(world, "web", 0)
    assert texts(world, kind="crash") == [*["Crashed with exit code 2 (on h1)"] * 3, "Exited with code 0 (on h1)"]
    create(world, "once", "--restart-condition=on-failure")
    create(world, "hourly", "--restart-delay=1h")
    for name in ("once", "hourly"):
        end(world, name, 0)
        assert texts(world, name, kind="crash") == []


def test_a_task_that_cannot_start_is_told_with_both_ends_of_its_error_and_without_a_log(world: World) -> None:
    error = f"cannot mount /srv: {'failed to create task: ' * 20}no such file or directory"
    with mock.patch("support.simulated.agents._refusal", return_value=error):
        create(world, "web", "--restart-condition=none")
    (line,) = lines(world, "h1")
    assert line["Event"].startswith("Could not start: cannot mount /srv: failed")
    assert " ... " in line["Event"]
    assert line["Event"].endswith("task: no such file or directory (on h1)")


def test_the_command_for_a_log_suits_a_terminal_and_goes_with_its_node(world: World) -> None:
    create(world, "web", "--tty")
    (task,) = end(world, "web", 2)
    assert lines(world, "web")[1]["Command"] == f"pyswarm service logs --raw {task.id[:12]}"
    world.host("h1").is_up = False
    world.wait(60)
    ok(world, "node", "rm", "--force", "h1")
    assert lines(world, "web")[1]["Event"] == "Crashed with exit code 2 (on h1)"


def test_a_task_whose_container_is_gone_has_no_exit_code(world: World) -> None:
    create(world, "web")
    (task,) = world.store.view.tasks.values()
    status = replace(
        task.status, state=TaskState.FAILED, err="No such container", container_status=ContainerStatus()
    )
    world.run(world.store.update(lambda tx: tx.update(replace(task, status=status))))
    assert texts(world, kind="crash") == ["Failed: No such container (on h1)"]


def test_a_failed_command_of_compose_run_adds_nothing(world: World) -> None:
    create(world, "app_web-run-1", f"--label={ONE_OFF_LABEL}=web", "--restart-condition=none")
    end(world, "app_web-run-1", 1)
    assert texts(world) == []


@pytest.mark.parametrize("command", ["timeline", "stack history", "service ps"])
def test_a_name_that_is_not_utf8_is_refused(world: World, command: str) -> None:
    outcome = world.pyswarm(*command.split(), b"\xff".decode(errors="surrogateescape"))
    assert not outcome.is_ok
    assert "is not UTF-8" in outcome.output


def test_a_failed_update_is_told(world: World) -> None:
    create(world, "web", "--update-monitor=1m", "--update-failure-action=rollback")
    update(world, "web", "--image=web:2")
    end(world, "web", 1)
    watch_status(world, 90)
    assert texts(world)[1:] == [
        "Changed: image web:1 -> web:2",
        "Crashed with exit code 1 (on h1)",
        "Update rolled back: a task failed",
    ]


def test_a_deployment_is_one_line_and_a_service_has_its_own_part(world: World) -> None:
    def deploy(**services: Any) -> None:
        ok(world, "stack", "deploy", "--resolve-image=never", "-c", world.write_stack(services, {}), "app")
        world.wait(60)

    deploy(web={"image": "web:1"}, db={"image": "db:1"})
    changed = {"web": {"image": "web:2", "environment": {"KEY": "hush"}}, "db": {"image": "db:2"}}
    deploy(**changed)
    deploy(**changed)
    ok(world, "stack", "rm", "app")
    assert texts(world, "app") == [
        "Deployment 1: +db, +web",
        "Deployment 2: db (image db:1 -> db:2), web (image web:1 -> web:2; env +KEY)",
        "Removed: db, web",
    ]
    assert texts(world, "app_db")[1:] == ["Changed: image db:1 -> db:2 (deployment 2)", "Removed"]
    assert "no such service, stack or node: shop" in world.pyswarm("timeline", "shop").output


def test_a_rollback_is_called_a_rollback(world: World) -> None:
    for image in ("web:1", "web:2"):
        file = world.write_stack({"a": {"image": image}, "b": {"image": image}}, {})
        ok(world, "stack", "deploy", "--resolve-image=never", "-c", file, "app")
        world.wait(60)
    ok(world, "stack", "rollback", "app")
    assert texts(world, "app")[-1].startswith("Deployment 3, a rollback to 1: a (image web:2 -> web:1), b (")
    assert texts(world, "app_a")[-1] == "Changed: image web:2 -> web:1 (deployment 3, a rollback to 1)"


def record(world: World, *entries: TimelineEntry) -> None:
    for entry in entries:
        world.run(world.store.update(partial(Transaction.add_to_timeline, entry=entry)))


def test_the_updates_that_release_0_10_has_recorded_read_as_before(world: World) -> None:
    now = timestamp(world.loop.now())
    old = TimelineEntry("", "change", "service", text="Changed: env +A", at=now, key="update", stacks=("app",))
    record(world, *(replace(old, id=name, name=f"app_{name}") for name in "ab"))
    assert texts(world) == ["Deployment: a (env +A), b (env +A)"]


@pytest.mark.parametrize("later_crashes", [1, 3])
@pytest.mark.parametrize("error_s", [3000, -3000])
def test_the_order_outlasts_a_wrong_clock(world: World, error_s: int, later_crashes: int) -> None:
    create(world, "db")
    with mock.patch.object(world.loop, "offset_s", error_s):
        create(world, "web")
        end(world, "web", 2)
        end(world, "web", 2)
    for _ in range(later_crashes):
        end(world, "web", 2)
    ok(world, "service", "rm", "web")
    told = [line for line in lines(world) if line["Type"] == "service"]
    assert lines(world, "web") == told[1:]
    assert [(line["Name"], line["Kind"]) for line in told[:2]] == [("db", "change"), ("web", "change")]
    assert (sum(line["Count"] for line in told[2:-1]), told[-1]["Text"]) == (2 + later_crashes, "Removed")
    assert all(line["Time"] <= line["Until"] for line in told if line["Until"])
    assert max(line["Time"] for line in told) == told[-1]["Time"]


def test_a_crash_loop_stays_below_its_creation_when_it_outlasts_the_clocks_error(world: World) -> None:
    with mock.patch.object(world.loop, "offset_s", 60):
        create(world, "web")
    for _ in range(10):
        end(world, "web", 2)
    assert [(line["Kind"], line["Count"]) for line in lines(world)] == [("change", 1), ("crash", 10)]
    assert not world.pyswarm("timeline", "unknown").is_ok


def test_scheduled_runs_add_nothing(world: World) -> None:
    create(world, "cron", "--label=swarm.cronjob.enable=true", "--replicas=0")
    before = world.store.timeline.encoded()
    for _ in range(2):
        update(world, "cron", "--force", "--replicas=1", "--label-add=swarm.cronjob.scaledown=true")
        update(world, "cron", "--replicas=0", "--label-rm=swarm.cronjob.scaledown")
    assert world.store.timeline.encoded() == before


def test_a_lost_host_is_one_line_also_for_its_services(world: World) -> None:
    create(world, "shop_web")
    create(world, "blog_web", on="h2")
    host = world.host("h1")
    host.is_up = False
    watch_status(world, 120)
    assert [(line["Text"], line["Until"]) for line in lines(world, "shop")[1:]] == [("Lost", "ongoing")]
    for is_up in (True, False, True):
        host.is_up = is_up
        watch_status(world, 60)
    assert texts(world, "h1") == texts(world, "shop_web")[1:] == ["Lost, and returned (2 times)"]
    assert len(texts(world, "blog")) == 1


def test_a_reboot_does_not_rewrite_a_loss(world: World) -> None:
    for labels in ({}, {REBOOT_LABEL: "active"}):
        node = world.store.view.nodes.named("h1")[0]
        spec = replace(node.spec, labels=labels)
        world.run(world.store.update(partial(Transaction.update, obj=replace(node, spec=spec))))
        for is_up in (False, True):
            world.host("h1").is_up = is_up
            world.wait(60)
    assert texts(world, "h1") == ["Lost, and returned", "Went down for a reboot, and returned"]


def test_a_warning_keeps_its_line_when_it_becomes_another_error(world: World) -> None:
    calm = world.run(world.status.without_logs())
    nearly = Problem(
        kind="swarm",
        id="swarm/disk",
        severity=Severity.WARNING,
        name="",
        title="Nearly full",
        cause="",
        remedy="",
    )
    for problem in (nearly, replace(nearly, severity=Severity.ERROR, title="Full")):
        for _ in range(3):
            status = replace(calm, time=timestamp(world.loop.now()), problems=(problem,))
            world.run(world.timeline.record_problems(status))
            world.wait(40)
    assert [(line["Text"], line["Until"] == "ongoing") for line in lines(world)] == [
        ("Nearly full", False),
        ("Full", True),
    ]


def test_interruptions_on_one_host_share_a_line(world: World) -> None:
    for name in ("a", "b"):
        create(world, name)
    for name in ("a", "b"):
        end(world, name, 143, TaskCause.INTERRUPTED)
    assert texts(world, "h1") == ["Stopped from outside the swarm: a, b"]


def test_a_failover_is_one_line_with_its_user(world: World) -> None:
    data = {"data": {"labels": {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}}}
    world.write_project({"db": {"image": "db:1", "volumes": ["data:/data"]}}, data)
    ok(world, "compose", "up", "-d")
    world.wait(2 * 3600)
    (volume,) = world.store.view.volumes.values()
    name = world.store.view.nodes.display_name(volume.node_id)
    world.host(name).is_up = False
    world.wait(60)
    with world.as_user(User(name="ann", role="admin")):
        ok(world, "node", "failover", "--force", name)
    told = [(line["Name"], line["Text"], line["User"]) for line in lines(world, "app_db")[1:]]
    assert told == [(name, "Lost", ""), (name, "Failover completed", "ann")]


def test_failed_backups_with_the_same_error_share_a_line(world: World) -> None:
    spec = OperationSpec(kind="backup", name="h1/shop_data", labels={STACK_LABEL: "shop"})
    for number, error in enumerate((*["the disk is full"] * 3, "the store does not answer")):
        op = Operation(id=f"op{number}", spec=spec, state=OperationState.FAILED, error=error)
        world.run(world.store.update(lambda tx, op=op: tx.create(op)))  # type: ignore[misc]
        world.wait(3600)
    assert (
        texts(world, "shop")
        == texts(world, "h1")
        == ["Backup failed: the disk is full (3 times)", "Backup failed: the store does not answer"]
    )


def test_a_problem_is_written_when_it_begins_and_ends_and_an_idle_swarm_writes_nothing(world: World) -> None:
    create(world, "web")
    assert watch_status(world, 200) == 0
    create(world, "cache", on="nowhere")
    assert watch_status(world, 300) == 1
    world.run(world.elect())
    assert watch_status(world, 200) == 0
    assert lines(world, "cache")[1]["Until"] == "ongoing"
    update(world, "cache", "--constraint-rm=node.hostname==nowhere")
    assert watch_status(world, 200) == 1
    (problem,) = (line for line in lines(world) if line["Kind"] == "problem")
    assert problem["Text"] == "Service cache has no node to run on"
    assert problem["Time"] < problem["Until"] != "ongoing"


def test_a_problem_that_comes_and_goes_is_one_entry_and_is_soon_written_no_more(world: World) -> None:
    create(world, "web", "--replicas=0", on="nowhere")
    writes = []
    for _ in range(4):
        update(world, "web", "--replicas=1")
        began = watch_status(world, 120)
        update(world, "web", "--replicas=0")
        writes.append(began + watch_status(world, 150))
    assert writes == [2, 2, 1, 0]
    assert texts(world, kind="problem") == ["Service web has no node to run on (3 times)"]


def test_users_see_their_own_stacks_and_only_admins_see_who_has_acted(world: World) -> None:
    create(world, "shop_web")
    create(world, "blog_web")
    create(world, "blog_cache", on="nowhere")
    create(world, "plain")
    with world.as_user(User(name="bob", role="admin")):
        update(world, "shop_web", "--replicas=2")
        assert lines(world, "shop")[-1]["User"] == "bob"
    end(world, "blog_web", 1)
    watch_status(world, 90)
    world.host("h1").is_up = False
    world.wait(60)
    ok(world, "service", "rm", "plain")
    with world.as_user(User(name="ann", role="operator", stacks=("shop",))):
        assert [(line["Name"], line["User"]) for line in lines(world)] == [("shop_web", "")] * 2 + [("h1", "")]
        for name in ("blog", "blog_web", "plain"):
            assert "no such service, stack or node" in world.pyswarm("timeline", name).output
    with world.as_user(User(name="eve", role="viewer")):
        assert "blog_cache" in {line["Name"] for line in lines(world)}
        assert not any(line["User"] for line in lines(world))


def test_the_command_tells_the_last_day_as_a_table(world: World) -> None:
    create(world, "old")
    world.wait(DAY_S)
    create(world, "new")
    with mock.patch("pyswarm.cli.commands.timeline.time", mock.Mock(time=world.loop.now)):
        head, line = ok(world, "timeline").splitlines()
        assert len(ok(world, "timeline", "--since=2d").splitlines()) == 3
    assert [word for word in head.split() if word != "USER"] == ["TIME", "UNTIL", "NAME", "EVENT"]
    assert (line.split()[2], line.endswith("  Created: image web:1; replicas 1")) == ("new", True)


@pytest.mark.usefixtures("failures")
def test_an_error_in_the_timeline_does_not_refuse_a_change(world: World) -> None:
    with mock.patch("pyswarm.manager.monitoring.timeline.narrator.change_entries", side_effect=ValueError):
        create(world, "web")
    assert world.store.view.services.by_name("web") is not None
    assert texts(world) == []
