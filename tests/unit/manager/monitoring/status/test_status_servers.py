"""A server that its visitors cannot use is a problem, whatever its excuse, and even if its tasks run."""

from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace
from support.causes import stopped_for
from support.status_world import (
    NOW,
    ago,
    checked_status,
    running,
    service,
    starting,
    status_of,
    task,
    titles,
    view_of,
)

from pyswarm.common.causes import DecisionCause, PortFault
from pyswarm.common.docker.labels import EXPOSE_LABEL
from pyswarm.common.types import (
    Domain,
    Endpoint,
    PortConfig,
    RestartPolicy,
    Service,
    Task,
    TaskEvent,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.domain_status import DomainProblem, DomainState
from pyswarm.common.types.paths import PathKind
from pyswarm.common.types.service import SECOND_NS, ReplicatedMode, ServiceMode, ServiceStop
from pyswarm.common.types.status import Level, Severity
from pyswarm.common.types.task import MADE_BY_RESTART
from pyswarm.manager.monitoring.status.report import StatusFacts
from pyswarm.manager.monitoring.status.running_faults import memory_kill_note
from pyswarm.manager.monitoring.status.services import examine, failure_problem
from pyswarm.manager.monitoring.status.tunnels import FailedPath
from pyswarm.manager.resources.domains.availability import Availability, Fault, ObservedFault
from pyswarm.manager.tasks.dispatcher.statuses import next_status
from pyswarm.manager.tasks.orchestrator import actions

HOUR_NS = 3600 * SECOND_NS


def server(replicas: int = 1, policy: RestartPolicy | None = None) -> Service:
    web = service("web", updated_at=ago(3600), endpoint=Endpoint(ports=(PortConfig(target_port=80),)))
    template = replace(web.spec.task_template, restart_policy=policy or RestartPolicy(delay_ns=HOUR_NS))
    mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    return replace(web, spec=replace(web.spec, task_template=template, mode=mode))


WEB = server()


def former(state: TaskState, ended_s: float, **fields: Any) -> Task:
    status = TaskStatus(state=state, running_since=ago(3600), ended_at=ago(ended_s) if state.ended else None)
    history = (TaskEvent(at=ago(ended_s), event="stopped"),)
    made = task(WEB, status, desired_state=TaskState.SHUTDOWN, history=history, **fields)
    return replace(made, updated_at=ago(ended_s))


def held(age_s: float, **fields: Any) -> Task:
    return task(WEB, TaskStatus(state=TaskState.READY), age_s=age_s, desired_state=TaskState.READY, **fields)


def tasks_while_waiting(wait: str, down_s: float) -> list[Task]:
    if wait == "its old task to stop":
        return [former(TaskState.RUNNING, down_s, stop_grace_ns=HOUR_NS), held(down_s)]
    if wait == "its restart delay":
        ended = former(TaskState.COMPLETE, down_s, **stopped_for(actions.ENDED))
        return [ended, held(down_s, reason=MADE_BY_RESTART, restarts=1)]
    return [former(TaskState.SHUTDOWN, down_s), starting(WEB, age_s=down_s)]


@pytest.mark.parametrize("wait", ["its old task to stop", "its restart delay", "its new task to become ready"])
def test_a_server_that_is_down_with_an_excuse_is_a_warning_after_30_s(wait: str) -> None:
    assert not status_of(WEB, *tasks_while_waiting(wait, 29)).problems
    tasks = tasks_while_waiting(wait, 31)
    status = status_of(WEB, *tasks)
    (problem,) = status.problems
    assert problem.title == f"Service web is down, and waits for {wait}"
    assert (problem.severity, problem.since) == (Severity.WARNING, ago(31))
    assert status.standings.services["web"].level is Level.WARNING
    assert failure_problem(view_of(WEB, *tasks), WEB, {1}, NOW) == problem
    assert not status_of(replace(WEB, endpoint=Endpoint()), *tasks).problems, "it is no server"


def test_a_server_that_nobody_expects_to_answer_is_quiet() -> None:
    ended = former(TaskState.SHUTDOWN, 100)
    assert not status_of(WEB, starting(WEB, age_s=100)).problems, "a first start"
    assert not status_of(WEB, ended, starting(WEB, age_s=20)).problems, "it was stopped in between"
    assert not status_of(replace(WEB, stopped=ServiceStop()), ended).problems
    assert not status_of(server(replicas=0), ended).problems


def test_a_migration_that_has_inherited_an_exposed_port_may_wait_for_its_next_run() -> None:
    once = server(policy=RestartPolicy(condition="none"))
    migration = replace(once, endpoint=Endpoint(), spec=replace(once.spec, labels={EXPOSE_LABEL: "80"}))
    tasks = tasks_while_waiting("its new task to become ready", 31)
    assert not status_of(migration, *tasks).problems
    assert status_of(once, *tasks).problems, "a published port makes it a server"


def test_an_excuse_only_puts_off_the_error() -> None:
    assert not status_of(WEB, *tasks_while_waiting("its new task to become ready", 400)).healthy
    gave_up = former(TaskState.COMPLETE, 100, stop_cause=DecisionCause.NOT_RESTARTED)
    assert not status_of(server(policy=RestartPolicy(condition="none")), gave_up).healthy


def replica(slot: int, **found: Any) -> Task:
    made = running(WEB, age_s=3600 + slot)
    return replace(made, slot=slot, status=replace(made.status, **found))


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (PortFault.CLOSED, "has closed its ports"),
        (PortFault.STALLED, "accepts no connections"),
        (None, "cannot be reached"),
    ],
)
@pytest.mark.parametrize(("faulty", "severity"), [(1, Severity.WARNING), (2, Severity.ERROR)])
def test_unresponsive_tasks_are_an_error_if_no_other_task_is_left(
    fault: PortFault | None, words: str, faulty: int, severity: Severity
) -> None:
    web = server(replicas=2)
    tasks = [replica(slot, port_fault=fault if slot <= faulty else None) for slot in (1, 2)]
    view, silent = view_of(web, *tasks), {} if fault else {task.id: ["h2"] for task in tasks[:faulty]}
    status = checked_status(view, StatusFacts(NOW, [examine(view, web, NOW, silent)]))
    (problem,) = status.problems
    assert (problem.title, problem.severity) == (f"Service web has a task that {words}", severity)
    assert problem.cause.endswith(f"Tasks that do not answer: {faulty} of 2.")
    assert failure_problem(view, web, {1}, NOW, silent) == replace(problem, since=None)


