"""Scheduled jobs, in virtual time."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.plans import mode_of
from support.swarm import Swarm, service_spec
from support.user import User

from pyswarm.common.docker.labels import SCHEDULE_LABEL, SCHEDULE_TIMEZONE_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    JobStatus,
    Placement,
    RestartPolicy,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    timestamp,
)
from pyswarm.common.types.service import ScheduleStatus, ServiceStop
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.monitoring.status.services import examine, service_problem

HOUR_S = 3600


class Job:
    """The job ``nightly``, and what a user does with it."""

    def __init__(self, swarm: Swarm, user: User) -> None:
        self.swarm, self.user, self.clock = swarm, user, swarm.clock

    async def create(
        self, schedule: str, image: str = "once", zone: str = "", mode: str = "replicated-job"
    ) -> None:
        labels = {SCHEDULE_LABEL: schedule, SCHEDULE_TIMEZONE_LABEL: zone} if schedule else {}
        await self.user.actions.create(
            replace(service_spec("nightly", 1, image), mode=mode_of(mode), labels=labels)
        )
        await self.clock.advance(1)

    async def update(self, labels: dict[str, str] | None = None, **template: Any) -> None:
        spec = replace(self.spec, task_template=replace(self.spec.task_template, **template))
        spec = spec if labels is None else replace(spec, labels=labels)
        await self.user.actions.update("nightly", self.user.service("nightly").version.index, spec)
        await self.clock.advance(1)

    async def until_full_hour(self, hours: int = 1) -> None:
        await self.clock.advance(hours * HOUR_S - self.clock.now() % HOUR_S + 1)

    @property
    def spec(self) -> ServiceSpec:
        return self.user.service("nightly").spec

    @property
    def tasks(self) -> list[Task]:
        return sorted(self.swarm.tasks(self.user.service("nightly")), key=lambda task: task.created_at)

    @property
    def runs(self) -> list[int | None]:
        return [task.job_iteration for task in self.tasks]

    @property
    def problem(self) -> str:
        view, now = self.swarm.store.view, timestamp(self.clock.now())
        found = service_problem(view, examine(view, self.user.service("nightly"), now), None, now)
        return found.title if found is not None else ""


@pytest.fixture
async def job(swarm: Swarm, user: User) -> Job:
    made = Job(swarm, user)
    await made.until_full_hour()
    return made


@pytest.mark.parametrize("mode", ["replicated-job", "global-job"])
async def test_a_job_without_a_schedule_keeps_its_last_runs_too(job: Job, mode: str) -> None:
    await job.create("", mode=mode)
    for run in range(1, 8):
        await job.update(force_update=run)
        await job.clock.advance(10)
    assert sorted(set(job.runs)) == [3, 4, 5, 6, 7]
    assert {task.status.state for task in job.tasks} == {TaskState.COMPLETE}
    assert job.problem == ""


async def test_the_failures_of_an_earlier_run_do_not_count_for_the_next_run(job: Job) -> None:
    await job.create("", "crash")
    for run in (1, 2):
        await job.update(force_update=run, restart_policy=RestartPolicy(condition="on-failure", max_attempts=1))
        await job.clock.advance(60)
        assert job.runs.count(run) == 2
        assert job.problem
    await job.update(container_spec=replace(job.spec.task_template.container_spec, image="once"))
    assert job.problem == ""
    await job.clock.advance(60)
    assert (job.runs, job.problem) == ([1, 1, 2, 2, 3], "")


async def test_it_runs_when_it_is_due_and_keeps_the_last_runs(job: Job) -> None:
    await job.create("@hourly")
    assert (job.runs, job.problem) == ([], "")
    await job.until_full_hour(8)
    assert job.runs == [4, 5, 6, 7, 8]
    assert {(task.created_at.minute, task.status.state) for task in job.tasks} == {(0, TaskState.COMPLETE)}


async def test_a_run_starts_once_across_leaders_and_missed_ones_are_made_up_once(job: Job) -> None:
    await job.create("@hourly")
    await job.clock.advance(HOUR_S - job.clock.now() % HOUR_S - 0.2)
    for _ in range(10):
        await job.swarm.depose()
        job.swarm.lead()
        await job.clock.advance(0.05)
    await job.clock.advance(60)
    assert job.runs == [1]
    await job.swarm.depose()
    await job.clock.advance(5 * HOUR_S)
    job.swarm.lead()
    await job.clock.advance(60)
    assert job.runs == [1, 2]
    await job.until_full_hour()
    assert job.runs == [1, 2, 3]


@pytest.mark.parametrize(
    ("day", "expected"), [((2036, 3, 30), ["01:00"]), ((2036, 10, 26), ["00:30"])], ids=["spring", "autumn"]
)
async def test_daylight_saving_time_gives_one_run(
    job: Job, day: tuple[int, int, int], expected: list[str]
) -> None:
    await job.swarm.depose()
    await job.clock.advance(datetime(*day, tzinfo=UTC).timestamp() - HOUR_S - job.clock.now())
    job.swarm.lead()
    await job.create("30 2 * * *", zone="Europe/Berlin")
    for _ in range(12):
        await job.clock.advance(25 * 60)
        await job.swarm.depose()
        job.swarm.lead()
    assert [f"{task.created_at:%H:%M}" for task in job.tasks] == expected


async def test_a_run_waits_for_the_previous_one_and_a_failed_one_is_reported(job: Job) -> None:
    job.swarm.agents.lifetimes["slow"] = 2.5 * HOUR_S
    await job.create("@hourly", "slow")
    await job.update(restart_policy=replace(job.spec.task_template.restart_policy, condition="none"))
    await job.until_full_hour(3)
    assert job.runs == [1]
    await job.update(container_spec=replace(job.spec.task_template.container_spec, image="crash"))
    assert [task.status.state for task in job.tasks] == [TaskState.RUNNING], "an update does not end a run"
    await job.clock.advance(0.6 * HOUR_S)
    assert (job.runs, job.problem) == ([1, 2], "Job nightly cannot start")


async def test_a_failing_run_ends_and_the_next_one_comes(job: Job) -> None:
    await job.create("@hourly", "crash")
    await job.until_full_hour()
    await job.clock.advance(600)
    assert (job.runs, job.problem) == ([1, 1, 1], "Job nightly cannot start")
    await job.update(container_spec=replace(job.spec.task_template.container_spec, image="once"))
    await job.until_full_hour()
    assert (job.runs, job.problem) == ([1, 1, 1, 2], "")


async def test_only_a_forced_update_runs_it(job: Job) -> None:
    await job.create("")
    await job.update({SCHEDULE_LABEL: "@yearly"})
    await job.update({SCHEDULE_LABEL: "@hourly"}, placement=Placement(max_replicas=1))
    assert job.runs == [0]
    await job.update(force_update=1)
    for _ in range(2):
        await job.user.roll_back("nightly")
    assert job.runs == [0, 1]
    await job.until_full_hour()
    await job.update({})
    await job.until_full_hour(2)
    assert job.runs == [0, 1, 2]
    await job.update(force_update=2)
    assert (job.runs, job.user.service("nightly").schedule) == ([0, 1, 2, 3], None)


async def test_an_update_frees_a_run_that_has_no_node(job: Job) -> None:
    await job.create("@hourly")
    await job.update(placement=Placement(constraints=("node.labels.disk==ssd",)))
    await job.until_full_hour()
    await job.clock.advance(10)
    assert job.problem == "Job nightly has no node to run on"
    await job.update(placement=Placement())
    assert [(task.job_iteration, task.status.state) for task in job.tasks] == [(1, TaskState.COMPLETE)]


async def test_a_global_job_does_not_run_on_a_new_node_until_it_is_due(job: Job) -> None:
    await job.create("@hourly", mode="global-job")
    await job.until_full_hour()
    nodes = len(job.runs)
    await job.swarm.agents.add_node("late")
    await job.clock.advance(60)
    assert (job.runs, job.problem) == ([1] * nodes, "")
    await job.until_full_hour()
    assert job.runs.count(2) == nodes + 1


async def test_what_a_stop_has_left_out_is_not_made_up(job: Job) -> None:
    await job.create("@hourly", "busybox")
    await job.until_full_hour()
    stopped = replace(job.user.service("nightly"), stopped=ServiceStop())
    await job.swarm.store.update(lambda tx: tx.update(stopped))
    await job.until_full_hour(2)
    await job.update()
    assert [task.status.state for task in job.tasks] == [TaskState.SHUTDOWN]
    await job.until_full_hour()
    assert job.runs == [1, 2]


async def test_only_a_job_has_a_schedule(job: Job) -> None:
    with pytest.raises(InvalidArgument, match="--mode replicated-job"):
        await job.create("@daily", mode="replicated")


def test_the_encoding_has_not_changed() -> None:
    golden = (Path(__file__).parents[4] / "golden" / "state" / "scheduled_job_v4.hex").read_text().strip()
    service = Service(id="s", job_status=JobStatus(schedule=ScheduleStatus(timestamp(1e9), is_running=True)))
    assert is_encoded_as(entry.encode_object(service), golden)
    assert entry.decode_object(entry.kind_of(service), msgspec.Raw(bytes.fromhex(golden))) == service
