"""A worker whose engine is watched, but without a session: the test assigns tasks and moves the clock."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest
from prometheus_client import CollectorRegistry

from pyswarm.agent.agent import DATABASE, TASK_VOLUMES
from pyswarm.agent.host.engine_monitor import EngineMonitor
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.agent.logs import LogFeed
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.secrets.files import TaskFiles
from pyswarm.agent.tasks.assignments import Assignment
from pyswarm.agent.tasks.db import TaskDB, TaskJournal
from pyswarm.agent.tasks.reports import StatusReports
from pyswarm.agent.tasks.worker import Worker
from pyswarm.agent.volumes.local.task_use import TaskUseRecord
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import HostRoute, NodeDescription, Task, TaskState
from support.agents import RememberingOverlay
from support.deadline import Deadline
from support.fake_engine import FakeEngine
from support.fake_folders import FakeFolders
from support.saved_logs import saved_logs
from support.sized_volumes import plain_volumes
from support.virtual_clock import ThreadAwareClock

S = TaskState
NODE = new_id()


#: For an agent that knows no managers.
NOBODY = TLSIdentity(b"", b"", b"")
#: What containers get in place of Docker's socket.
SWARM_SOCKET = "/run/swarm.sock"


class WorkerBench:
    """An agent's task worker and engine monitor on a fake engine, without a session with a leader. Time passes
    only when a test says so, and not while the worker waits for a thread.
    """

    def __init__(
        self, folder: Path, engine: FakeEngine, overlay: RememberingOverlay, folders: FakeFolders
    ) -> None:
        self.engine = engine
        self.folders = folders
        self.overlay = overlay
        self.clock = ThreadAwareClock()
        self.is_saturated = False
        self.collectors = CollectorRegistry()
        self.reports = StatusReports(lambda ids: self.is_saturated and self.worker.are_in_burst(ids))
        self.routes: tuple[HostRoute, ...] = ()
        self._tasks = TaskGroupOwner("test")
        self._writing = TaskGroupOwner("test")
        self.journal = TaskJournal(TaskDB(folder / DATABASE), self.clock, self._writing)
        metrics = AgentMetrics(self.collectors)
        self.logs = LogFeed(engine, saved_logs(), self.clock)
        self.task_use = TaskUseRecord(engine, folder / TASK_VOLUMES)
        self.worker: Worker = Worker(
            node_id=NODE,
            engine=engine,
            images=SwarmImages(engine.image_store, self.clock, lambda: NOBODY, lambda _: [], folder),
            overlay=overlay,
            journal=self.journal,
            clock=self.clock,
            tasks=self._tasks,
            metrics=metrics,
            reports=self.reports,
            files=TaskFiles(folders, self._tasks),
            logs=self.logs,
            volumes=plain_volumes(engine),
            task_use=self.task_use,
            describe=lambda: msgspec.structs.replace(self.health.description, routes=self.routes),
            swarm_socket=SWARM_SOCKET,
        )
        self.health = EngineMonitor(
            engine,
            self.clock,
            metrics,
            description=NodeDescription(),
            on_up=self.worker.engine_up,
            audit=self.worker.audit,
            on_down=self.worker.engine_down,
            on_event=self.worker.engine_event,
            on_description=lambda: None,
        )

    async def start(self) -> None:
        self.worker.load(await self.journal.open())
        self._tasks.spawn(self.health.run(), "engine")

    async def stop(self) -> None:
        await self._tasks.stop()
        await self._writing.stop()
        await self.journal.close()

    def state(self, task: Task) -> S | None:
        status = self.worker.statuses.get(task.id)
        return status.state if status else None

    def err(self, task: Task) -> str:
        return self.worker.statuses[task.id].err

    async def reaches(self, task: Task, state: S | None, *, passing: bool = True) -> None:
        """Waits until a task is in a state. With ``passing``, up to 20 s pass meanwhile on the worker's clock.

        Real time has a limit of its own, as the worker waits for a real disk.
        """
        deadline = Deadline(10)
        steps_left = 200 if passing else 0
        while self.state(task) is not state:
            if steps_left:
                steps_left -= 1
                await self.clock.advance(0.1)
            elif deadline.is_over:
                pytest.fail(f"{task.name} is {self.state(task)}, not {state}")
            await asyncio.sleep(0.005)


@asynccontextmanager
async def bench(
    folder: Path,
    engine: FakeEngine | None = None,
    *,
    overlay: RememberingOverlay | None = None,
    folders: FakeFolders | None = None,
    assigned: Iterable[Assignment] | None = None,
) -> AsyncIterator[WorkerBench]:
    made = WorkerBench(folder, engine or FakeEngine(), overlay or RememberingOverlay(), folders or FakeFolders())
    with made.clock.watching_threads():
        await made.start()
        try:
            if assigned is not None:
                await made.worker.complete(list(assigned))
            yield made
        finally:
            await made.stop()


def wanted(task: Task, desired: S) -> Task:
    """Returns the task with another desired state."""
    return msgspec.structs.replace(task, desired_state=desired)
