"""The progress of a service in each mode, and when it is complete."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.causes import stop_fields, task_status, update_status

from pyswarm.cli.commands.service.commands import scale
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon, ReportedError
from pyswarm.cli.tasks.progress import convergence
from pyswarm.cli.tasks.progress.tasks import ServiceSnapshot, view_of


def task(slot: int, state: str, desired: str = "running", node: str = "n1", **more: Any) -> dict[str, Any]:
    status = task_status(State=state, **({"Err": more.pop("err")} if "err" in more else {}))
    return {
        "ID": f"{slot}{state}", "Slot": slot, "NodeID": node, "DesiredState": desired, "Status": status, **more,
    }  # fmt: skip


def job_task(slot: int, state: str, node: str = "n1", run: int = 2, **more: Any) -> dict[str, Any]:
    return task(slot, state, "complete", node, JobIteration={"Index": run}, **more)


def service(mode: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {"Spec": {"Mode": mode}, **more}


def replicated(number: int) -> dict[str, Any]:
    return service({"Replicated": {"Replicas": number}})


def job(mode: dict[str, Any]) -> dict[str, Any]:
    return service(mode, JobStatus={"JobIteration": {"Index": 2}})


def nodes(**states: str) -> list[Any]:
    """Nodes by id; their host names are the ids in capitals."""
    return [
        {"ID": id, "Spec": {}, "Description": {"Hostname": id.upper()}, "Status": {"State": state}}
        for id, state in states.items()
    ]


READY = nodes(n1="ready", n2="ready", n3="down")


def shown(
    capsys: pytest.CaptureFixture[str], of: Any, *looks: list[Any], rolling_back: bool = False
) -> tuple[bool, list[str]]:
    """Whether everything was done at the end, and the lines of all steps."""
    view, display, done = view_of(of), Display(quiet=False), False
    for tasks in looks:
        done = view.show(ServiceSnapshot(of, tasks, READY, rolling_back), display)
    return done, capsys.readouterr().out.splitlines()


def test_progress_counts_the_wanted_task_of_a_slot(capsys: pytest.CaptureFixture[str]) -> None:
    old, new = task(1, "running", "shutdown"), task(1, "starting")
    for pair in ([old, new], [new, old]):
        assert shown(capsys, replicated(1), pair) == (
            False,
            ["overall progress: 0 out of 1 tasks", "1/1: starting"],
        )


def test_tasks_of_lost_nodes_do_not_count(capsys: pytest.CaptureFixture[str]) -> None:
    tasks = [task(1, "running", node="n3"), task(2, "running"), task(3, "pending", node="")]
    done, lines = shown(capsys, replicated(3), tasks)
    assert (done, lines) == (False, ["overall progress: 1 out of 3 tasks", "1/3: running", "2/3: pending"])


def test_progress_of_a_waiting_task_shows_the_error_of_the_previous_one(
    capsys: pytest.CaptureFixture[str],
) -> None:
    rejected = task(1, "rejected", "shutdown", err="No such image: nowhere:1", CreatedAt="2024-01-01T00:00:02Z")
    older = task(1, "failed", "shutdown", err="task: non-zero exit (1)", CreatedAt="2024-01-01T00:00:01Z")
    looks = [rejected, older, task(1, "pending", "ready")], [rejected, older, task(1, "running")]
    assert shown(capsys, replicated(1), *looks) == (
        True,
        [
            "overall progress: 0 out of 1 tasks",
            "1/1: No such image: nowhere:1",
            "overall progress: 1 out of 1 tasks",
            "1/1: running",
        ],
    )


def test_progress_shows_what_a_held_task_waits_for(capsys: pytest.CaptureFixture[str]) -> None:
    held = task(1, "ready", "ready", Pyswarm={"WaitingFor": "waiting for db to be healthy (0 of 1 tasks)"})
    assert shown(capsys, replicated(1), [held])[1][-1] == "1/1: waiting for db to be healthy (0 of 1 tasks)"


def test_progress_of_a_large_service_shows_the_most_common_error(capsys: pytest.CaptureFixture[str]) -> None:
    errors = ["no suitable node", *["no address left"] * 29]
    tasks = [task(slot, "pending", node="", err=error) for slot, error in enumerate(errors, 1)]
    assert shown(capsys, replicated(30), tasks) == (
        False,
        ["overall progress: 0 out of 30 tasks", "waiting: 29 tasks: no address left"],
    )


def test_progress_says_that_an_update_is_rolled_back(capsys: pytest.CaptureFixture[str]) -> None:
    done, lines = shown(capsys, replicated(1), [task(1, "running")], rolling_back=True)
    assert (done, lines[0]) == (True, "overall progress: rolling back update: 1 out of 1 tasks")


def test_a_global_service_has_a_line_for_each_node(capsys: pytest.CaptureFixture[str]) -> None:
    looks = ([], [task(0, "running"), task(0, "starting", node="n2")], [task(0, "running", node="n2")])
    assert shown(capsys, service({"Global": {}}), *looks) == (
        True,
        [
            "overall progress: waiting for new tasks",
            "overall progress: 1 out of 2 tasks",
            "N1: running",
            "N2: starting",
            "overall progress: 1 out of 1 tasks",
            "N2: running",
        ],
    )
    assert shown(capsys, service({"Global": {}}), [task(0, "running", node="n3")])[0] is False


def test_progress_of_a_replicated_job_shows_how_many_tasks_are_complete(
    capsys: pytest.CaptureFixture[str],
) -> None:
    of = job({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 3}})
    first = [job_task(0, "complete", run=1), job_task(0, "running"), job_task(1, "failed"), job_task(1, "new")]
    last = [job_task(0, "complete"), job_task(1, "complete"), job_task(1, "failed"), job_task(2, "complete")]
    assert shown(capsys, of, first, last) == (
        True,
        [
            "job progress: 0 out of 3 complete",
            "active tasks: 2 out of 2 tasks",
            "1/3: running",
            "2/3: new",
            "job progress: 3 out of 3 complete",
            "active tasks: 0 out of 0 tasks",
            "1/3: complete",
            "2/3: complete",
            "3/3: complete",
        ],
    )


def test_progress_of_a_global_job_counts_only_the_nodes_it_began_with(capsys: pytest.CaptureFixture[str]) -> None:
    of = job({"GlobalJob": {}})
    looks = ([], [job_task(0, "running")], [job_task(0, "complete"), job_task(0, "new", node="n2")])
    assert shown(capsys, of, *looks) == (
        True,
        [
            "job progress: waiting for tasks",
            "job progress: 0 out of 1 complete",
            "N1: running",
            "job progress: 1 out of 1 complete",
            "N1: complete",
        ],
    )


def test_a_job_counts_as_failed_once_no_task_is_left_that_could_complete() -> None:
    of = job({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}})
    failed = job_task(0, "failed", err="task: non-zero exit (1)")
    view = view_of(of)
    assert view.failure(ServiceSnapshot(of, [failed, job_task(1, "running")], READY)) == ""
    assert view.failure(ServiceSnapshot(of, [failed, job_task(0, "ready"), job_task(1, "complete")], READY)) == ""
    text = "job failed: 1 task did not complete: task: non-zero exit (1)"
    assert view.failure(ServiceSnapshot(of, [failed, job_task(1, "complete")], READY)) == text


class Daemon:
    """Answers each request with the next service, whose task runs or is complete."""

    def __init__(self, tasks: list[Any], *services: Any) -> None:
        self._tasks = tasks
        self._services: Iterator[Any] = iter(services)
        self._last: Any = None

    def one(self, _kind: str, _ref: str, **_query: str) -> Any:
        self._last = next(self._services, self._last)
        return self._last

    def listed(self, kind: str, _filters: Any = None) -> list[Any]:
        return READY if kind == "nodes" else self._tasks


@pytest.fixture
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each poll takes a second."""
    now = iter(range(1, 1000))
    monkeypatch.setattr(convergence.time, "monotonic", lambda: float(next(now)))
    monkeypatch.setattr(convergence.time, "sleep", lambda _s: None)


