"""A host saves the end of a log before it removes the container, and keeps it within its limits."""

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path

import pytest
from support.agents import a_task, until
from support.fake_engine import BlockedEngine
from support.saved_logs import saved_logs
from support.virtual_clock import VirtualClock

from pyswarm.agent.engine import EngineError, EngineUnavailable, LogQuery, LogsUnreadable
from pyswarm.agent.logs.saved import LogSaver, SavedLogs, saver, store
from pyswarm.agent.logs.saved.eviction import MIN_ROOM_BYTES
from pyswarm.agent.logs.saved.reading import read_saved
from pyswarm.common.docker.log_frames import STDERR, lines
from pyswarm.common.ids import new_id
from pyswarm.common.types import Task, TaskState, TaskStatus

#: The fake engine's lines count their milliseconds from this time.
START_S = 1_767_225_600


class Host:
    def __init__(self, directory: Path) -> None:
        self.directory = directory / "saved"
        self.engine, self.clock = BlockedEngine(), VirtualClock(START_S)
        self.floor_bytes = 0
        self.logs = SavedLogs(self.directory, self.clock, lambda _directory: self.floor_bytes)
        self.tasks: dict[str, tuple[Task, TaskStatus]] = {}
        self.saver = LogSaver(self.engine, self.logs, self.clock, lambda: self.tasks)
        self.engine.before_removal = self.saver.before_removal
        self.given: list[str] = []

    def ran(self, *texts: str, collector: str = "") -> Task:
        """Returns a task that has printed these lines and was shut down."""
        task = a_task("n1")
        self.engine.add(task.container_name, task.id, "n1", started=True, log_collector=collector)
        self.tasks[task.id] = (task, TaskStatus(state=TaskState.SHUTDOWN))
        for text in texts:
            self.engine.say(task.container_name, text)
        return task

    async def removed(self, *texts: str) -> Task:
        task = self.ran(*texts)
        await self.engine.remove(task.container_name)
        return task

    async def read(self, task_id: str, query: LogQuery = LogQuery()) -> list[str]:  # noqa: B008 - it is frozen
        """Reads a saved log as a restarted agent does. ``given`` has the lines even after an error."""
        restarted, self.given = saved_logs(self.directory), []
        async for frames in read_saved(restarted, (await restarted.all())[task_id], query):
            self.given += [line.text.decode().rstrip("\n") for line in lines(frames)]
        return self.given

    @property
    def files(self) -> set[str]:
        return {path.name for path in self.directory.glob("*")}


@pytest.fixture
async def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


async def test_a_saved_log_is_read_with_the_options_of_an_engine(host: Host) -> None:
    task = host.ran("a", "b", "c")
    host.engine.say(task.container_name, "oops", STDERR)
    await host.engine.remove(task.container_name)
    assert await host.read(task.id) == ["a", "b", "c", "oops"]
    assert await host.read(task.id, LogQuery(tail=2, details=True)) == [" c", " oops"]
    assert await host.read(task.id, LogQuery(tail=0)) == []
    assert await host.read(task.id, LogQuery(stdout=False)) == ["oops"]
    assert await host.read(task.id, LogQuery(since=f"{START_S}.0015", until=f"{START_S}.0035")) == ["b", "c"]


async def test_the_last_megabyte_is_saved_and_a_reader_learns_that_earlier_lines_are_missing(host: Host) -> None:
    task = await host.removed(*(f"{number:0215}" for number in range(5000)))
    with pytest.raises(LogsUnreadable, match="only the end of its log was saved"):
        await host.read(task.id)
    assert list(map(int, host.given)) == list(range(5000 - 4096, 5000)), "each frame has 256 bytes"
    assert len(await host.read(task.id, LogQuery(tail=10))) == 10
    assert len(await host.read(task.id, LogQuery(since=f"{START_S + 4}.9905"))) == 10


