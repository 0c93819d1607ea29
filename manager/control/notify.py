"""Adds, lists, tests and removes the URLs to which the swarm sends notifications about its problems, and silences
those notifications.
"""

from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.types import timestamp
from pyswarm.common.types.notify import (
    MAX_SILENCE_S,
    Notification,
    Notifications,
    NotifyTarget,
    RebootSilence,
    check_name,
    check_url,
)
from pyswarm.common.types.status import Severity
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.reads import wait_until_readable
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.monitoring.notify.delivery import deliver, order_for
from pyswarm.manager.monitoring.notify.loop import stored_in, update_notifications
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

MAX_TARGETS = 10


class NotifyControl(ControlHandlers):
    """Handles the calls that manage the targets of notifications about the swarm's problems, and that silence
    those notifications for a time. Runs on the leader, except for a list request that accepts stale data.

    ``node_id`` is this manager's node.
    """

    def __init__(self, shared: ControlContext, node_id: str) -> None:
        super().__init__(shared)
        self._node_id = node_id

    @handles(calls.LIST_NOTIFIERS, local=lambda request: request.stale)
    async def list(self, request: pb.ListNotifiersRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the notification targets, with each URL cut down to its scheme. If notifications are silenced,
        the reply also says until when.
        """
        await wait_until_readable(self._store, self._raft, request.stale)
        stored = stored_in(self._store.view)
        shown = Notifications(
            targets=tuple(replace(target, url=f"{target.scheme}://") for target in stored.targets)
        )
        is_silent = stored.is_silent(timestamp(self._clock.now()))
        return object_reply(replace(shown, silent_until=stored.silent_until) if is_silent else shown)

    @handles(calls.ADD_NOTIFIER)
    async def add(self, request: pb.NotifierRequest, _context: HandlerContext) -> pb.Empty:
        """Adds a notification target, or gives an existing target another URL. The URL is validated, but no
        message is sent to it.
        """
        new = NotifyTarget(name=check_name(request.name), url=request.url)
        check_url(new.name, new.url)
        if error := (await deliver(DeliveryOrder("check", new.url))).error:
            raise InvalidArgument(f"cannot add {new.name}: {error}")

        def added(stored: Notifications) -> Notifications:
            others = [target for target in stored.targets if target.name != new.name]
            if len(others) >= MAX_TARGETS:
                raise FailedPrecondition(f"the swarm has {MAX_TARGETS} targets, which is the limit: remove one")
            return replace(stored, targets=tuple(sorted([*others, new], key=lambda target: target.name)))

        await update_notifications(self._store, added)
        return pb.Empty()

    @handles(calls.REMOVE_NOTIFIER)
    async def remove(self, request: pb.NotifierRequest, _context: HandlerContext) -> pb.Empty:
        """Removes a notification target and its queued messages.

        If no target for messages is left, the announced problems are forgotten, so that the next target is told of
        all problems again.
        """

        def removed(stored: Notifications) -> Notifications:
            target = _find(stored, request.name)
            left = replace(stored, targets=tuple(other for other in stored.targets if other != target))
            left = left.without_queued(target.name, stored.queued_for(target.name))
            return left if left.receivers else replace(left, alerts=(), pending=())

        await update_notifications(self._store, removed)
        return pb.Empty()

    @handles(calls.TEST_NOTIFIER)
    async def test(self, request: pb.NotifierRequest, _context: HandlerContext) -> pb.Empty:
        """Sends a test message to the notification target that the request names, or calls its URL if the target
        only gets heartbeats. Raises FailedPrecondition if that fails.
        """
        await self._raft.read_barrier()
        target, now = _find(stored_in(self._store.view), request.name), timestamp(self._clock.now())
        title = f"Notifications to {target.name} work"
        test = Notification(event="test", id="test", severity=Severity.WARNING, time=now, title=title)
        outcome = await deliver(order_for(target, [test], self._store.view, self._node_id))
        if outcome.error:
            raise FailedPrecondition(f"cannot deliver to {target.name}: {outcome.error}")
        await update_notifications(self._store, lambda stored: stored.with_result(target, "", now))
        return pb.Empty()

    @handles(calls.SILENCE_NOTIFIERS)
    async def silence(self, request: pb.SilenceRequest, _context: HandlerContext) -> pb.Empty:
        """Holds back the announcements of problems for some time from now: all of them, or only those that the
        reboot of one node causes. A duration of 0 ends the silence. Heartbeats, and reports that a problem is
        resolved, are still sent.

        Without notification targets, nothing is stored.
        """
        if request.duration_s > MAX_SILENCE_S:
            raise InvalidArgument("a silence lasts at most 24h")
        now = timestamp(self._clock.now())
        until = now + timedelta(seconds=request.duration_s)

        def silenced(stored: Notifications) -> Notifications:
            if not stored.targets:
                return stored
            if request.rebooted_node_id:
                node = self._store.view.nodes.find(request.rebooted_node_id)
                return stored.with_reboot_silence(RebootSilence(node.id, until), now)
            if not request.duration_s:
                return replace(stored, silent_until=until, reboot_silences=())
            return replace(stored, silent_until=until)

        await update_notifications(self._store, silenced)
        return pb.Empty()


def _find(stored: Notifications, name: str) -> NotifyTarget:
    for target in stored.targets:
        if target.name == name:
            return target
    raise NotFound(f"notification target {check_name(name)} not found")
