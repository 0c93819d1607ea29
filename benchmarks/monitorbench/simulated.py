"""Runs agents whose tasks have no containers. They report tasks as running, and answer the leader's queries."""

import asyncio
import random
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
from servicebench.agents import Agents, NoWorker
from storebench.child import serve_requests

from pyswarm.agent.leader.queries import QueryFeed
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.agent.tasks.assignments import Assignment, RemovedObject
from pyswarm.agent.tasks.reports import StatusReports, TaskReport
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.log import configure_logging
from pyswarm.common.types import Task, TaskState, TaskStatus, paths, timestamp, usage
from pyswarm.common.types.task import ContainerStatus
from pyswarm.proto.queries import NETWORK_PATHS, READ_USAGE
from pyswarm.proto.v1 import nodequery_pb2 as pb

GIB = 1024**3
#: Queries belong to one round unless there is such a pause between them.
ROUND_GAP_S = 3.0


class _Worker(NoWorker):
    def __init__(self, reports: StatusReports) -> None:
        self._reports = reports
        self.running: dict[str, Task] = {}
        self._ended: set[str] = set()

    async def complete(self, assignments: Sequence[Assignment]) -> None:
        await self.incremental(assignments)

    async def incremental(self, assignments: Sequence[Assignment]) -> None:
        for each in assignments:
            if isinstance(each, RemovedObject):
                self._ended.discard(each.id)
            elif isinstance(each, Task) and not each.status.state.ended and each.id not in self._ended:
                self._follow(each)

    def _follow(self, task: Task) -> None:
        if task.desired_state.ended:
            self.end(task, TaskState.SHUTDOWN)
        elif task.desired_state is TaskState.READY and task.status.state is not TaskState.READY:
            self._report(task, state=TaskState.READY)
        elif task.desired_state is TaskState.RUNNING and task.id not in self.running:
            self.running[task.id] = task
            self._report(task, state=TaskState.RUNNING, container_status=ContainerStatus(container_id=task.id))

    def end(self, task: Task, state: TaskState, **fields: Any) -> None:
        self.running.pop(task.id, None)
        self._ended.add(task.id)
        self._report(task, state=state, **fields)

    def _report(self, task: Task, **fields: Any) -> None:
        self._reports.put(task.id, TaskReport(TaskStatus(timestamp=timestamp(time.time()), **fields)))


class _Queries(QueryFeed):
    """Answers the leader's queries to a simulated node, with a made-up usage sample and network probes that all
    succeeded. Records the time of each query in ``asked_s``, by kind.
    """

    def __init__(self, worker: _Worker, probed: bytes, asked_s: dict[str, list[float]]) -> None:
        super().__init__(QueryHandlers(), SystemClock())
        self._worker, self._probed, self._asked_s = worker, probed, asked_s

    async def answer(self, query: pb.NodeQuery) -> pb.QueryAnswer:
        self._asked_s[query.kind].append(time.time())
        if query.kind == NETWORK_PATHS.name:
            return pb.QueryAnswer(id=query.id, body=self._probed)
        if query.kind != READ_USAGE.name:
            return await super().answer(query)
        services = {
            task.service_id: usage.Used(random.random(), GIB / 8) for task in self._worker.running.values()
        }
        sample = usage.Sample(usage.STEP_S, usage.Used(10.0, 2 * GIB), 20 * GIB, 100 * GIB, services)
        page = usage.SamplePage([(int(time.time() // usage.STEP_S), sample)])
        return pb.QueryAnswer(id=query.id, body=msgspec.msgpack.encode(page))


class _Nodes(Agents):
    def __init__(self, host: str, token: str, root_pem: bytes, count: int) -> None:
        super().__init__(host, token, root_pem)
        self._workers: list[_Worker] = []
        self._probed = msgspec.msgpack.encode(
            paths.ProbedPaths((paths.PathKind(("vxlan",)),), b"\1" * (count + 2))
        )
        self.asked_s: dict[str, list[float]] = defaultdict(list)

    def worker_and_queries(self, reports: StatusReports) -> tuple[NoWorker, QueryFeed]:
        self._workers.append(worker := _Worker(reports))
        return worker, _Queries(worker, self._probed, self.asked_s)

    def fail(self, service: str = "") -> None:
        """Ends a random running task with an error. With ``service``, the task is of that service."""
        for worker in random.sample(self._workers, len(self._workers)):
            if tasks := [task for task in worker.running.values() if service in ("", task.service_name)]:
                exited = ContainerStatus(container_id=(task := random.choice(tasks)).id, exit_code=1)
                worker.end(task, TaskState.FAILED, err="task: non-zero exit (1)", container_status=exited)
                return

    async def keep_failing(self, per_s: float) -> None:
        due_s = time.monotonic()
        while per_s:
            self.fail()
            due_s += 1 / per_s
            await asyncio.sleep(due_s - time.monotonic())


def _rounds(times_s: Sequence[float]) -> list[list[float]]:
    """Returns the times of the first and the last query of each round."""
    rounds: list[list[float]] = []
    for at_s in times_s:
        if not rounds or at_s - rounds[-1][1] > ROUND_GAP_S:
            rounds.append([at_s, at_s])
        rounds[-1][1] = at_s
    return rounds


async def run(host: str, token: str, root: Path, count: int) -> None:
    """Runs ``count`` simulated nodes, and answers the benchmark's requests until standard input ends."""
    configure_logging("agents", "error")
    nodes = _Nodes(host, token, root.read_bytes(), count)
    nodes.open(count)
    failing = asyncio.create_task(nodes.keep_failing(0))

    async def answer(request: dict[str, Any]) -> dict[str, Any]:
        nonlocal failing
        match request:
            case {"what": "fail", "service": service}:
                nodes.fail(service)
            case {"what": "keep failing", "per_s": per_s}:
                failing.cancel()
                failing = asyncio.create_task(nodes.keep_failing(per_s))
            case {"what": "rounds"}:
                return {kind: _rounds(times_s) for kind, times_s in nodes.asked_s.items()}
        return {"connected": nodes.connected, "lost": nodes.lost}

    await serve_requests(answer)
