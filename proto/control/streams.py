"""Opens calls to a manager. Small calls share one gRPC stream, and each long-lived stream has its own
connection.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any

import grpc.aio

from pyswarm.common.errors import Unavailable
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.control.calls import CALLS, SERVICE
from pyswarm.proto.errors import answered, error_from_rpc
from pyswarm.proto.multiplex.caller import ServiceCalls


def control_calls(channel: grpc.aio.Channel) -> ServiceCalls:
    """Returns a client that sends calls of Control, the managers' gRPC service for users' requests, over
    ``channel``. Small calls share one stream; those with a large request or a possibly large reply are sent
    separately.
    """
    return ServiceCalls(channel, SERVICE, frozenset(call.name for call in CALLS if call.large_reply))


async def messages_of(
    identity: TLSIdentity,
    addr: str,
    open_call: Callable[[grpc.aio.Channel], Any],
    *,
    has_small_window: bool = False,
) -> AsyncGenerator[Any, None]:
    """Opens a streaming call to the manager at ``addr`` with ``open_call``, and yields its messages. Raises the
    manager's error, or Unavailable when the connection breaks.

    Each stream has its own connection, so that no call has to wait behind a stream that is read slowly.
    ``has_small_window`` is that of ``TLSIdentity.channel``.
    """
    async with identity.channel(addr, has_small_window=has_small_window) as channel:
        call = open_call(channel)
        try:
            # A call and its iterator refer to each other. Unless the iterator is closed, a call that is left early
            # keeps its connection until the next garbage collection.
            async with aclosing(aiter(call)) as messages:
                async for message in messages:
                    yield message
        except grpc.aio.AioRpcError as exc:
            error = error_from_rpc(exc, addr)
            raise error if answered(exc) else Unavailable(str(error)) from exc
        finally:
            call.cancel()