@pytest.mark.parametrize(("fault", "is_confirmed"), [(PortFault.CLOSED, False), (PortFault.STALLED, True)])
@pytest.mark.parametrize("was_listed", [False, True])
def test_the_outage_of_a_domain_is_not_listed_again_for_its_tasks(
    fault: PortFault, is_confirmed: bool, was_listed: bool
) -> None:
    domain = Domain(name="shop.test")
    web = replace(WEB, endpoint=Endpoint(domains=(domain,)))
    why = DomainProblem(DomainState.UNAVAILABLE, "clients get 503", hint="read the log")
    found = Availability({domain: ObservedFault(Fault.NOT_LISTENING, why, ago(50), ago(5), is_confirmed)})
    view = view_of(web, replace(replica(1, port_fault=fault), domain_port=80))
    first_seen = {(f"service/{web.id}", Severity.ERROR): ago(30)} if was_listed else {}
    facts = StatusFacts(NOW, [examine(view, web, NOW)], availability={web.id: found}, first_seen=first_seen)
    kinds = [problem.kind for problem in checked_status(view, facts).problems if problem.subject_id == web.id]
    assert kinds == (["service", "domain"] if was_listed else ["domain"])


def test_the_fault_of_a_task_that_was_replaced_is_over() -> None:
    old = replace(replica(1, port_fault=PortFault.CLOSED), desired_state=TaskState.SHUTDOWN)
    assert not status_of(WEB, old, running(WEB, age_s=5)).problems


@pytest.mark.parametrize(
    ("ages_s", "is_problem"), [((10,), False), ((20, 10), True), ((4000, 10), False), ((4100, 4000), False)]
)
def test_repeated_kills_within_an_hour_are_a_warning(ages_s: tuple[int, ...], is_problem: bool) -> None:
    living = replica(1)
    for count, age_s in enumerate(ages_s, 1):
        stored = next_status(living, replace(living.status, memory_kills=count), NOW - timedelta(seconds=age_s))
        assert stored is not None
        living = replace(living, status=stored)
    assert next_status(living, replace(living.status, memory_kills=0), NOW) is None, "an agent has lost its count"
    status = status_of(WEB, living)
    assert status.healthy
    assert [*titles(status)] == ["Service web keeps losing processes for lack of memory"] * is_problem
    victims = "a process" if len(ages_s) == 1 else "2 processes"
    assert memory_kill_note([living]) == f"the kernel has killed {victims} of web.1 for lack of memory"


def test_a_tunnel_that_drops_large_packets_is_not_blamed_on_a_closed_port() -> None:
    narrow = FailedPath("h1", "h2", PathKind(("vxlan",), "lost", ("vxlan",), lost_bytes=1450))
    (problem,) = status_of(failed_paths=[narrow]).problems
    assert (problem.title, problem.severity) == (
        "The tunnel between h1 and h2 drops large packets",
        Severity.ERROR,
    )
    assert "1450 bytes" in problem.cause
    assert "udp" not in problem.remedy
