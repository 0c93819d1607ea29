"""What an agent reports of containers that a user or the engine stops or pauses."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, bench, wanted

from pyswarm.agent.engine.interruptions import has_outlived_oom, stop_signal_in
from pyswarm.agent.host.engine_monitor import AUDIT_S
from pyswarm.common.types import TaskState

S = TaskState


@pytest.mark.parametrize(("code", "error"), [(0, "it was stopped"), (137, "task: non-zero exit (137)")])
async def test_a_container_that_was_stopped_has_failed(tmp_path: Path, code: int, error: str) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.interruptions[task.container_name] = "it was stopped"
        b.engine.exit(task.container_name, code)
        await b.reaches(task, S.FAILED)
        assert (b.err(task), b.worker.statuses[task.id].was_interrupted) == (error, True)


async def test_a_task_that_an_earlier_agent_stopped_is_shut_down_and_not_complete(tmp_path: Path) -> None:
    task, engine = a_task(NODE), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
    engine.interruptions[task.container_name] = "it was stopped"
    engine.exit(task.container_name)
    engine.go_down()
    async with bench(tmp_path, engine, assigned=[wanted(task, S.SHUTDOWN)]) as b:
        engine.come_back()
        await b.reaches(task, S.SHUTDOWN)


@pytest.mark.parametrize(
    ("sent", "own", "found"),
    [
        (["1", "10", "28"], "", ""),
        (["1", "15", "9"], "", "15"),
        (["3"], "SIGQUIT", "3"),
        (["28"], "SIGWINCH", "28"),
        (["28"], "winch", "28"),
        (["1"], "1", "1"),
    ],
)
def test_signals_for_reloading_do_not_count_unless_they_are_the_stop_signal(
    sent: list[str], own: str, found: str
) -> None:
    events = [{"Action": "kill", "Actor": {"Attributes": {"signal": number}}} for number in sent]
    assert stop_signal_in([*events, {"Action": "die"}], own) == found


@pytest.mark.parametrize(
    ("actions", "exit_code", "has_outlived"),
    [
        (["oom", "die"], 1, False),
        (["die"], 3, True),
        (["kill", "die"], 137, True),
        ([], 3, True),
        ([], 137, False),
    ],
)
def test_only_a_kill_just_before_an_exit_explains_it(
    actions: list[str], exit_code: int, has_outlived: bool
) -> None:
    assert has_outlived_oom([{"Action": action} for action in actions], exit_code) == has_outlived


async def test_a_task_does_not_serve_while_its_container_is_paused(tmp_path: Path) -> None:
    task = a_task(NODE)
    name = task.container_name
    async with bench(tmp_path, assigned=[task]) as b:

        def serves() -> bool:
            return replace(task, status=b.worker.statuses[task.id]).is_serving

        await b.reaches(task, S.RUNNING)
        b.engine.pause(name)
        await until(lambda: not serves(), "the pause")
        assert (b.state(task), b.err(task)) == (S.RUNNING, "the container is paused")
        b.engine.pause(name, paused=False)
        await until(serves, "the end of the pause")
        assert (b.worker.statuses[task.id].message, b.err(task)) == ("started", "")

        b.engine.found[name] = replace(b.engine.found[name], paused=True)
        await b.clock.advance(AUDIT_S)
        await until(lambda: not serves(), "a pause whose event was lost")
        await b.worker.incremental([wanted(task, S.SHUTDOWN)])
        await b.reaches(task, S.SHUTDOWN)
        assert b.err(task) == ""


async def test_a_container_that_becomes_unhealthy_without_an_event_fails(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.found[task.container_name] = replace(b.engine.found[task.container_name], health="unhealthy")
        await b.clock.advance(AUDIT_S)
        await b.reaches(task, S.FAILED)
