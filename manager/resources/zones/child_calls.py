"""Reads and changes DNS zones at their providers. Each call starts a child process, so that the manager never
loads a provider's library.
"""

from collections.abc import Awaitable, Callable

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.python_child import call_child
from pyswarm.manager.resources.zones.protocol import ZoneReply, ZoneRequest

AskProvider = Callable[[ZoneRequest], Awaitable[ZoneReply]]

READ_TIMEOUT_S = 25.0
#: The timeout of a call with changes. Cloudflare takes a request for each record, and Hetzner up to 20 s for a
#: change.
_CHANGE_TIMEOUT_S = 120.0


async def ask_provider(request: ZoneRequest) -> ZoneReply:
    """Has a child process read a DNS zone at its provider and make the request's changes. Returns the zone's
    records from before the changes, and the changes that have failed.

    Raises Unavailable if the call fails as a whole, for example because the zone cannot be read, a rate limit is
    reached, or the child process takes too long. Some changes may have been made by then.
    """
    timeout_s = _CHANGE_TIMEOUT_S if request.changes else READ_TIMEOUT_S
    reply = await call_child("pyswarm.manager.resources.zones.child", request, ZoneReply, timeout_s=timeout_s)
    if reply.error:
        raise Unavailable(reply.error)
    return reply
