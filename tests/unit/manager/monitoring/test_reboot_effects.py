"""The silence of a reboot holds back the problems that the reboot causes, and no others."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.causes import stopped_for
from support.encodings import is_encoded_as

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import (
    Cluster,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    timestamp,
)
from pyswarm.common.types.notify import Alert, Notifications, NotifyTarget, RebootSilence
from pyswarm.common.types.service import ReplicatedMode, ServiceMode
from pyswarm.common.types.status import Problem, ProblemKey, Severity, SwarmStatus
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.monitoring.notify import alerts
from pyswarm.manager.monitoring.notify.reboot_effects import reboots_explain_lost_quorum
from pyswarm.manager.tasks.orchestrator.actions import Reason, not_restarted

STORED = Notifications(targets=(NotifyTarget(name="ops"),), reboot_silences=(RebootSilence("n1", timestamp(600)),))


def task(service_id: str, slot: int, node_id: str, state: TaskState, created_s: int = 0) -> Task:
    return Task(
        id=f"{service_id}.{slot}.{created_s}",
        created_at=timestamp(created_s),
        service_id=service_id,
        slot=slot,
        node_id=node_id,
        status=TaskStatus(state=state),
        desired_state=TaskState.SHUTDOWN if state.ended else TaskState.RUNNING,
    )


@pytest.fixture
def view() -> LiveView:
    """h1 is being rebooted. The shop's database waits for h1, and the blog's task has moved to h2."""
    view = LiveView()
    for number in (1, 2, 3):
        node = Node(
            id=f"n{number}",
            spec=NodeSpec(role=NodeRole.MANAGER),
            description=NodeDescription(hostname=f"h{number}"),
            manager_status=ManagerStatus(addr=f"192.0.2.{number}:2377"),
        )
        view.tables["node"].put(node)
    for name in ("shop_db", "shop_web", "blog_web"):
        stack = name.partition("_")[0]
        spec = ServiceSpec(name=name, labels={STACK_LABEL: stack})
        view.tables["service"].put(Service(id=name, spec=spec))
    for stored_task in (
        task("shop_db", 1, "n1", TaskState.SHUTDOWN),
        task("shop_db", 1, "", TaskState.PENDING, 1),
        task("shop_web", 1, "n2", TaskState.FAILED),
        task("blog_web", 1, "n1", TaskState.SHUTDOWN),
        task("blog_web", 1, "n2", TaskState.FAILED, 1),
    ):
        view.tables["task"].put(stored_task)
    return view


def problem(problem_id: str, name: str) -> Problem:
    return Problem(
        **ProblemKey.decode(problem_id)._asdict(),
        severity=Severity.ERROR,
        name=name,
        title="",
        cause="",
        remedy="",
    )


def observed(timers: alerts.Timers, found: Problem, view: LiveView, now_s: int) -> alerts.Timers:
    return alerts.observe(
        timers, STORED, SwarmStatus(False, False, timestamp(now_s), None, (found,), 0), view, now_s
    )


@pytest.mark.parametrize(
    ("problem_id", "name", "is_held_back"),
    [
        ("node/n1", "h1", True),
        ("node/n1/reboot", "h1", True),
        ("node/n1/disk", "h1", False),
        ("node/n2", "h2", False),
        ("network/n1", "h1", True),
        ("network/n2/firewall", "h2", False),
        ("volume/v", "h1/shop_data", True),
        ("volume/w", "h2/blog_data", False),
        ("backup/u/copy", "h2/blog_data", True),
        ("service/shop_db", "shop_db", True),
        ("service/shop_web", "shop_web", True),
        ("service/blog_web", "blog_web", False),
        ("domain/shop_web/requests", "shop.example.org", True),
        ("domain/shop.example.org", "shop.example.org", False),
        ("domain/shop.example.org/zone", "shop.example.org", False),
        ("domain/blog_web/requests", "blog.example.org", False),
        ("swarm/notify/mail", "", False),
    ],
)
def test_which_problems_wait_for_the_reboot(
    view: LiveView, problem_id: str, name: str, is_held_back: bool
) -> None:
    timers = observed(alerts.Timers(0), problem(problem_id, name), view, 10)
    assert timers.present == ({} if is_held_back else {problem_id: 10})


@pytest.mark.parametrize(("replicas", "stop_reason"), [(0, ""), (1, not_restarted("it has completed"))])
def test_a_service_that_did_not_run_anyway_does_not_silence_its_stack(
    view: LiveView, replicas: int, stop_reason: Reason
) -> None:
    mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    spec = ServiceSpec(name="blog_setup", labels={STACK_LABEL: "blog"}, mode=mode)
    view.tables["service"].put(Service(id="blog_setup", spec=spec))
    view.tables["task"].put(replace(task("blog_setup", 1, "n1", TaskState.COMPLETE), **stopped_for(stop_reason)))

    crash = problem("service/blog_web", "blog_web")
    assert observed(alerts.Timers(0), crash, view, 10).present == {crash.id: 10}


def test_a_problem_that_outlasts_its_cause_waits_until_the_silence_ends(view: LiveView) -> None:
    errors = problem("domain/shop_web/requests", "shop.example.org")
    timers = observed(alerts.Timers(0), errors, view, 10)
    view.tables["task"].put(task("shop_db", 1, "n1", TaskState.RUNNING, 1))

    timers = observed(timers, errors, view, 590)
    assert not timers.present
    assert observed(timers, errors, view, 600).present == {errors.id: 600}


@pytest.mark.parametrize(
    ("missing_ids", "announced_ids", "now_s", "is_explained"),
    [
        ({"n1"}, [], 10, True),
        ({"n1"}, [], 600, False),
        ({"n1", "n2"}, [], 10, False),
        ({"n1", "n2"}, ["node/n2"], 10, True),
        ({"n2", "n3"}, ["node/n2", "node/n3"], 10, False),
    ],
)
def test_a_lost_quorum_is_held_back_only_if_no_other_loss_is_news(
    view: LiveView, missing_ids: set[str], announced_ids: list[str], now_s: int, is_explained: bool
) -> None:
    stored = replace(STORED, alerts=tuple(Alert(id=alert_id) for alert_id in announced_ids))
    view.tables["cluster"].put(Cluster(id="c", notifications=stored))

    def is_reachable(node_id: str) -> bool:
        return node_id not in missing_ids

    assert reboots_explain_lost_quorum(view, is_reachable, timestamp(now_s)) is is_explained


def test_two_reboots_have_two_silences_and_ended_ones_are_forgotten() -> None:
    second = RebootSilence("n2", timestamp(900))
    assert STORED.with_reboot_silence(second, timestamp(10)).silenced_reboots(timestamp(10)) == {"n1", "n2"}
    assert STORED.with_reboot_silence(second, timestamp(700)).reboot_silences == (second,)


def test_the_encoding_of_the_silence_of_a_reboot_has_not_changed() -> None:
    cluster = Cluster(id="c", notifications=STORED)
    golden = Path(__file__).parents[3] / "golden" / "state" / "reboot_silences_v6.hex"
    assert is_encoded_as(entry.encode_object(cluster), golden.read_text().strip())
