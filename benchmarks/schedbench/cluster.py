"""Clusters for the scheduler, and a store in memory that holds them."""

import asyncio
import time
from collections.abc import Sequence

from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    ContainerSpec,
    Driver,
    EngineDescription,
    Mount,
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    PlacementPreference,
    Platform,
    PluginDescription,
    Resources,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    VolumeOptions,
)
from pyswarm.common.types.service import SpreadOver
from pyswarm.manager.consensus.state import Store, Stored, Transaction

#: What tasks ask for in each case. SwarmKit's benchmark calls ``plugins`` constraints: each task needs a driver
#: that every third node has.
CASES = ("plain", "plugins", "constraints", "spread")
PER_TRANSACTION = 1_000
_CPU, _GIB = 1_000_000_000, 1 << 30


class Memory:
    """Applies proposals at once, in this process and without Raft, like SwarmKit's memory store."""

    def __init__(self) -> None:
        self.store = Store(SystemClock())
        self.store.bind(self._propose)
        self._index = 0

    async def _propose(self, command: bytes) -> bytes:
        await asyncio.sleep(0)
        self._index += 1
        return self.store.apply(self._index, command)


def make_nodes(number: int) -> list[Node]:
    """Returns ready nodes in ten zones; every third has the volume driver ``bench`` and the label ``disk=ssd``."""
    return [_node(n) for n in range(number)]


def _node(number: int) -> Node:
    third = number % 3 == 0
    plugins = (PluginDescription(type="Volume", name="bench"),) if third else ()
    return Node(
        id=new_id(),
        spec=NodeSpec(labels={"zone": f"z{number % 10}", "disk": "ssd" if third else "hdd"}),
        description=NodeDescription(
            hostname=f"host{number}",
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=8 * _CPU, memory_bytes=32 * _GIB),
            engine=EngineDescription(engine_version="20.10.24", plugins=plugins),
        ),
        status=NodeStatus(state=NodeState.READY),
    )


def spec_of(case: str, container: ContainerSpec | None = None) -> TaskSpec:
    """Returns the task spec for one of the ``CASES``. Without ``container`` the container spec is empty, as in
    SwarmKit's benchmark.
    """
    container = container if container is not None else ContainerSpec()
    match case:
        case "plugins":
            options = VolumeOptions(driver_config=Driver(name="bench"))
            mount = Mount(type="volume", source="v", target="/v", volume_options=options)
            return TaskSpec(container_spec=ContainerSpec(image=container.image, mounts=(mount,)))
        case "constraints":
            constraints = ("node.labels.disk == ssd", "node.role == worker")
            return TaskSpec(container_spec=container, placement=Placement(constraints=constraints))
        case "spread":
            zone = PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone"))
            return TaskSpec(container_spec=container, placement=Placement(preferences=(zone,)))
        case _:
            return TaskSpec(container_spec=container)


def make_tasks(number: int, case: str) -> list[Task]:
    """Returns pending tasks for the scheduler.

    As in SwarmKit's benchmark they belong to no service, except in the case ``spread``: spread preferences apply
    only to tasks of a service.
    """
    pending = TaskStatus(state=TaskState.PENDING)
    service_id = new_id() if case == "spread" else ""
    return [
        Task(id=new_id(), spec=spec_of(case), status=pending, service_id=service_id, slot=n if service_id else 0)
        for n in range(1, number + 1)
    ]


async def fill(store: Store, objects: Sequence[Stored]) -> None:
    """Puts objects into a store, in transactions about as large as those of the planners."""
    for start in range(0, len(objects), PER_TRANSACTION):
        part = objects[start : start + PER_TRANSACTION]

        def build(tx: Transaction, part: Sequence[Stored] = part) -> None:
            for obj in part:
                tx.create(obj)

        await store.update(build, reason="benchmark")


class Stopwatch:
    """Measures wall time, and the processor time of this process, since it was made."""

    def __init__(self) -> None:
        self._wall_s, self._cpu_s = time.perf_counter(), time.process_time()

    def read(self) -> dict[str, float]:
        """Returns the wall time and the processor time since the start, in seconds."""
        return {
            "wall_s": round(time.perf_counter() - self._wall_s, 3),
            "cpu_s": round(time.process_time() - self._cpu_s, 3),
        }
