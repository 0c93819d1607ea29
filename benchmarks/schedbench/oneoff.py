"""Measures the scheduler as SwarmKit does: alone, with tasks in a store in memory."""

import asyncio
import gc
import os
from typing import Any

from storebench.figures import rss_mib
from storebench.member import be_like_a_manager

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Task
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from schedbench.cluster import Memory, Stopwatch, fill, make_nodes, make_tasks


async def run(nodes: int, tasks: int, case: str) -> dict[str, Any]:
    """Measures from the start of the scheduler until every task was seen to have its node."""
    memory = Memory()
    await fill(memory.store, make_nodes(nodes))
    await fill(memory.store, make_tasks(tasks, case))
    gc.collect()
    be_like_a_manager()
    before_mib = rss_mib(os.getpid())
    watch = memory.store.watch(max_pending=10 * tasks)
    scheduler = Scheduler(memory.store, SystemClock())
    stopwatch = Stopwatch()
    running = asyncio.ensure_future(scheduler.run())
    left = tasks
    async for batch in watch:
        left -= sum(1 for event in batch if isinstance(event.new, Task) and event.new.is_placed)
        if not left:
            break
    took = stopwatch.read()
    running.cancel()
    per_node = [len(memory.store.view.tasks.by_node(node.id)) for node in memory.store.view.nodes.values()]
    used = [number for number in per_node if number]
    return {
        "nodes": nodes,
        "tasks": tasks,
        "case": case,
        **took,
        "cpu_us_per_task": round(took["cpu_s"] / tasks * 1e6, 1),
        "decisions_per_cpu_s": round(tasks / took["cpu_s"]),
        "rss_mib": rss_mib(os.getpid()),
        "rss_before_mib": before_mib,
        "fewest_on_a_node_used": min(used),
        "most_on_a_node": max(used),
    }
