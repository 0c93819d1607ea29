"""From which task a new task may take anonymous volumes over."""

import pytest

from pyswarm.agent.tasks.anonymous_volumes import ended_holder
from pyswarm.common.types import Task, TaskState, timestamp
from pyswarm.common.types.task import UnnamedVolumes

HOLDER = Task(id="a", slot=1, created_at=timestamp(1), unnamed_volumes=UnnamedVolumes(names={"/data": "v"}))
SECOND, THIRD = Task(id="b", slot=1, created_at=timestamp(2)), Task(id="c", slot=1, created_at=timestamp(3))


@pytest.mark.parametrize(
    ("of_holder", "of_second", "takers"),
    [
        (TaskState.RUNNING, TaskState.READY, []),
        (TaskState.FAILED, TaskState.READY, [THIRD]),
        (TaskState.FAILED, TaskState.STARTING, [SECOND]),
        (TaskState.FAILED, TaskState.SHUTDOWN, [THIRD]),
    ],
)
def test_only_one_starting_task_takes_the_volumes_of_an_ended_task(
    of_holder: TaskState, of_second: TaskState, takers: list[Task]
) -> None:
    observed = [(HOLDER, of_holder), (SECOND, of_second), (THIRD, TaskState.STARTING)]
    starting = [task for task, state in observed if state is TaskState.STARTING]
    assert [task for task in starting if ended_holder(task, observed) is HOLDER] == takers
