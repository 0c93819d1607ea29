"""Dependencies between services: which are allowed, and how long tasks are held."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    Dependency,
    GlobalService,
    JobStatus,
    ReplicatedJob,
    ReplicatedMode,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    Version,
    timestamp,
)
from pyswarm.manager.control.validate.cluster import check_dependencies
from pyswarm.manager.tasks.orchestrator.features.dependencies import waits_for
from pyswarm.manager.tasks.orchestrator.gates import is_gated

REPLICATED = ServiceMode(replicated=ReplicatedMode(replicas=2))
GLOBAL = ServiceMode(everywhere=GlobalService())
JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=2))


def spec_of(name: str, *depends_on: str, mode: ServiceMode = REPLICATED) -> ServiceSpec:
    """Each of ``depends_on`` is ``NAME`` or ``NAME:CONDITION``."""
    dependencies = [
        Dependency(service=text.partition(":")[0], condition=text.partition(":")[2] or "started")
        for text in depends_on
    ]
    return ServiceSpec(name=name, mode=mode, pyswarm=ServiceExtras(depends_on=tuple(dependencies)))


def among(*specs: ServiceSpec) -> Callable[[str], ServiceSpec | None]:
    return {spec.name: spec for spec in specs}.get


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (spec_of("web", "web"), "depends-on forms a cycle: web -> web"),
        (
            spec_of("web", "db:completed"),
            "depends-on: service db is no job and is never completed; started and healthy are possible",
        ),
        (spec_of("db", "web"), "depends-on forms a cycle: db -> web -> cache -> db"),
    ],
)
def test_a_service_that_can_never_start_is_refused(spec: ServiceSpec, message: str) -> None:
    there = among(spec_of("db"), spec_of("web", "cache"), spec_of("cache", "db"))
    with pytest.raises(InvalidArgument) as caught:
        check_dependencies(spec, there)
    assert str(caught.value) == message


def test_a_service_that_may_start_is_accepted() -> None:
    there = among(spec_of("db"), spec_of("migrate", "db", mode=JOB), spec_of("web", "db"))
    check_dependencies(spec_of("web", "db:healthy", "migrate:completed", "later:completed"), there)
    check_dependencies(spec_of("api", "web", "migrate", "db"), there)


def test_other_cycles_and_long_chains_are_accepted() -> None:
    chain = [spec_of(f"s{n}", f"s{n + 1}") for n in range(5000)]
    check_dependencies(spec_of("web", "s0"), among(*chain))
    broken = among(spec_of("a", "b"), spec_of("b", "a"))
    check_dependencies(spec_of("web", "a"), broken)


class Db:
    """A service named db, and its tasks."""

    def __init__(self, mode: ServiceMode = REPLICATED) -> None:
        job = JobStatus(job_iteration=Version(index=1)) if mode.is_job else None
        self.service = Service(id="db", spec=spec_of("db", mode=mode), job_status=job)
        self.tasks: list[Task] = []

    def task(self, slot: int, state: str, desired: str = "running", iteration: int | None = None) -> None:
        self.tasks.append(
            Task(
                id=f"{slot}.{len(self.tasks)}",
                service_id="db",
                slot=0 if self.service.spec.mode.is_global else slot,
                node_id=f"n{slot}",
                status=TaskStatus(state=TaskState(state)),
                desired_state=TaskState(desired),
                job_iteration=iteration,
            )
        )

    def seen_by(self, *depends_on: str) -> str:
        web = Service(id="web", spec=spec_of("web", *depends_on))
        return waits_for(web, lambda name: (self.service, self.tasks) if name == "db" else None, timestamp(0.0))


def test_started_means_that_a_task_of_every_slot_has_run() -> None:
    db = Db()
    assert db.seen_by("db") == "waiting for db to be started (0 of 2 tasks)"
    db.task(1, "complete", "shutdown")
    db.task(2, "starting")
    assert db.seen_by("db") == "waiting for db to be started (1 of 2 tasks)"
    db.task(2, "running")
    assert db.seen_by("db") == ""


def test_healthy_means_that_every_slot_runs_now() -> None:
    db = Db()
    db.task(1, "complete", "shutdown")
    db.task(2, "running")
    assert db.seen_by("db:healthy") == "waiting for db to be healthy (1 of 2 tasks)"
    db.task(1, "running", "shutdown")
    assert db.seen_by("db:healthy") == "waiting for db to be healthy (1 of 2 tasks)", "that one is to end"
    db.task(1, "running")
    well = db.tasks.pop()
    db.tasks.append(replace(well, status=replace(well.status, is_out_of_service=True)))
    assert db.seen_by("db:healthy") == "waiting for db to be healthy (1 of 2 tasks)"
    db.tasks[-1] = well
    assert db.seen_by("db:healthy") == ""


def test_a_global_service_has_started_once_it_runs_on_all_its_nodes() -> None:
    db = Db(GLOBAL)
    assert db.seen_by("db") == "waiting for db to be started (0 of 1 tasks)", "nothing was planned yet"
    db.task(1, "running")
    db.task(2, "pending")
    db.task(3, "failed", "shutdown")
    assert db.seen_by("db:healthy") == "waiting for db to be healthy (1 of 2 tasks)"
    db.task(2, "running")
    assert db.seen_by("db:healthy", "db") == ""


def test_a_job_is_completed_by_its_present_run() -> None:
    db = Db(JOB)
    db.task(1, "complete", "complete", iteration=0)
    db.task(2, "complete", "complete", iteration=0)
    assert db.seen_by("db:completed") == "waiting for db to be completed (0 of 2 tasks)"
    assert db.seen_by("db") == "waiting for db to be started (0 of 1 tasks)"
    db.task(1, "complete", "complete", iteration=1)
    assert db.seen_by("db") == ""
    assert db.seen_by("db:completed") == "waiting for db to be completed (1 of 2 tasks)"
    db.task(2, "complete", "complete", iteration=1)
    assert db.seen_by("db:completed") == ""


def test_all_missing_dependencies_are_named() -> None:
    db = Db()
    assert db.seen_by("later", "db:healthy") == (
        "waiting for later, which does not exist, db to be healthy (0 of 2 tasks)"
    )
    assert db.seen_by("db:completed") == "waiting for db to be completed, which is no job"


def test_tasks_are_held_for_the_present_dependencies_and_only_once() -> None:
    web = Service(id="web", spec=spec_of("web", "db"))
    assert is_gated(web)
    assert not is_gated(replace(web, dependencies_met=timestamp(1.0)))
    assert not is_gated(replace(web, spec=spec_of("web")))
