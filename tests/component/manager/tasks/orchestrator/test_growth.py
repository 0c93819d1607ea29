"""Ten times as much takes about ten times as long: nothing compares everything with everything."""

import asyncio
import gc
import time
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from support.control_context import control_context
from support.plans import NOW_S, mode_of, node_of, nodes_of, service_of, task_of
from support.store import local_store

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    ContainerSpec,
    EndpointSpec,
    Network,
    NetworkAttachmentConfig,
    NetworkSpec,
    Node,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateStatus,
    timestamp,
)
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.consensus.state.statuses import status_of
from pyswarm.manager.control.filters import select
from pyswarm.manager.control.replies import page
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.control.stack_check import StackCheck
from pyswarm.manager.control.validate.specs import check_service
from pyswarm.manager.tasks.dispatcher.assignments import AssignmentSet
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.overlay.dns.answers import ClusterNames

pytestmark = pytest.mark.slow

#: Far below what a square would take (100), and above what a busy machine and its caches make of ten.
MOST = 30.0

Work = Callable[[], Any]


def spec(number: int, **template: Any) -> ServiceSpec:
    """A service with a published port, on a network of its own."""
    return ServiceSpec(
        name=f"web{number}",
        task_template=TaskSpec(
            container_spec=ContainerSpec(image="nginx", env=("A={{.Task.Slot}}",)),
            networks=(NetworkAttachmentConfig(target="n0"),),
            **template,
        ),
        endpoint_spec=EndpointSpec(ports=(PortConfig(target_port=80),)),
    )


async def filled(tasks: int) -> Store:
    """A store with so many tasks, of one service for each ten, on one node for each hundred."""
    store, _ = local_store(SystemClock())
    running = TaskStatus(state=TaskState.RUNNING)

    def build(tx: Transaction, first: int) -> None:
        for number in range(first, first + 10):
            service = Service(id=f"s{number}", spec=ServiceSpec(name=f"web{number}"))
            tx.create(service)
            if number % 10 == 0:
                tx.create(
                    Node(id=f"h{number // 10}", underlay_addr=f"192.0.{number // 2500}.{number // 10 % 250 + 1}")
                )
            for slot in range(1, 11):
                addr = f"10.{number // 2500}.{number // 10 % 250}.{number % 10 * 10 + slot}/8"
                tx.create(
                    Task(
                        id=f"t{number}-{slot}",
                        service_id=service.id,
                        service_name=service.spec.name,
                        slot=slot,
                        node_id=f"h{number // 10}",
                        status=running,
                        networks=(TaskNetwork(network_id="n0", addr=addr),),
                    )
                )

    network = Network(id="n0", spec=NetworkSpec(name="n0"), subnet="10.0.0.0/8", gateway="10.255.0.1", vni=5000)
    await store.update(lambda tx: tx.create(network))
    for first in range(0, tasks // 10, 10):
        await store.update(lambda tx, first=first: build(tx, first))
    return store


async def listing(size: int) -> Work:
    """All tasks, page by page."""
    store = await filled(size)

    def work() -> None:
        after = "-"
        while after:
            _, after = page(select(store.view, "task", {}), after.strip("-"))

    return work


async def counting(size: int) -> Work:
    """How many tasks of each service run."""
    store = await filled(size)
    return lambda: [status_of(store.view, service) for service in store.view.services.values()]


async def mapping(size: int) -> Work:
    """The overlay's map, and the names in it."""
    store = await filled(size)

    def work() -> None:
        made = OverlayMap(store)
        for _ in made.scan_all():
            pass
        ClusterNames(made.state)

    return work


async def assigning(size: int) -> Work:
    """The tasks of a node, which all change at once."""
    store, _ = local_store(SystemClock())
    for first in range(0, size, 100):
        await store.update(
            lambda tx, first=first: [
                tx.create(Task(id=f"t{n}", node_id="h", status=TaskStatus(state=TaskState.ASSIGNED)))
                for n in range(first, first + 100)
            ]
        )
    return lambda: AssignmentSet("h").next_changes(store.view)


async def planning(size: int) -> Work:
    """A service of which half is updated."""
    new, old = service_of(mode_of("replicated", size), "new"), service_of(mode_of("replicated", size), "old")
    started = UpdateStatus(state="updating", started_at=timestamp(NOW_S - 60))
    service = msgspec.structs.replace(new, update_status=started)
    nodes = nodes_of(*(node_of(f"n{number}") for number in range(100)))
    tasks = [
        task_of(new if slot % 2 else old, f"t{slot}", slot, node=f"n{slot % 100}", reason="update")
        for slot in range(1, size + 1)
    ]
    return lambda: plan_service(service, tasks, nodes, NOW_S)


async def creating(size: int) -> Callable[[], Awaitable[object]]:
    """Services one after the other, each with a port and a virtual IP."""
    store = await filled(10)
    actions = ServiceChanges(store, SystemClock())

    async def work() -> None:
        for number in range(size):
            await actions.create(spec(number + 1_000_000))

    return work


async def checking_a_stack(size: int) -> Callable[[], Awaitable[object]]:
    """A stack of so many services."""
    store = await filled(10)

    async def ready() -> None:
        pass

    async def refused(_services: object) -> None:
        pass

    raft: Any = SimpleNamespace(read_barrier=ready, is_leader=True)
    mounted: Any = SimpleNamespace(refused=refused)
    queries: Any = SimpleNamespace()
    check = StackCheck(control_context(store, SystemClock(), raft=raft, queries=queries), mounted)
    return lambda: check.check((), (), [spec(number + 1_000_000) for number in range(size)])


async def judging(size: int) -> Work:
    """A service with so many variables."""
    env = tuple(f"A{number}={{{{.Task.Slot}}}}" for number in range(size))
    given = ServiceSpec(name="web", task_template=TaskSpec(container_spec=ContainerSpec(image="a", env=env)))
    return lambda: check_service(given)


async def took_s(make: Callable[[int], Awaitable[Any]], size: int, tries: int) -> float:
    """The least processor time of some tries."""
    best_s = float("inf")
    for _ in range(tries):
        work = await make(size)
        gc.collect()
        began_s = time.thread_time()
        result = work()
        if asyncio.iscoroutine(result):
            await result
        best_s = min(best_s, time.thread_time() - began_s)
    return best_s


@pytest.mark.parametrize(
    ("make", "usual"),
    [
        (listing, 2_000),
        (counting, 2_000),
        (mapping, 2_000),
        (assigning, 1_000),
        (planning, 1_000),
        (creating, 100),
        (checking_a_stack, 50),
        (judging, 900),
    ],
    ids=lambda given: getattr(given, "__name__", str(given)),
)
async def test_ten_times_as_much_takes_about_ten_times_as_long(
    make: Callable[[int], Awaitable[Any]], usual: int
) -> None:
    # Both are measured in each round, as the load from other processes changes the processor's speed.
    for _ in range(3):
        few_s, many_s = await took_s(make, usual, tries=2), await took_s(make, 10 * usual, tries=1)
        print(f"{make.__name__}: {few_s * 1000:.1f} ms, {many_s * 1000:.1f} ms for 10 times as much")
        if many_s < MOST * max(few_s, 0.0005):
            return
    pytest.fail(f"{many_s / few_s:.0f} times as long for 10 times as much")
