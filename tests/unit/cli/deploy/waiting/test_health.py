"""When ``compose up`` counts a service as up, goes on waiting, or gives up."""

from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import pytest
from support.causes import task_status, update_status

from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.deploy.reporting.addresses import addresses_of, swarm_address
from pyswarm.cli.deploy.waiting.health import Phase, ProjectHealth
from pyswarm.cli.deploy.waiting.watch import wait_until_up
from pyswarm.cli.shared.errors import CliError, Detached

START = datetime(2030, 1, 1, tzinfo=UTC)
NODES = {
    name: {"ID": name, "Spec": {}, "Description": {"Hostname": name}, "Status": {"State": state, "Addr": addr}}
    for name, state, addr in (("h1", "ready", "192.0.2.1"), ("h2", "ready", "192.0.2.2"), ("h3", "down", ""))
}


def at(seconds: float) -> datetime:
    return START + timedelta(seconds=seconds)


def task(
    service: str, state: str, number: int = 0, desired: str = "running", node: str = "h1", **status: Any
) -> Any:
    return {
        "ID": f"{service}{number}",
        "ServiceID": service,
        "Slot": 1,
        "NodeID": node,
        "DesiredState": "shutdown" if state == "failed" else desired,
        "Spec": {"ContainerSpec": {}, "RestartPolicy": {"Condition": "any"}},
        "Status": task_status(**{"State": state, "Timestamp": at(-60).isoformat(), **status}),
        "Pyswarm": {"Name": f"{service}.1", "Reason": "restart" if number else "scale"},
    }


def snapshot(*tasks: Any, **fields: Any) -> ProjectSnapshot:
    names = {each["ServiceID"] for each in tasks}
    spec = {"Mode": {"Replicated": {"Replicas": 1}}}
    return ProjectSnapshot(
        {name: {"ID": name, "Spec": spec, **fields} for name in names},
        {name: [each for each in tasks if each["ServiceID"] == name] for name in names},
        {each["ID"] for each in tasks},
        NODES,
        at(0),
    )


def phase(health: ProjectHealth, seconds: float, *tasks: Any, **fields: Any) -> Phase:
    health.observe(snapshot(*tasks, **fields)._replace(asked_at=at(seconds)), at(seconds))
    return health.statuses["web"].phase


def crashes(times: int) -> list[Any]:
    return [*(task("web", "failed", number) for number in range(times)), task("web", "ready", times, "ready")]


def test_a_new_task_must_run_for_a_while_whatever_its_hosts_clock_says() -> None:
    health, running = ProjectHealth(["web"], snapshot(), START), task("web", "running")
    assert [phase(health, seconds, running) for seconds in (1, 5, 6)] == [Phase.STARTING, Phase.STARTING, Phase.UP]


def test_a_task_that_ran_before_is_up_at_once_in_spite_of_earlier_failures() -> None:
    tasks = (task("web", "failed", Err="unhealthy"), task("web", "running", 1))
    update = {"UpdateStatus": {"State": "rollback_completed", "StartedAt": "earlier"}}
    assert phase(ProjectHealth(["web"], snapshot(*tasks, **update), START), 1, *tasks, **update) is Phase.UP


def test_a_rollback_is_a_failure_although_the_old_task_runs() -> None:
    running = task("web", "running")
    health = ProjectHealth(["web"], snapshot(running), START)
    update = {"State": "rollback_completed", "StartedAt": "now"}
    phases = [phase(health, seconds, running, UpdateStatus=update) for seconds in (1, 2)]
    assert phases == [Phase.RESTARTING, Phase.FAILED]


@pytest.mark.parametrize(("old_state", "count"), [("running", "0/1 replaced"), ("pending", "0/1 running")])
def test_an_update_shows_an_outage_only_if_no_old_task_serves(old_state: str, count: str) -> None:
    old, new = task("web", old_state), task("web", "starting", 1)
    health, during = ProjectHealth(["web"], snapshot(old), START), snapshot(old, new)
    during.up_to_date.remove(old["ID"])
    health.observe(during, at(1))
    assert health.statuses["web"].text == f"{count}, starting"


def test_a_release_is_not_blamed_for_the_end_of_the_task_that_it_replaces() -> None:
    health = ProjectHealth(["web"], snapshot(task("web", "running")), START)
    during = snapshot(task("web", "failed", Err="dockerexec: unhealthy container"), task("web", "starting", 1))
    during.up_to_date.remove("web0")
    health.observe(during, at(1))
    assert health.statuses["web"].phase is Phase.STARTING


def test_a_task_must_run_for_longer_after_a_crash() -> None:
    health, tasks = ProjectHealth(["web"], snapshot(), START), (task("web", "failed"), task("web", "running", 1))
    assert [phase(health, seconds, *tasks) for seconds in (1, 7, 16)] == [*[Phase.RESTARTING] * 2, Phase.UP]


