"""How long the leader takes to plan the loss of every host, and for how long it does nothing else meanwhile."""

import asyncio
import time
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace
from support import loss_world as world
from support.status_world import view_of

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.service import ReplicatedMode, ServiceMode
from pyswarm.manager.consensus.state import Stored
from pyswarm.manager.monitoring.status.host_losses import plan_losses
from pyswarm.manager.volume_data.recovery.host_loss import HostLossFacts

AIM_S = 1.0
BACKUPS = 10


async def run(nodes: int, services: int) -> dict[str, Any]:
    """Measures the time to plan the loss of every node, and the longest stall of the event loop meanwhile.

    A third of the services have a volume with backups, and half of these volumes a standby. The other services
    have three replicas. All reserve memory.
    """
    view = view_of(*_objects(nodes, services))
    began_s, cpu_s = time.perf_counter(), time.process_time()
    planning = asyncio.ensure_future(
        plan_losses(view, [n.id for n in view.nodes.values()], HostLossFacts(), SystemClock())
    )
    pauses_s = []
    while not planning.done():
        turn_s = time.process_time()
        await asyncio.sleep(0)
        pauses_s.append(time.process_time() - turn_s)
    return {
        "nodes": nodes,
        "services": services,
        "planned_services": sum(len(plan.services) for plan in planning.result()),
        "blocked_services": sum(len(plan.blocked) for plan in planning.result()),
        "wall_s": round(time.perf_counter() - began_s, 3),
        "cpu_s": round(time.process_time() - cpu_s, 3),
        "longest_pause_cpu_s": round(max(pauses_s), 3),
        "aim_s": AIM_S,
    }


def _objects(nodes: int, services: int) -> Iterator[Stored]:
    def host(number: int) -> str:
        return f"h{number % nodes + 1}"

    yield from (world.node(host(n), gib=64, is_manager=n < 3) for n in range(nodes))
    for n in range(services):
        if n % 3:
            web = world.service(f"web{n}", gib=1)
            web = replace(web, spec=replace(web.spec, mode=ServiceMode(replicated=ReplicatedMode(replicas=3))))
            yield from world.running(web, host(n), host(n + 1), host(n + 2))
        else:
            db = world.service(f"db{n}", f"data{n}", gib=1)
            yield from world.running(db, host(n))
            yield world.volume(f"data{n}", db, on=host(n), standby=host(n + 1) if n % 2 else "")
            yield from (world.backup(f"data{n}", on=host(n + 2), age_s=3600 * (k + 1)) for k in range(BACKUPS))
