"""The manager's side of the child process that delivers messages."""

from collections.abc import Awaitable, Callable, Sequence

import msgspec

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.python_child import call_child
from pyswarm.common.types.notify import HEARTBEAT, Notification, NotifyTarget
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.notify import child
from pyswarm.manager.monitoring.notify.message import message_of
from pyswarm.manager.monitoring.status.wording import node_name

TIMEOUT_S = 25.0

#: Carries out an order, and returns why it has failed; empty if it has not.
Deliver = Callable[[child.Order], Awaitable[str]]


async def deliver(order: child.Order) -> str:
    """Implements ``Deliver``."""
    try:
        return await call_child(child.__name__, order, str, timeout_s=TIMEOUT_S)
    except Unavailable as exc:
        return str(exc)


def order_for(target: NotifyTarget, told: Sequence[Notification], view: View, sender_id: str) -> child.Order:
    """The order that sends notifications to a target as one message, or calls the heartbeat URL."""
    if target.name == HEARTBEAT:
        return child.Order("ping", target.url)
    node, swarm_id = view.nodes.get(sender_id), view.cluster.id if view.cluster is not None else ""
    message = message_of(told, swarm_id, node_name(node) if node is not None else sender_id)
    return child.Order("send", target.url, msgspec.json.encode(message))