def test_crashes_count_once_the_other_services_have_started() -> None:
    health = ProjectHealth(["web", "db"], snapshot(), START)
    for times, seconds in enumerate((1, 30, 60), 1):
        assert phase(health, seconds, *crashes(times), task("db", "starting")) is Phase.RESTARTING
    for times, seconds in enumerate((61, 67, 80), 4):
        assert phase(health, seconds, *crashes(times), task("db", "running")) is Phase.RESTARTING
    assert phase(health, 90, *crashes(7), task("db", "running")) is Phase.FAILED


def test_a_crash_loop_ends_the_wait_even_if_another_service_keeps_starting() -> None:
    health = ProjectHealth(["web", "db"], snapshot(), START)
    assert phase(health, 1, *crashes(1), task("db", "starting")) is Phase.RESTARTING
    assert phase(health, 125, *crashes(2), task("db", "starting")) is Phase.FAILED


def test_a_crash_counts_although_its_task_was_deleted_unseen() -> None:
    restarted = task("web", "ready", 1, "ready")
    restarted["Pyswarm"]["PastFailure"] = {"ID": "web0", "Status": {"State": "failed", "Err": "non-zero exit (3)"}}
    health = ProjectHealth(["web"], snapshot(), START)
    assert phase(health, 1, restarted) is Phase.RESTARTING
    assert health.statuses["web"].text.endswith("non-zero exit (3)")
    assert phase(ProjectHealth(["web"], snapshot(restarted), START), 1, restarted) is Phase.STARTING


def test_an_unhealthy_task_gets_no_second_attempt() -> None:
    sick = task("web", "failed", Err="dockerexec: unhealthy container")
    assert phase(ProjectHealth(["web"], snapshot(), START), 90, sick) is Phase.FAILED


@pytest.mark.parametrize(
    ("state", "note", "text"),
    [
        ("updating", "", "task web.1 on h1: unhealthy"),
        ("rollback_started", "; stays with a label", "its update was rolled back: task web.1 on h1: unhealthy"),
        ("rollback_started", "; stays with tok@1: task web0 failed: unhealthy", "its update was rolled back"),
        ("rollback_started", "; stays with tok@1: task web0 failed: unhea", "its update was rolled back"),
        (
            "rollback_paused",
            "; stays with tok@1: task web9 failed: unhealthy",
            "its rollback is paused: task web.1 on h1: unhealthy",
        ),
    ],
)
def test_the_outcome_of_an_update_is_awaited_once_after_its_task_has_failed(
    state: str, note: str, text: str
) -> None:
    health, sick = ProjectHealth(["web"], snapshot(), START), task("web", "failed", Err="unhealthy")
    sick["Status"]["Pyswarm"] = {"Causes": ["unhealthy"]}
    assert phase(health, 90, sick, UpdateStatus={"State": "updating"}) is Phase.RESTARTING
    update = {"State": state, "StartedAt": "now", "Message": f"a cause{note}"}
    assert phase(health, 91, sick, UpdateStatus=update_status(**update)) is Phase.FAILED
    assert health.statuses["web"].text == text + note


@pytest.mark.parametrize(("has_timeout", "last"), [(False, Phase.FAILED), (True, Phase.STARTING)])
def test_a_task_that_does_not_listen_gets_three_minutes_or_the_users_timeout(
    has_timeout: bool, last: Phase
) -> None:
    health = ProjectHealth(["web"], snapshot(), START, has_timeout=has_timeout)
    silent = task("web", "starting", Message="waiting for it to listen on port 80")
    assert [phase(health, seconds, silent) for seconds in (1, 180, 181)] == [Phase.STARTING, Phase.STARTING, last]


@pytest.mark.parametrize(("old_state", "is_down"), [("running", False), ("shutdown", True)])
def test_a_slow_start_shows_its_check_and_whether_anything_serves(old_state: str, is_down: bool) -> None:
    message = 'waiting, as the health check printed "busy"'
    old, new = task("web", old_state), task("web", "starting", 1, Message=message, ContainerStatus={"PID": 7})
    health, during = ProjectHealth(["web"], snapshot(old), START), snapshot(old, new)
    during.up_to_date.remove(old["ID"])
    health.observe(during, at(1))
    assert health.statuses["web"].text.endswith(message)
    assert health.statuses["web"].is_down is is_down


def test_a_pending_task_is_stuck_only_when_nothing_else_moves() -> None:
    health, pending = ProjectHealth(["web"], snapshot(), START), task("web", "pending", Err="no suitable node")
    assert phase(health, 60, pending, task("removed", "running", desired="remove")) is Phase.BLOCKED
    phase(health, 70, pending)
    assert (health.is_stuck(at(70)), health.is_stuck(at(76))) == (False, True)


@pytest.mark.parametrize(("replicas", "expected"), [(1, Phase.BLOCKED), (2, Phase.UP)])
def test_a_stranded_replica_is_excused_only_while_another_replica_runs(replicas: int, expected: Phase) -> None:
    stranded = task("web", "pending", 1, Err="no suitable node") | {"Slot": 2, "Pyswarm": {"IsStranded": True}}
    tasks = [stranded, task("web", "running")][:replicas]
    spec = {"Mode": {"Replicated": {"Replicas": replicas}}}
    assert phase(ProjectHealth(["web"], snapshot(*tasks), START), 1, *tasks, Spec=spec) is expected


