"""The status and ``service why`` name what fails in pyswarm's own processes."""

from typing import Any

from support.status_world import node, running, service, status_in, view_of, volume

from pyswarm.common.types import User
from pyswarm.common.types.failures import Failure, FailureKind
from pyswarm.common.types.status import Severity, SwarmStatus
from pyswarm.manager.access.users.visibility import view_for
from pyswarm.manager.consensus.state import Stored
from pyswarm.manager.monitoring.status.own_failures import failure_notes, failures_in

WEB, BLOG = service("web"), service("blog", stack="blog")
ERROR = "KeyError in pyswarm.overlay.mesh.plan, line 7"


def part(name: str = "overlay.mesh", **fields: Any) -> Failure:
    return Failure(**{"process": "daemon", "part": name, "error": ERROR, "detail": "'hunter2'", **fields})


def status_with(*objects: Stored, own: tuple[Failure, ...] = (), user: User | None = None) -> SwarmStatus:
    view = view_of(WEB, running(WEB), BLOG, running(BLOG), *objects)
    return status_in(view_for(user, view), failures=failures_in(view, "h1", own), is_limited=user is not None)


def test_a_part_is_an_error_once_its_failure_lasts() -> None:
    assert status_with(node("h2", failures=(part(is_lasting=False),))).problems == ()
    status = status_with(node("h2", failures=(part(),)))
    (problem,) = status.problems
    assert (status.healthy, problem.id) == (False, "node/h2/failure/daemon/overlay.mesh")
    assert problem.title == f"The part overlay.mesh of the daemon on h2 keeps failing: {ERROR}"
    assert (problem.detail, problem.commands) == ("'hunter2'", ("pyswarm support",))


def test_a_part_that_fails_for_several_objects_is_one_problem_that_affects_their_services() -> None:
    db = service("db")
    failures = (part(object_kind="service", object_id="web"), part(object_kind="volume", object_id="data"))
    status = status_with(node("h2", failures=failures), db, running(db, on="h2"), volume("h2"))
    (problem,) = status.problems
    assert "keeps failing for service web, volume data: KeyError" in problem.title
    assert (problem.affected, status.summary.services.healthy) == (("db", "web"), 1)


def test_crashes_are_a_warning_and_a_stopped_manager_is_an_error() -> None:
    crashes = Failure(FailureKind.CRASHES, "daemon", error="it was killed", crashes=4)
    stopped = Failure(FailureKind.STOPPED, "manager", error="the log is damaged")
    problems = status_with(node("h2", failures=(crashes, stopped))).problems
    assert [(problem.severity, problem.title) for problem in problems] == [
        (Severity.ERROR, "The manager on h2 has stopped: the log is damaged"),
        (Severity.WARNING, "The daemon on h2 keeps crashing: it was killed"),
    ]
    assert "4 times in 10 minutes" in problems[1].cause


def test_the_last_report_of_a_node_that_is_down_stays_as_warnings() -> None:
    failures = (part(object_kind="service", object_id="web"), Failure(FailureKind.CRASHES, "daemon", crashes=3))
    status = status_with(node("h2", is_down=True, failures=failures, proxy_error="port 443 is in use"))
    down, *kept = status.problems
    assert down.id == "node/h2"
    assert sorted(problem.id.split("/")[2] for problem in kept) == ["crashes", "failure", "proxy"]
    assert {(problem.severity, problem.commands, problem.affected) for problem in kept} == {
        (Severity.WARNING, (), ())
    }
    assert status.summary.services.healthy == 2


def test_the_leader_knows_its_own_failures_better_than_its_node_reports_them() -> None:
    reported = node("h1", failures=(part("leader.usage", process="manager"), part("agent.trash")))
    status = status_with(reported, own=(part("leader.dispatcher", process="manager"),))
    assert {problem.id.rpartition("/")[2] for problem in status.problems} == {"leader.dispatcher", "agent.trash"}


def test_a_limited_user_learns_nothing_about_other_stacks() -> None:
    failures = (
        part("agent.trash", error="cannot delete web_data"),
        part(object_kind="service", object_id="web"),
        part(object_kind="service", object_id="blog"),
        Failure(FailureKind.CRASHES, "daemon", error="cannot read web_data"),
    )
    status = status_with(node("h2", failures=failures), user=User(name="ann", stacks=("blog",)))
    assert len(status.problems) == 3
    assert "for service blog: KeyError" in repr(status.problems)
    assert "web" not in repr(status.problems)
    assert "hunter2" not in repr(status.problems)


def test_service_why_names_a_failure_at_once_and_only_for_its_service() -> None:
    failure = part(object_kind="task", object_id=running(WEB).id, is_lasting=False)
    view = view_of(WEB, running(WEB), BLOG, *(node(name, failures=(failure,)) for name in ("h2", "h3")))
    failures = failures_in(view, "h1", ())
    assert failure_notes(view, WEB, failures, is_limited=False) == [
        f"pyswarm's part overlay.mesh fails for it on h2, h3 ({ERROR}: 'hunter2')"
    ]
    assert "hunter2" not in failure_notes(view, WEB, failures, is_limited=True)[0]
    assert failure_notes(view, BLOG, failures, is_limited=False) == []
