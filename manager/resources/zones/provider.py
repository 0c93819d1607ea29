"""Reads and changes zones at their providers."""

from collections.abc import Awaitable, Callable

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.python_child import call_child
from pyswarm.common.text import one_line
from pyswarm.manager.resources.zones.protocol import Reply, Request

Provider = Callable[[Request], Awaitable[Reply]]

READ_TIMEOUT_S = 25.0
#: Cloudflare takes a request for each record.
_CHANGE_TIMEOUT_S = 120.0
_MAX_ERROR_CHARS = 300


async def ask_provider(request: Request) -> Reply:
    """Raises Unavailable if the zone cannot be read, or a change fails."""
    timeout_s = _CHANGE_TIMEOUT_S if request.changes else READ_TIMEOUT_S
    reply = await call_child("pyswarm.manager.resources.zones.child", request, Reply, timeout_s=timeout_s)
    if reply.error:
        raise Unavailable(one_line(reply.error, _MAX_ERROR_CHARS))
    return reply
