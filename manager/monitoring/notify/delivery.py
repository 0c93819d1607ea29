"""Builds the requests (``DeliveryOrder``) for the child process that delivers notifications, and runs that process
for a manager.
"""

from collections.abc import Awaitable, Callable, Sequence

import msgspec

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.python_child import call_child
from pyswarm.common.types.notify import HEARTBEAT, Notification, NotifyTarget
from pyswarm.common.types.status import ProblemKey
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.notify import child
from pyswarm.manager.monitoring.notify.message import message_of
from pyswarm.manager.monitoring.notify.protocol import CHILD_TIMEOUT_S, DeliveryOrder, DeliveryOutcome, Result
from pyswarm.manager.monitoring.status.subjects import subjects_of

TIMEOUT_S = CHILD_TIMEOUT_S + 5.0

#: Carries out an order, and returns how it has ended.
Deliver = Callable[[DeliveryOrder], Awaitable[DeliveryOutcome]]


async def deliver(order: DeliveryOrder) -> DeliveryOutcome:
    """Has a child process send a notification to the order's URL, ping that URL or only validate it, as the
    order's ``action`` says. Returns the outcome. A child that gives no answer counts as a failed delivery.
    """
    try:
        return await call_child(child.__name__, order, DeliveryOutcome, timeout_s=TIMEOUT_S)
    except Unavailable as exc:
        return DeliveryOutcome(Result.FAILED, str(exc))


def order_for(
    target: NotifyTarget, notifications: Sequence[Notification], view: View, sender_id: str
) -> DeliveryOrder:
    """Returns the request for the delivering child process to send the notifications to ``target``, a named URL,
    as one message. If the target is the heartbeat URL of an outside monitor, the request only calls that URL.
    ``sender_id`` is this manager's node ID.
    """
    if target.name == HEARTBEAT:
        return DeliveryOrder("ping", target.url)
    node, swarm_id = view.nodes.get(sender_id), view.cluster.id if view.cluster is not None else ""
    subjects = subjects_of(view, (ProblemKey.decode(notification.id) for notification in notifications))
    message = message_of(notifications, swarm_id, node.display_name if node is not None else sender_id, subjects)
    return DeliveryOrder("send", target.url, msgspec.json.encode(message))
