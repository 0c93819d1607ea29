"""Keeps a stream from the leader open for as long as the session lasts, and reconnects when it breaks."""

from collections.abc import Awaitable, Callable

import grpc.aio

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.errors import error_from_rpc

log = get_logger("agent")

#: The delay before a broken stream is opened again while its session goes on.
RETRY_S = 1.0


async def keep_listening(
    identity: TLSIdentity,
    addr: str,
    clock: Clock,
    listen: Callable[[grpc.aio.Channel], Awaitable[None]],
    what: str,
) -> None:
    """Calls ``listen`` with a new gRPC channel to the leader at ``addr``, and again after a delay whenever it
    returns or the channel breaks. Runs until cancelled. ``what`` is the log message for a broken channel.
    """
    while True:
        try:
            async with identity.channel(addr) as channel:
                await listen(channel)
        except grpc.aio.AioRpcError as exc:
            log.debug(what, reason=str(error_from_rpc(exc, addr)))
        await clock.sleep(RETRY_S)
