"""Answers the queries that wait in the sockets of the previous release, whose resolver listened on port 53 itself,
and frees that port.

That release's holder process outlives its daemon. It has another Unix socket than today's holder, so that neither
release takes the other's sockets for its own.
"""

import asyncio
from pathlib import Path
from socket import IPPROTO_UDP

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.dns.handler import QueryHandler
from pyswarm.overlay.dns.holder import WAIT_S
from pyswarm.overlay.dns.sockets import from_holder
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.conntrack import delete_flows
from pyswarm.overlay.types.flows import FlowSearch

log = get_logger("dns")

#: The name of the previous holder's Unix socket in the run directory.
PREVIOUS_HOLDER = "names.sock"


async def answer_until_closed(holder_socket: Path, handler: QueryHandler, clock: Clock) -> None:
    """Answers on the sockets of the holder at ``holder_socket`` until that process ends for want of a daemon, and
    then closes them. Returns at once if there is no such process.
    """
    held = await asyncio.to_thread(from_holder, holder_socket)
    if held is None or held.lease is None:
        return
    held.lease.close()
    addr, port = held.udp.getsockname()
    try:
        await handler.start(held.udp, held.tcp)
        await clock.sleep(WAIT_S)
    finally:
        await handler.stop()
    # The queries of a client that keeps its socket would go on to the closed port.
    search = FlowSearch(lambda flow: flow.routed_to_port == port, IPPROTO_UDP, addr)
    try:
        await asyncio.to_thread(delete_flows, search)
    except OverlayError as exc:
        log.warning("a DNS client that keeps its socket may get no answers", reason=str(exc))
