"""Runs a host's overlay as the daemon does, in a process inside the host's network namespace.

``hostchild.py NODE ADDR PID CONTAINER_ADDR COUNT ROUNDS`` brings ``COUNT`` containers of other hosts into the
kernel and out again. It prints one JSON list with the seconds that each part of a round took.
"""

import asyncio
import json
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

import msgspec
import uvloop
from prometheus_client import CollectorRegistry
from support.overlay_child import no_engine
from support.overlay_net import NETWORK

from netbench.generated import generated
from pyswarm.common.network.fence import Fence
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.log import configure_logging
from pyswarm.overlay.api import LocalNetwork, Overlay, OverlayParts
from pyswarm.overlay.etcd.model import OverlayState, Synced

CLIENT = "client"
LIMIT_S = 60.0
#: After a long pass the overlay waits before the next, so that a stream of news does not occupy a core. After this
#: time it starts at once again.
QUIET_S = 2.0


class Programmer:
    """Feeds states to a host's overlay, and times how long forwarding, virtual IPs, names and published ports take
    to be applied.
    """

    def __init__(self, node_id: str, addr: str) -> None:
        self._collectors = CollectorRegistry()
        self._applied: Fence = (0, 0)
        self._changed = asyncio.Event()
        self._turn = 0
        self._parts = OverlayParts(
            node_id=node_id,
            underlay_addr=addr,
            clock=SystemClock(),
            ask_engine=no_engine,
            collectors=self._collectors,
            resync_s=3600,
            on_draining=lambda _task_ids: None,
            on_applied=self._take,
        )
        self.overlay = Overlay(self._parts)

    def _take(self, fence: Fence, _asked: bool) -> None:
        self._applied = fence
        self._changed.set()

    async def bring(self, state: OverlayState) -> float:
        """Gives the overlay a state, and returns the seconds until all of it is applied on this host."""
        self._turn += 1
        wanted = (1, self._turn)
        state = msgspec.structs.replace(state, synced=Synced(wanted, asked=wanted))
        async with asyncio.timeout(LIMIT_S):
            started = time.perf_counter()
            self.overlay.update(state)
            while self._applied < wanted:
                self._changed.clear()
                await self._changed.wait()
            return time.perf_counter() - started

    async def look(self) -> float:
        """Returns the seconds that a full check of the forwarding entries takes when nothing needs to change."""
        started = time.perf_counter()
        await self._parts.forwarding.check()
        return time.perf_counter() - started

    def failures(self) -> float:
        """Returns how often something could not be applied."""
        return self._collectors.get_sample_value("pyswarm_overlay_failures_total") or 0.0


async def main(node_id: str, addr: str, pid: int, container_addr: str, count: int, rounds: int) -> None:
    """Times adding, checking and removing ``count`` endpoints of other hosts in each round, and prints the times
    as JSON.
    """
    programmer = Programmer(node_id, addr)
    overlay = programmer.overlay
    await overlay.start()
    network = msgspec.convert(NETWORK, LocalNetwork)
    few, many = generated(1), generated(count)
    await programmer.bring(few)
    await overlay.attach(network)
    overlay.set_client(CLIENT, [container_addr], [network.network_id], pid=pid)
    await programmer.bring(few)
    found = []
    for _ in range(rounds):
        await asyncio.sleep(QUIET_S)
        put_s = await programmer.bring(many)
        look_s = await programmer.look()
        await asyncio.sleep(QUIET_S)
        found.append({"put_s": put_s, "look_s": look_s, "remove_s": await programmer.bring(few)})
    if programmer.failures():
        raise SystemExit(f"{programmer.failures():g} passes failed")
    await overlay.stop()
    print(json.dumps(found), flush=True)


if __name__ == "__main__":
    configure_logging("bench")
    node, address, process, container, how_many, how_often = sys.argv[1:]
    uvloop.run(main(node, address, int(process), container, int(how_many), int(how_often)))
