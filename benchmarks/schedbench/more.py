"""Measures what another task costs a leader, by the number of tasks that exist.

All planners run, with Raft, its journal on disk, and the writer to an etcd in memory.
"""

import asyncio
import gc
import os
import time
from typing import Any

from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from storebench.figures import log, rss_mib
from storebench.member import be_like_a_manager
from support.fake_etcd import FakeEtcd

from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.log import configure_logging
from pyswarm.common.types import (
    Cluster,
    ContainerSpec,
    IPAMConfig,
    Network,
    NetworkAttachmentConfig,
    NetworkSpec,
    ReplicatedMode,
    Service,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    TaskState,
)
from pyswarm.manager.cluster.overlaymap.sync import OverlaySync, OverlaySyncMetrics
from pyswarm.manager.consensus.state import Store
from pyswarm.overlay.etcd.writer import EtcdWriter
from schedbench.cluster import fill, make_nodes
from schedbench.full import create_placed, leading_store, report_all, start_planners

#: Replicas of each existing service, and of the new one.
REPLICAS = 100
ROUNDS = 5
QUIET_S = 2.0


async def run(nodes: int, tasks: int, _case: str) -> dict[str, Any]:
    """Measures the processor time of the process from a service's creation until all its tasks run."""
    configure_logging("bench", "error")
    async with leading_store() as store:
        leader = TaskGroupOwner("leader", lambda name, error: log(f"{name} failed: {error}"))
        try:
            return await _measure(store, leader, nodes, tasks)
        finally:
            await leader.stop()


async def _measure(store: Store, leader: TaskGroupOwner, nodes: int, tasks: int) -> dict[str, Any]:
    network = Network(id=new_id(), spec=NetworkSpec(name="app", ipam=(IPAMConfig(subnet="10.0.0.0/12"),)))
    hosts = [
        replace(n, underlay_addr=f"198.18.{at // 250}.{at % 250 + 1}") for at, n in enumerate(make_nodes(nodes))
    ]
    await fill(store, [Cluster(id="cluster"), network, *hosts])
    start_planners(store, leader)
    writer = EtcdWriter(FakeEtcd().client())
    metrics = OverlaySyncMetrics(CollectorRegistry())
    sync = OverlaySync(store, writer, lambda: (1, store.view.index), SystemClock(), metrics)
    leader.spawn(sync.run(), "overlaysync")
    for number in range(tasks // REPLICAS):
        await _create(store, network, f"old{number}")
    gc.collect()
    be_like_a_manager()
    cpu_s = []
    for number in range(ROUNDS):
        await asyncio.sleep(QUIET_S)
        began_s = time.process_time()
        await _create(store, network, f"new{number}")
        cpu_s.append(time.process_time() - began_s)
    found = {
        "nodes": nodes,
        "tasks": tasks,
        "cpu_ms_per_task": round(1e3 * sorted(cpu_s)[ROUNDS // 2] / REPLICAS, 2),
        "rss_mib": rss_mib(os.getpid()),
    }
    log(f"  {found}")
    return found


async def _create(store: Store, network: Network, name: str) -> None:
    spec = ServiceSpec(
        name=name,
        task_template=TaskSpec(
            container_spec=ContainerSpec(image="busybox:latest"),
            networks=(NetworkAttachmentConfig(target=network.id),),
        ),
        mode=ServiceMode(replicated=ReplicatedMode(replicas=REPLICAS)),
    )
    service = Service(id=new_id(), spec=spec)
    await create_placed(store, service, REPLICAS)
    await report_all(store, service.id, TaskState.RUNNING)
