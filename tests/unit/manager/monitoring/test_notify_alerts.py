"""A problem that has vanished from the status is not always over."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.types import (
    EPOCH,
    Cluster,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    Volume,
    timestamp,
)
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.notify import (
    MAX_SILENCE_S,
    Alert,
    Notification,
    Notifications,
    NotifyTarget,
    PendingAlert,
    Queued,
)
from pyswarm.common.types.status import Problem, ProblemKey, Severity, SwarmStatus
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.control.replies import encoded
from pyswarm.manager.monitoring.notify import alerts


def with_id(problem: Problem, problem_id: str, **fields: object) -> Problem:
    return replace(problem, id=problem_id, **ProblemKey.decode(problem_id)._asdict(), **fields)


FAILING = Problem(
    subject_id="s",
    severity=Severity.ERROR,
    kind="service",
    name="web",
    title="web fails",
    cause="Its command ended with exit code 3.",
    detail="quoted",
    log=("quoted",),
    remedy="",
)
DOWN = with_id(FAILING, "node/n", name="h1", title="h1 is down", cause="quoted")
DISK = with_id(DOWN, "node/n/disk", severity=Severity.WARNING, title="disk")


class Leader:
    def __init__(self) -> None:
        self.stored, self.timers = Notifications(targets=(NotifyTarget(name="ops"),)), alerts.Timers(0)
        self.now_s, self.view = 0, LiveView()

    def is_replaced(self) -> None:
        self.timers = alerts.initial_timers(self.stored, timestamp(self.now_s), self.now_s)

    def sees(self, seconds: int, *problems: Problem, omitted: int = 0, state: str = "ready") -> list[str]:
        node = Node(id="n", description=NodeDescription(hostname="h1"), status=NodeStatus(state=NodeState(state)))
        self.view.tables["node"].put(node)
        self.stored = replace(self.stored, queue=())
        for _ in range(seconds // 5):
            self.now_s += 5
            status = SwarmStatus(False, False, timestamp(self.now_s), None, problems, omitted)
            self.timers = alerts.observe(self.timers, self.stored, status, self.view, self.now_s)
            self.stored = alerts.decide(self.timers, self.stored, status, self.view, self.now_s)
            assert alerts.decide(self.timers, self.stored, status, self.view, self.now_s) == self.stored
        assert b"quoted" not in msgspec.json.encode(self.stored)
        return [f"{each.event}: {each.title}" for each in self.stored.queued_for("ops")]


def test_the_cause_of_a_services_problem_is_sent() -> None:
    leader = Leader()
    leader.sees(300, FAILING)
    assert [sent.text for sent in leader.stored.queued_for("ops")] == [FAILING.cause]


@pytest.mark.parametrize("problem", [FAILING, DISK])
def test_a_problem_that_a_lost_host_hides_is_not_resolved(problem: Problem) -> None:
    leader = Leader()
    assert leader.sees(300, problem) == [f"problem: {problem.title}"]
    assert leader.sees(300, replace(DOWN, affected=("web",)), state="down") == ["problem: h1 is down"]
    assert leader.sees(300, problem) == ["resolved: h1 is down"]


@pytest.mark.parametrize("name", ["h1/data-unsent", "h1:/srv/data"])
def test_the_end_of_unsent_data_is_reported_as_its_loss(name: str) -> None:
    unsent = with_id(DISK, "volume/v/unsent", name=name, title="unsent")
    leader = Leader()
    leader.sees(300, unsent)
    assert leader.sees(300, state="down") == []
    assert leader.sees(300, with_id(unsent, "volume/w/unsent", title="all unsent")) == ["problem: all unsent"]
    leader.view.tables["volume"].put(Volume(id="w", set_aside=SetAside(is_returned=True)))
    leader.sees(300)
    texts = {each.title: each.text for each in leader.stored.queued_for("ops")}
    assert "The unsent data is gone" in texts.pop("unsent")
    assert texts == {"all unsent": ""}


def test_nothing_is_resolved_by_a_truncated_status_or_a_new_leader() -> None:
    leader = Leader()
    leader.sees(300, FAILING)
    assert leader.sees(300, omitted=1) == []
    leader.is_replaced()
    assert leader.sees(100) == []
    assert leader.sees(30) == ["resolved: web fails"]


def test_a_service_whose_new_task_is_still_starting_is_not_resolved() -> None:
    leader = Leader()
    leader.sees(300, FAILING)
    leader.view.tables["service"].put(Service(id="s", spec=ServiceSpec(name="web")))
    task = Task(id="t", service_id="s", desired_state=TaskState.RUNNING, created_at=timestamp(leader.now_s))
    leader.view.tables["task"].put(replace(task, status=TaskStatus(state=TaskState.PREPARING)))
    assert leader.sees(240) == []

    leader.view.tables["task"].put(replace(task, status=TaskStatus(state=TaskState.RUNNING)))
    assert leader.sees(70) == ["resolved: web fails"]


def test_a_domain_whose_service_has_begun_to_fail_is_not_resolved() -> None:
    leader = Leader()
    leader.view.tables["service"].put(Service(id="s", spec=ServiceSpec(name="web")))
    leader.sees(300, with_id(FAILING, "domain/s/requests", name="shop.test", title="errors"))

    assert leader.sees(300, FAILING) == ["problem: web fails"]
    assert leader.sees(300) == ["resolved: errors", "resolved: web fails"]


def test_more_alerts_than_are_remembered_repeat_no_announcement() -> None:
    leader = Leader()
    many = [with_id(FAILING, f"service/{number}", title=str(number)) for number in range(alerts.MAX_ALERTS)]
    assert len(leader.sees(65, *many)) == len(many)

    assert leader.sees(200, DOWN, *many[:-1], omitted=1) == ["problem: h1 is down"]


def test_the_minute_of_a_lost_manager_begins_when_it_is_unreachable() -> None:
    leader = Leader()
    assert leader.sees(30, with_id(DISK, "node/n/role")) == []
    assert leader.sees(35, DOWN, state="down") == ["problem: h1 is down"]


def test_a_warning_is_sent_again_as_an_error_but_not_the_other_way() -> None:
    leader = Leader()
    assert leader.sees(100, replace(FAILING, severity=Severity.WARNING, title="slow")) == ["problem: slow"]
    assert leader.sees(100, FAILING) == ["problem: web fails"]
    assert leader.sees(100, replace(FAILING, severity=Severity.WARNING)) + leader.sees(100, FAILING) == []


@pytest.mark.parametrize("was_warning", [False, True])
def test_a_problem_keeps_its_age_across_elections(was_warning: bool) -> None:
    leader = Leader()
    if was_warning:
        leader.sees(100, replace(FAILING, severity=Severity.WARNING))
    for _ in range(12):
        assert leader.sees(5, FAILING) == []
        leader.is_replaced()
    assert leader.sees(5, FAILING) == ["problem: web fails"]
    assert leader.stored.pending == ()


def test_a_problem_that_only_its_node_knows_keeps_its_age_until_the_new_leader_has_asked() -> None:
    leader = Leader()
    leader.sees(50, DISK)
    leader.is_replaced()
    assert leader.sees(15) + leader.sees(5, DISK) == ["problem: disk"]

    leader = Leader()
    leader.sees(50, DISK)
    leader.is_replaced()
    assert leader.sees(35) + leader.sees(55, DISK) == []


def test_the_managers_that_each_election_finds_unreachable_for_a_moment_are_not_announced() -> None:
    leader = Leader()
    for _ in range(30):
        assert leader.sees(5, with_id(DISK, "node/n/role")) == []
        leader.is_replaced()
        assert leader.sees(5) == []
        leader.is_replaced()


def test_the_time_for_which_the_leaders_host_was_off_does_not_age_a_problem() -> None:
    leader = Leader()
    leader.sees(5, FAILING)
    timers = alerts.initial_timers(leader.stored, timestamp(300), now_s=20)

    queued = []
    for uptime_s in (20, 60):
        status = SwarmStatus(False, False, timestamp(280 + uptime_s), None, (FAILING,), 0)
        timers = alerts.observe(timers, leader.stored, status, leader.view, uptime_s)
        queued.append(len(alerts.decide(timers, leader.stored, status, leader.view, uptime_s).queue))
    assert queued == [0, 1]


def test_a_problem_that_waits_changes_the_store_once() -> None:
    leader = Leader()
    leader.sees(5, FAILING)
    first = leader.stored
    leader.sees(50, FAILING)
    assert leader.stored == first


TOLD = Notification(event="problem", id="node/n", severity=Severity.ERROR, time=EPOCH, title="t", commands=("c",))
CLUSTER = Cluster(
    id="c",
    notifications=Notifications(
        targets=(NotifyTarget(name="ops", url="ntfy://s3cret", failing_since=EPOCH, error="e"),),
        alerts=(Alert(id="node/n", title="t", service="s", node_ids=("n",), is_flapping=True, resolved_at=EPOCH),),
        queue=(Queued(TOLD, ("ops",)),),
        silent_until=timestamp(1),
    ),
)


def test_the_encoding_has_not_changed() -> None:
    golden = Path(__file__).parents[3] / "golden" / "state" / "notifications_v5.hex"
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden.read_text()))) == CLUSTER


def test_the_encoding_of_pending_alerts_has_not_changed() -> None:
    cluster = Cluster(id="c", notifications=Notifications(pending=(PendingAlert("node/n", timestamp(1)),)))
    golden = Path(__file__).parents[3] / "golden" / "state" / "pending_alerts_v7.hex"
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden.read_text()))) == cluster


def test_the_encoding_of_a_urls_flaw_has_not_changed() -> None:
    cluster = Cluster(id="c", notifications=Notifications(targets=(NotifyTarget(name="ops", flaw="no chat"),)))
    golden = Path(__file__).parents[3] / "golden" / "state" / "url_flaw_v7.hex"
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden.read_text()))) == cluster


def test_no_url_is_in_a_reply_or_a_log() -> None:
    assert b"s3cret" not in encoded(CLUSTER)
    assert "s3cret" not in repr(CLUSTER.notifications)


def test_a_silence_from_a_clock_that_was_ahead_does_not_last() -> None:
    stored = Notifications(silent_until=timestamp(30 * MAX_SILENCE_S))
    assert [stored.is_silent(timestamp(days * MAX_SILENCE_S)) for days in (0, 29, 30)] == [False, True, False]


@pytest.mark.parametrize(
    ("problem", "failed_id"),
    [
        (DISK, "swarm/check/nodes"),
        (FAILING, "service/s/unexamined"),
        (with_id(DOWN, "swarm/inactive"), "service/s/unexamined"),
    ],
)
def test_a_problem_whose_check_fails_is_not_resolved(problem: Problem, failed_id: str) -> None:
    failed = with_id(FAILING, failed_id, title="unknown")
    other = with_id(DISK, "domain/example.org", title="other")
    leader = Leader()
    leader.sees(300, problem, other)
    assert sorted(leader.sees(300, failed)) == ["problem: unknown", "resolved: other"]
    assert sorted(leader.sees(300)) == sorted([f"resolved: {problem.title}", "resolved: unknown"])