def test_a_pending_task_is_not_stuck_for_the_time_without_a_leader() -> None:
    health, pending = ProjectHealth(["web"], snapshot(), START), task("web", "pending", Err="no suitable node")
    health.note_outage(20)
    phase(health, 21, pending)
    assert (health.is_stuck(at(21)), health.is_stuck(at(36))) == (False, True)


def test_a_task_on_a_node_that_is_down_or_a_paused_one_does_not_count() -> None:
    for running in (task("web", "running", node="h3"), task("web", "running", Message="paused")):
        assert phase(ProjectHealth(["web"], snapshot(running), START), 1, running) is Phase.BLOCKED


def port(published: int, target: int, **fields: str) -> dict[str, Any]:
    return {
        "Protocol": "tcp",
        "PublishedPort": published,
        "TargetPort": target,
        "PublishMode": "ingress",
        **fields,
    }


def test_addresses_say_where_each_port_answers() -> None:
    own = [port(9000, 443, PublishMode="host"), port(5432, 5432, PublishMode="host", HostIP="127.0.0.1")]
    seen = snapshot(
        task("web", "running", node="h2", PortStatus={"Ports": own}),
        Endpoint={"Ports": [port(8080, 80), port(53, 53, Protocol="udp"), *own]},
    )
    assert addresses_of(seen.services["web"], seen, "2001:db8::1") == [
        "http://[2001:db8::1]:8080",
        "[2001:db8::1]:53/udp",
        "https://192.0.2.2:9000",
        "127.0.0.1:5432 (only on h2)",
    ]


def test_the_swarm_is_named_as_the_client_reaches_it_unless_that_may_be_an_alias() -> None:
    assert swarm_address("shop.example.org", ["198.51.100.7"], snapshot()) == "shop.example.org"
    assert swarm_address("198.51.100.7", ["198.51.100.7"], snapshot()) == "198.51.100.7"
    assert swarm_address("h2", ["198.51.100.7"], snapshot()) == "192.0.2.2"
    assert swarm_address("", [], snapshot()) == "192.0.2.1"


def test_a_node_is_named_if_the_routing_mesh_does_not_answer_where_the_client_connects() -> None:
    for host, addrs in (("2001:db8::9", []), ("six.example.org", []), ("tunnel.example.org", ["127.0.0.1"])):
        assert swarm_address(host, addrs, snapshot()) == "192.0.2.1"


def test_a_service_without_a_running_task_has_no_address() -> None:
    seen = snapshot(task("web", "complete"), Endpoint={"Ports": [port(8080, 80)]})
    assert addresses_of(seen.services["web"], seen, "192.0.2.1") == []


def test_a_hosts_public_address_is_shown_instead_of_its_private_one() -> None:
    own = [port(9000, 443, PublishMode="host")]
    seen = snapshot(task("web", "running", node="h2", PortStatus={"Ports": own}), Endpoint={"Ports": own})
    for node in seen.nodes.values():
        node["Description"]["PublicAddrs"] = [f"203.0.113.{node['Description']['Hostname'][1:]}", "2001:db8::1"]
    assert swarm_address("", [], seen) == "203.0.113.1"
    assert addresses_of(seen.services["web"], seen, "") == ["https://203.0.113.2:9000"]


@pytest.mark.parametrize("advice", ["", "Wait longer."])
def test_only_the_caller_advises_on_a_task_that_does_not_listen(
    advice: str, capsys: pytest.CaptureFixture[str]
) -> None:
    silent = snapshot(task("web", "starting", Message="waiting for it to listen on port 80"))
    client = mock.Mock(get=mock.Mock(side_effect=CliError("no leader")))
    with mock.patch("pyswarm.cli.deploy.waiting.health.LISTEN_WAIT_S", 0), pytest.raises(CliError):
        wait_until_up(client, "shop", ["web"], silent, is_changed=False, listen_advice=advice)
    assert capsys.readouterr().err.splitlines()[-1].endswith(advice or "no leader")


def test_unchanged_services_and_ended_tasks_do_not_slow_the_wait_for_a_small_change() -> None:
    unchanged = task("db", "running", Timestamp="2020-01-01T00:00:00+00:00")
    seen = snapshot(task("web", "shutdown", desired="shutdown"), task("web", "starting", 1), unchanged)
    with (
        mock.patch(
            "pyswarm.cli.deploy.waiting.watch.pause_for_many_tasks", side_effect=KeyboardInterrupt
        ) as pause,
        pytest.raises(Detached),
    ):
        wait_until_up(mock.Mock(), "shop", ["web", "db"], seen, is_changed=False)
    pause.assert_called_once_with(1, mock.ANY)
