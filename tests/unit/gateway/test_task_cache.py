"""The cache of listed tasks: it saves conversions, is never stale, and has a limited size."""

import gc
import random
import tracemalloc

import msgspec
from msgspec.structs import replace
from support.virtual_clock import VirtualClock

from pyswarm.common.types import ContainerSpec, Network, NetworkSpec, Task, TaskNetwork, TaskSpec, TaskState
from pyswarm.gateway.docker_json import service_views
from pyswarm.gateway.docker_json.task_cache import GENERATION_S, TaskCache
from pyswarm.proto.v1 import control_pb2 as pb

NETWORKS = {name: Network(id=name, spec=NetworkSpec(name=name)) for name in ("front", "back")}


def new_task(number: int, padding: int = 0) -> Task:
    return Task(
        id=f"task{number}",
        spec=TaskSpec(container_spec=ContainerSpec(image="nginx", env=("A=" + "x" * padding,))),
        networks=tuple(TaskNetwork(network_id=name) for name in list(NETWORKS)[: number % 3]),
    )


def listed(cache: TaskCache, tasks: list[Task], networks: dict[str, Network] = NETWORKS) -> list[bytes]:
    reply = pb.ListReply(objects=map(msgspec.msgpack.encode, tasks))
    return list(map(cache.converter(networks), reply.objects))


def reused(first: list[bytes], second: list[bytes]) -> list[bool]:
    return [before is after for before, after in zip(first, second, strict=True)]


def test_only_what_has_changed_is_converted_again() -> None:
    cache, tasks = TaskCache(VirtualClock()), [new_task(number) for number in range(3)]
    first = listed(cache, tasks)
    tasks[0] = replace(tasks[0], desired_state=TaskState.SHUTDOWN)
    networks = NETWORKS | {"back": replace(NETWORKS["back"], subnet="10.0.1.0/24")}
    assert reused(first, listed(cache, tasks, networks)) == [False, True, False]


async def test_the_json_is_always_that_of_a_new_conversion() -> None:
    """No change here raises a version, as after a restore, which can give two contents the same version."""
    chance, clock = random.Random(1), VirtualClock()
    cache, tasks = TaskCache(clock, generation_bytes=8_000), [new_task(number) for number in range(9)]
    networks = dict(NETWORKS)
    for _ in range(300):
        number, name = chance.randrange(len(tasks)), chance.choice(list(networks))
        tasks[number] = replace(tasks[number], node_id=chance.choice("ab"))
        networks[name] = replace(networks[name], vni=chance.choice((1, 1, 1, 2)))
        visible = {name: network for name, network in networks.items() if chance.random() < 0.8}
        asked = chance.sample(tasks, 6)
        expected = [msgspec.json.encode(service_views.task(task, visible)) for task in asked]
        assert listed(cache, asked, visible) == expected
        await clock.advance(GENERATION_S / 10)


async def test_a_task_that_nobody_lists_for_a_generation_is_dropped() -> None:
    clock = VirtualClock()
    cache, tasks = TaskCache(clock), [new_task(0), new_task(1)]
    first = listed(cache, tasks)
    for _ in range(2):
        await clock.advance(GENERATION_S)
        listed(cache, tasks[:1])
    assert reused(first, listed(cache, tasks)) == [True, False]


async def test_the_memory_is_limited_to_two_generations() -> None:
    clock, limit_bytes = VirtualClock(), 300_000
    cache = TaskCache(clock, limit_bytes)
    listed(cache, [new_task(2)])  # The first conversion makes msgspec's own tables.
    tracemalloc.start()
    try:
        for generation in range(3):
            listed(cache, [new_task(generation * 300 + number, padding=1_000) for number in range(300)])
            await clock.advance(GENERATION_S)
        gc.collect()
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert limit_bytes < used_bytes < 2.1 * limit_bytes
