"""A start whose request was cut short leaves an error in the engine, and has to be tried again."""

from pyswarm.agent.engine.container_info import info_of
from pyswarm.agent.tasks.transitions import observed
from pyswarm.common.types import EPOCH, TaskState, TaskStatus


def test_the_error_of_a_cancelled_request_does_not_end_the_task() -> None:
    state = {"Status": "created", "ExitCode": 128, "Error": "context canceled"}
    container = info_of({"State": {**state, "StartedAt": "0001-01-01T00:00:00Z"}})
    starting = TaskStatus(state=TaskState.STARTING)
    assert not container.started
    assert observed(starting, container, "web.1", EPOCH) == starting