async def test_an_engine_that_sends_no_log_does_not_keep_the_container(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(saver, "READ_TIMEOUT_S", 0.01)
    host.engine.blocked.add("logs")
    task = await host.removed("lost")
    assert task.container_name not in host.engine.found
    with pytest.raises(LogsUnreadable, match="only the end"):
        await host.read(task.id)


async def test_a_silent_collector_delays_all_removals_by_one_timeout_and_costs_only_its_own_logs(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def remove(*tasks: Task) -> None:
        await asyncio.gather(*(host.engine.remove(task.container_name) for task in tasks))

    def logs(name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        asked.append(name)
        return whole_logs(name, query)

    asked: list[str] = []
    whole_logs = host.engine.logs
    monkeypatch.setattr(host.engine, "logs", logs)
    with monkeypatch.context() as silence:
        silence.setattr(saver, "READ_TIMEOUT_S", 0.01)
        host.engine.blocked.add("logs")
        await remove(host.ran("slow"))
        await remove(*(host.ran("lost", collector="syslog a") for _ in range(40)))
    assert len(asked) == 1 + 4, "four logs are read at once"
    assert not host.engine.found

    host.engine.release()
    skipped, other, local = (host.ran("line", collector=name) for name in ("syslog a", "syslog b", ""))
    await remove(skipped, other, local)
    assert await host.read(other.id) == await host.read(local.id) == ["line"]
    with pytest.raises(LogsUnreadable, match="only the end"):
        await host.read(skipped.id)

    await host.clock.advance(saver.SILENT_COLLECTOR_S)
    await remove(later := host.ran("line", collector="syslog a"))
    assert await host.read(later.id) == ["line"]


async def test_the_lines_after_a_damaged_line_are_saved(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    whole_logs = host.engine.logs

    def logs(name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        if query.tail > 100:
            raise EngineError("Error grabbing logs: invalid character")
        return whole_logs(name, query)

    monkeypatch.setattr(host.engine, "logs", logs)
    task = await host.removed(*map(str, range(150)))
    with pytest.raises(LogsUnreadable, match="only the end"):
        await host.read(task.id)
    assert list(map(int, host.given)) == list(range(50, 150))


async def test_a_removal_waits_for_an_engine_that_fails_while_the_log_is_read(host: Host) -> None:
    task = host.ran("kept")
    host.engine.blocked.add("logs")
    saving = asyncio.ensure_future(host.saver.before_removal(task.container_name))
    await until(host.engine.waiting.is_set, "the log is asked for")
    host.engine.up = False
    host.engine.release()
    with pytest.raises(EngineUnavailable):
        await saving


async def test_a_container_goes_even_if_its_log_cannot_be_written(host: Host) -> None:
    host.directory.write_text("no directory")
    assert (await host.removed("lost")).container_name not in host.engine.found


async def test_logs_go_when_they_expire_the_disk_is_short_or_the_setting_is_off(host: Host) -> None:
    running = asyncio.ensure_future(host.logs.run())

    async def until_files(*tasks: Task) -> None:
        async with asyncio.timeout(10):
            while host.files != {task.id for task in tasks}:
                await host.clock.advance(store.CHECK_INTERVAL_S)

    try:
        await host.removed("old")
        await host.clock.advance(10**6)
        young = await host.removed("young")
        assert len(host.files) == 2, "no leader has named the setting"
        host.logs.set_retention(10**6)
        await until_files(young)

        host.floor_bytes = 2**60
        await until_files()
        await host.removed("no room")
        assert not host.files

        host.floor_bytes = 0
        await until_files(await host.removed("room"))
        host.logs.set_retention(0)
        await until_files()
        await host.removed("off")
        assert not host.files
    finally:
        running.cancel()


async def test_the_oldest_logs_go_beyond_the_hosts_limit(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "MAX_TOTAL_BYTES", 2 * MIN_ROOM_BYTES)
    tasks = []
    for _ in range(4):
        tasks.append(await host.removed("line"))
        await host.clock.advance(1)
    assert host.files == {task.id for task in tasks[2:]}


async def test_a_file_that_is_not_whole_is_deleted(host: Host) -> None:
    whole, cut = await host.removed("whole"), await host.removed("cut")
    content = (host.directory / cut.id).read_bytes()
    (host.directory / f"{cut.id}.new").write_bytes(content)
    (host.directory / cut.id).write_bytes(content[:-1])
    assert list(await saved_logs(host.directory).all()) == [whole.id]
    assert host.files == {whole.id}


async def test_a_log_of_docker_swarm_is_saved_again_only_if_its_container_has_run_since(host: Host) -> None:
    task_id = new_id()
    name = f"shop_web.2.{task_id}"
    for text, is_running in (("serving", True), ("bye", False), ("not read", False)):
        host.engine.add(name, "", "", started=True, running=is_running, service_id=new_id())
        host.engine.say(name, text)
        assert await host.saver.save_former({name: "shop", "gone": ""}) == []
    assert await host.read(task_id) == ["serving", "bye"]
    assert (await host.logs.all())[task_id].stack == "shop"


async def test_a_log_that_was_saved_while_its_container_ran_outlasts_a_silent_collector(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"shop_web.{slot}.{new_id()}" for slot in range(6)]
    for is_running in (True, False):
        for name in names:
            host.engine.add(name, "", "", started=True, running=is_running, service_id=new_id(), log_collector="a")
            host.engine.say(name, "serving")
        if not is_running:
            monkeypatch.setattr(saver, "READ_TIMEOUT_S", 0.01)
            host.engine.blocked.add("logs")
        assert await host.saver.save_former(dict.fromkeys(names, "shop")) == []
    for name in names:
        assert await host.read(name.rpartition(".")[2]) == ["serving"]