def updating(state: str, message: str = "") -> dict[str, Any]:
    return {**replicated(1), "UpdateStatus": update_status(State=state, Message=message)}


FAILED = {
    **task(2, "failed", "shutdown", err="task: non-zero exit (3)", CreatedAt="2024-01-01T00:00:02Z"),
    "ID": "x",
    "Pyswarm": {"Name": "web.2"},
}
OLDER = task(1, "rejected", "shutdown", err="no such image", CreatedAt="2024-01-01T00:00:01Z")
EARLY = "due to failure or early termination of task x"


def test_an_automatic_rollback_is_followed_to_its_end_and_is_an_error(
    quick: None, capsys: pytest.CaptureFixture[str]
) -> None:
    client: Any = Daemon(
        [task(1, "running"), FAILED],
        updating("rollback_started", f"update rolled back {EARLY}"),
        updating("rollback_completed", "rollback completed"),
    )
    with pytest.raises(CliError) as caught:
        convergence.wait_converged(client, "web")
    assert str(caught.value) == f"service update rolled back {EARLY}: web.2: task: non-zero exit (3)"
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == f"rollback: update rolled back {EARLY}"
    assert lines[1] == "overall progress: rolling back update: 1 out of 1 tasks"
    assert lines[-1] == "verify: Service is back at its previous spec"


