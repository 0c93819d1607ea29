"""Which saved logs a host gives up, and where a crash stands in its series."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from pyswarm.agent.logs.saved.eviction import MIN_ROOM_BYTES, evicted, room_bytes
from pyswarm.common.types import EPOCH, ContainerStatus, Task, TaskState, TaskStatus
from pyswarm.common.types.saved_logs import SERIES_GAP_S, PlaceInSeries, SavedLog, place_in_series
from pyswarm.common.types.task import PastFailure

FIRST, NEW_REASON, REPEAT, NONE = reversed(PlaceInSeries)


def kept(room_for: int, *saves: tuple[str, PlaceInSeries]) -> list[str]:
    """Saves a log for each service and place in turn, and returns the remaining logs, such as ``web3``."""
    logs: list[SavedLog] = []
    for number, (service, place) in enumerate(saves):
        new = SavedLog(
            task_id=f"{service}{number}", service_id=service, container="c", place=place, saved_s=number
        )
        logs.append(new)
        for log in evicted(logs, sum(map(room_bytes, logs)) - room_for * MIN_ROOM_BYTES, new):
            logs.remove(log)
    return [log.task_id for log in logs]


def test_a_crash_loop_pushes_out_neither_other_logs_nor_its_first_crashes() -> None:
    loop = [("web", FIRST), ("web", NEW_REASON), *[("web", REPEAT)] * 30]
    assert kept(8, *[("db", NONE)] * 5, *loop) == ["db0", "db1", "db2", "db3", "db4", "web5", "web6", "web36"]


def test_the_largest_service_makes_room_for_a_first_crash_but_not_for_a_repeated_crash() -> None:
    assert kept(3, *[("job", NONE)] * 3, ("web", FIRST), ("web", REPEAT)) == ["job1", "job2", "web3"]


def test_a_repeated_crash_replaces_only_repeated_crashes_of_its_own_service() -> None:
    assert kept(4, *[("db", REPEAT)] * 3, ("web", NONE), ("web", REPEAT)) == ["db0", "db1", "db2", "web3"]


def test_a_crash_loop_gives_its_room_back_to_the_logs_of_a_larger_service() -> None:
    saves = [*[("db", NONE)] * 4, ("web", FIRST), *[("web", REPEAT)] * 2, *[("db", NONE)] * 2]
    assert kept(7, *saves) == ["db0", "db1", "db2", "db3", "web4", "db7", "db8"]


def test_a_loop_whose_reason_keeps_changing_keeps_its_first_crash() -> None:
    assert kept(4, ("db", NONE), ("web", FIRST), *[("web", NEW_REASON)] * 9) == ["db0", "web1", "web9", "web10"]


def ended(exit_code: int, at_s: float = 0, state: TaskState = TaskState.FAILED) -> TaskStatus:
    container = ContainerStatus(exit_code=exit_code)
    return TaskStatus(timestamp=EPOCH + timedelta(seconds=at_s), state=state, container_status=container)


RESTARTED = Task(id="t", restarts=1, past_failures=(PastFailure(status=ended(1)),))
ALTERNATING = Task(id="t", restarts=2, past_failures=(PastFailure(status=ended(2)), PastFailure(status=ended(1))))


@pytest.mark.parametrize(
    ("task", "status", "place"),
    [
        (Task(id="t"), ended(1), FIRST),
        (Task(id="t"), ended(0, state=TaskState.COMPLETE), FIRST),
        (Task(id="t", job_iteration=1), ended(0, state=TaskState.COMPLETE), NONE),
        (RESTARTED, ended(1, 5), REPEAT),
        (RESTARTED, ended(2, 5), NEW_REASON),
        (ALTERNATING, ended(1, 5), REPEAT),
        (replace(ALTERNATING, restarts=1), ended(1, 5), NEW_REASON),
        (RESTARTED, ended(1, SERIES_GAP_S), FIRST),
        (RESTARTED, ended(143, 5, TaskState.SHUTDOWN), NONE),
        (replace(RESTARTED, restarts=0), ended(1, 5), FIRST),
        (replace(RESTARTED, restarts=0, job_iteration=2), ended(1, 60), REPEAT),
    ],
)
def test_a_series_begins_with_a_new_spec_or_after_a_pause(
    task: Task, status: TaskStatus, place: PlaceInSeries
) -> None:
    assert place_in_series(task, status) is place
