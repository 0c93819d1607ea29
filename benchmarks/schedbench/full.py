"""Measures a service from its creation until every task has its node, then one task that fails.

All of a leader's planners run, with Raft and its journal on disk.
"""

import asyncio
import gc
import os
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from storebench.figures import log, rss_mib
from storebench.member import be_like_a_manager

from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    Cluster,
    ContainerSpec,
    ReplicatedMode,
    RestartPolicy,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
)
from pyswarm.manager.consensus.raft import Member, RaftConfig, RaftNode
from pyswarm.manager.consensus.state import Store, StoreLoop, Transaction
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.tasks.orchestrator import Orchestrator, TaskReaper
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from schedbench.cluster import Stopwatch, fill, make_nodes, spec_of

PER_TRANSACTION = 200
FAILURES = 10
QUIET_S = 3.0


class _Nowhere:
    """A Raft network that delivers nothing, for a single manager."""

    def send(self, _node_id: str, _addr: str, _payload: bytes) -> bool:
        return False

    def forget(self, _node_id: str) -> None:
        pass


@asynccontextmanager
async def leading_store() -> AsyncIterator[Store]:
    """Yields the store of a manager that is alone, on this disk."""
    with tempfile.TemporaryDirectory(dir=Path(__file__).parent.parent) as folder:
        store = Store(SystemClock())
        me = Member("bench", "127.0.0.1:1")
        node = RaftNode(RaftConfig(f"{folder}/raft", me.node_id, me.addr), store, _Nowhere(), initial_members=[me])
        store.bind(node.propose)
        leads = asyncio.Event()
        node.on_leadership(lambda leading, _term: leads.set() if leading else None)
        await node.start()
        await leads.wait()
        try:
            yield store
        finally:
            await store.close()
            await node.stop()


async def run(nodes: int, tasks: int, case: str) -> dict[str, Any]:
    """Measures how long a leader takes to place all tasks of a new service, and then to replace a single failed
    task.
    """
    async with leading_store() as store:
        leader = TaskGroupOwner("leader", lambda name, error: log(f"{name} failed: {error}"))
        try:
            return await _measure(store, leader, nodes, tasks, case)
        finally:
            await leader.stop()


def start_planners(store: Store, leader: TaskGroupOwner) -> None:
    """Starts those of a leader's loops that decide on tasks."""
    loops: list[type[StoreLoop]] = [Allocator, Scheduler, Orchestrator, TaskReaper]
    for kind in loops:
        loop = kind(store, SystemClock())
        leader.spawn(loop.run(), loop.name)


async def create_placed(store: Store, service: Service, tasks: int) -> None:
    """Creates the service, and returns once ``tasks`` tasks have been assigned to nodes."""
    watch = store.watch(max_pending=10 * tasks)
    await store.update(lambda tx: tx.create(service))
    async for batch in watch:
        tasks -= sum(1 for e in batch if isinstance(e.new, Task) and e.new.status.state is TaskState.ASSIGNED)
        if not tasks:
            break
    watch.close()


async def _measure(store: Store, leader: TaskGroupOwner, nodes: int, tasks: int, case: str) -> dict[str, Any]:
    await fill(store, [Cluster(id="cluster"), *make_nodes(nodes)])
    start_planners(store, leader)
    await asyncio.sleep(1)
    gc.collect()
    be_like_a_manager()
    before_mib = rss_mib(os.getpid())
    template = replace(
        spec_of(case, ContainerSpec(image="busybox:latest")), restart_policy=RestartPolicy(delay_ns=0)
    )
    mode = ServiceMode(replicated=ReplicatedMode(replicas=tasks))
    service = Service(id=new_id(), spec=ServiceSpec(name="web", task_template=template, mode=mode))
    stopwatch = Stopwatch()
    await create_placed(store, service, tasks)
    took = stopwatch.read()
    found = {
        "nodes": nodes,
        "tasks": tasks,
        "case": case,
        **took,
        "decisions_per_s": round(tasks / took["wall_s"]),
        "rss_mib": rss_mib(os.getpid()),
        "rss_before_mib": before_mib,
        "aim_s": 20.0,
    }
    log(f"  {found}")
    await report_all(store, service.id, TaskState.RUNNING)
    await asyncio.sleep(QUIET_S)
    return {**found, "one_failure": await _fail_some(store, service.id)}


async def report_all(store: Store, service_id: str, state: TaskState) -> None:
    """Sets the status of all the service's tasks to ``state``, as their agents' reports would."""
    ids = [task.id for task in store.view.tasks.by_service(service_id)]
    for start in range(0, len(ids), PER_TRANSACTION):
        part = ids[start : start + PER_TRANSACTION]
        await store.update(lambda tx, part=part: [_report(tx, task_id, state) for task_id in part])


def _report(tx: Transaction, task_id: str, state: TaskState) -> None:
    task = tx.view.tasks.find(task_id)
    tx.update(replace(task, status=replace(task.status, state=state, timestamp=tx.now)))


async def _fail_some(store: Store, service_id: str) -> dict[str, Any]:
    """Lets tasks fail one after the other.

    Measures the processor time of the whole process until each is replaced.
    """
    cpu_ms, wall_ms = [], []
    running = [t for t in store.view.tasks.by_service(service_id) if t.is_wanted]
    for victim in running[:: len(running) // FAILURES][:FAILURES]:
        watch = store.watch()
        began_s, began_cpu_s = time.perf_counter(), time.process_time()
        await store.update(lambda tx, victim=victim: _report(tx, victim.id, TaskState.FAILED))
        async for batch in watch:
            if any(isinstance(e.new, Task) and e.new.status.state is TaskState.ASSIGNED for e in batch):
                break
        cpu_ms.append((time.process_time() - began_cpu_s) * 1e3)
        wall_ms.append((time.perf_counter() - began_s) * 1e3)
        watch.close()
        await asyncio.sleep(1)
    return {
        "median_cpu_ms": round(sorted(cpu_ms)[len(cpu_ms) // 2], 1),
        "max_cpu_ms": round(max(cpu_ms), 1),
        "median_wall_ms": round(sorted(wall_ms)[len(wall_ms) // 2], 1),
        "aim_cpu_ms": 50,
    }