def test_a_rollback_that_was_asked_for_ends_well(quick: None, capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = Daemon(
        [task(1, "running"), FAILED],
        updating("rollback_started", "manually requested rollback"),
        updating("rollback_completed", "rollback completed"),
    )
    assert convergence.wait_converged(client, "web", asked_back=True) is True
    assert capsys.readouterr().out.splitlines()[-1] == "verify: Service converged"


def test_an_automatic_rollback_is_an_error_even_if_only_its_end_was_seen(
    quick: None, capsys: pytest.CaptureFixture[str]
) -> None:
    client: Any = Daemon([task(1, "running"), FAILED, OLDER], updating("rollback_completed", "rollback completed"))
    with pytest.raises(CliError) as caught:
        convergence.wait_converged(client, "web")
    assert str(caught.value) == "service update rolled back: web.2: task: non-zero exit (3)"
    assert capsys.readouterr().out.splitlines()[-1] == "rollback: rollback completed"


RESTRICTIONS = "; stays with the new restrictions in pyswarm.domain.allow"
VERSION = "; stays with tok@1: with tok@2, task x failed: non-zero exit (3)"
OTHER_TASK = "; stays with tok@1: with tok@2, task y failed: non-zero exit (3)"
DEPENDENCY = ": its dependency db went back"
STUCK = ": no task came up for 1m0s; web.1: pending"


@pytest.mark.parametrize(
    ("start", "end", "details"),
    [
        (f" {EARLY}{RESTRICTIONS}", RESTRICTIONS, f" {EARLY}: web.2: task: non-zero exit (3){RESTRICTIONS}"),
        (None, RESTRICTIONS, f": web.2: task: non-zero exit (3){RESTRICTIONS}"),
        (None, f"{RESTRICTIONS}; 1 task fails", f": web.2: task: non-zero exit (3){RESTRICTIONS}"),
        (f" {EARLY}{VERSION}", VERSION, f" {EARLY}{VERSION}"),
        (None, VERSION, VERSION),
        (None, DEPENDENCY, DEPENDENCY),
        (STUCK, STUCK, STUCK),
        (None, STUCK, STUCK),
    ],
)
def test_an_automatic_rollback_says_why_and_what_stays_whether_or_not_its_start_was_seen(
    quick: None, start: str | None, end: str, details: str
) -> None:
    seen = [updating("rollback_completed", f"rollback completed{end}")]
    if start is not None:
        seen.insert(0, updating("rollback_started", f"update rolled back{start}"))
    client: Any = Daemon([task(1, "running"), FAILED], *seen)
    with pytest.raises(CliError) as caught:
        convergence.wait_converged(client, "web")
    assert str(caught.value) == f"service update rolled back{details}"


def test_a_rollback_that_another_user_asked_for_is_named_as_the_cause(quick: None) -> None:
    client: Any = Daemon([task(1, "running")], updating("rollback_started", "manually requested rollback"))
    with pytest.raises(CliError, match=r"^service update rolled back: manually requested rollback$"):
        convergence.wait_converged(client, "web")


@pytest.mark.parametrize(
    ("state", "message", "text"),
    [
        (
            "rollback_paused",
            f"rollback paused {EARLY}{RESTRICTIONS}",
            f"rollback paused: rollback paused {EARLY}: web.2: task: non-zero exit (3){RESTRICTIONS}",
        ),
        (
            "rollback_paused",
            f"rollback paused {EARLY}{OTHER_TASK}",
            f"rollback paused: rollback paused {EARLY}: web.2: task: non-zero exit (3){OTHER_TASK}",
        ),
        (
            "paused",
            f"update paused {EARLY}",
            f"update paused: update paused {EARLY}: web.2: task: non-zero exit (3)",
        ),
        ("rollback_paused", "no task came up", "rollback paused: no task came up"),
        (
            "completed",
            "update completed; 2 tasks fail",
            "update completed, but 2 tasks fail: web.2: task: non-zero exit (3)",
        ),
        (
            "paused",
            "update paused due to failure or early termination of task gone",
            "update paused: update paused due to failure or early termination of task gone",
        ),
    ],
)
def test_an_update_that_was_paused_or_left_failing_tasks_is_an_error(
    quick: None, state: str, message: str, text: str
) -> None:
    client: Any = Daemon([FAILED, OLDER], updating(state, message))
    with pytest.raises(CliError) as caught:
        convergence.wait_converged(client, "web")
    assert str(caught.value) == f"service {text}"


def test_the_wait_for_an_update_ends_when_it_completes(quick: None) -> None:
    client: Any = Daemon([FAILED], updating("completed", "update completed"))
    assert convergence.wait_converged(client, "web") is True
    client = Daemon([task(1, "running"), FAILED], updating("updating"), updating("completed", "update completed"))
    assert convergence.wait_converged(client, "web") is True
    failing = updating("completed", "update completed; 1 task fails")
    client = Daemon([task(1, "running"), FAILED], updating("updating"), failing)
    with pytest.raises(CliError, match=r"^service update completed, but 1 task fails: web.2: "):
        convergence.wait_converged(client, "web")
    failing = updating("rollback_completed", "rollback completed; 1 task fails")
    client = Daemon([task(1, "running")], updating("rollback_started"), failing)
    with pytest.raises(CliError, match=r"^service rollback completed, but 1 task fails$"):
        convergence.wait_converged(client, "web", asked_back=True)


def test_the_wait_for_an_update_ends_when_the_service_is_scaled_to_zero(quick: None) -> None:
    client: Any = Daemon([task(1, "running", "remove")], updating("updating"), replicated(0))
    assert convergence.wait_converged(client, "web") is True


class Absent(Daemon):
    """Does not answer some of the requests."""

    def __init__(self, errors: list[CliError]) -> None:
        super().__init__([task(1, "running")], replicated(1))
        self._errors = errors

    def one(self, kind: str, ref: str, **_query: str) -> Any:
        if self._last is not None and self._errors:
            raise self._errors.pop(0)
        return super().one(kind, ref)


def test_the_wait_goes_on_after_an_election_or_a_restart(quick: None, capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = Absent([DaemonError(503, "nobody leads"), NoDaemon("closed the connection"), NoDaemon("x")])
    assert convergence.wait_converged(client, "web") is True
    lines = capsys.readouterr().out.splitlines()
    told = [line for line in lines if line.startswith("manager: ")]
    assert told == ["manager: no answer, trying again", "manager: answers again"]
    assert lines[-1] == "verify: Service converged"


def test_the_wait_ends_when_the_manager_stays_away_or_refuses(quick: None) -> None:
    for error in (NoDaemon("Cannot connect"), DaemonError(403, "not yours")):
        client: Any = Absent([error] * 100)
        with pytest.raises(CliError, match=str(error)):
            convergence.wait_converged(client, "web")


def test_scaling_reports_each_service_that_fails(
    quick: None, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    class Daemon:
        def __init__(self, _host: str) -> None:
            pass

        def one(self, _kind: str, ref: str, **_query: str) -> Any:
            if ref == "missing":
                raise DaemonError(404, "service missing not found")
            return {"ID": ref, "Version": {"Index": 1}, **updating("paused", "no task came up")}

        def post(self, _path: str, _body: Any, **_query: str) -> None:
            pass

        def listed(self, _kind: str, _filters: Any = None) -> list[Any]:
            return []

    monkeypatch.setattr("pyswarm.cli.api.client.Client", Daemon)
    with pytest.raises(ReportedError):
        scale.main(["bad=2", "missing=2", "worse=2"], standalone_mode=False)
    assert capsys.readouterr().err.splitlines() == [
        "missing: service missing not found",
        "bad: service update paused: no task came up",
        "worse: service update paused: no task came up",
    ]


def test_progress_shows_what_an_update_waits_for(quick: None, capsys: pytest.CaptureFixture[str]) -> None:
    waits, goes_on = "update in progress: waiting for migrate to be completed (0 of 1 tasks)", "update in progress"
    client: Any = Daemon(
        [task(1, "running")],
        *(updating("updating", message) for message in (goes_on, waits, waits, goes_on)),
        updating("completed", "update completed"),
    )
    assert convergence.wait_converged(client, "web") is True
    lines = capsys.readouterr().out.splitlines()
    assert [line for line in lines if line.startswith("update: ")] == [f"update: {waits}", f"update: {goes_on}"]


def test_an_update_whose_dependency_is_paused_is_an_error(quick: None) -> None:
    waits = "update in progress: waiting for db, whose update is paused"
    client: Any = Daemon([task(1, "running")], updating("updating", waits))
    with pytest.raises(CliError, match=f"^service {waits}; it continues once that update is complete$"):
        convergence.wait_converged(client, "web")


def test_a_job_is_not_watched_after_its_end(quick: None, capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = Daemon([job_task(0, "complete")], job({"ReplicatedJob": {}}))
    convergence.wait_converged(client, "once")
    assert capsys.readouterr().out.splitlines()[-1] == "job complete"


def test_a_job_that_cannot_complete_is_an_error(quick: None) -> None:
    client: Any = Daemon([job_task(0, "failed", err="boom")], job({"ReplicatedJob": {}}))
    with pytest.raises(CliError, match="job failed: 1 task did not complete: boom"):
        convergence.wait_converged(client, "once")


def ended(slot: int, state: str, stopped: str, **more: Any) -> dict[str, Any]:
    return task(slot, state, "shutdown", Pyswarm={"Name": f"web.{slot}", **stop_fields(stopped)}, **more)


GIVEN_UP = ended(1, "failed", "not restarted: restarted twice already", err="task: non-zero exit (3)")


@pytest.mark.parametrize("mode", [{"Replicated": {"Replicas": 2}}, {"Global": {}}])
def test_a_service_whose_task_is_not_restarted_is_an_error(quick: None, mode: dict[str, Any]) -> None:
    client: Any = Daemon([GIVEN_UP, task(2, "running", node="n2")], service(mode))
    with pytest.raises(CliError) as caught:
        convergence.wait_converged(client, "web")
    why = "task: non-zero exit (3); not restarted: restarted twice already"
    assert str(caught.value) == f"service failed: web.1: {why}"


def test_a_service_has_not_failed_while_one_of_its_tasks_may_still_run() -> None:
    def failure(*tasks: dict[str, Any], of: dict[str, Any] | None = None) -> str:
        of = of or replicated(2)
        return view_of(of).failure(ServiceSnapshot(of, list(tasks), READY))

    assert failure(GIVEN_UP, GIVEN_UP | {"Slot": 2}).startswith("service failed: web.1 and 1 more: ")
    assert failure(GIVEN_UP, task(2, "starting")) == ""
    assert failure(GIVEN_UP, task(1, "ready", "ready")) == ""
    assert failure(GIVEN_UP, ended(2, "failed", "ended")) == ""
    assert failure(GIVEN_UP, of=updating("updating")) == ""


def test_a_task_that_succeeded_and_need_not_run_again_counts_as_done(capsys: pytest.CaptureFixture[str]) -> None:
    once = ended(1, "complete", "not restarted: the restart condition is none")
    of = replicated(1)
    assert shown(capsys, of, [once])[0] is False
    assert "the restart condition is none" in view_of(of).failure(ServiceSnapshot(of, [once], READY))
    once["Spec"] = {"RestartPolicy": {"Condition": "none"}}
    assert shown(capsys, of, [once]) == (True, ["overall progress: 1 out of 1 tasks"])
    assert view_of(of).failure(ServiceSnapshot(of, [once], READY)) == ""
    of["Spec"]["EndpointSpec"] = {"Ports": [{"TargetPort": 80}]}
    assert view_of(of).failure(ServiceSnapshot(of, [once], READY)).startswith("service failed: web.1: it ended")
