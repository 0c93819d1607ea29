"""Receives the leader's orders for logs of this node's tasks, and carries them out."""

import asyncio
from typing import Any

import grpc.aio

from pyswarm.agent.engine import Engine, EngineEvent
from pyswarm.agent.leaderstreams import keep_listening
from pyswarm.agent.logs.notifier import LogNotifier
from pyswarm.agent.logs.saved import SavedLogs
from pyswarm.agent.logs.subscription import Subscription
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import logs_pb2 as pb
from pyswarm.proto.v1 import logs_pb2_grpc

log = get_logger("agent")

#: How long a container that has ended is kept for those who follow its log. A client may not read at all.
LAST_LINES_S = 5.0


class LogFeed:
    """Sends the leader the logs of this node's tasks that it asks for. Call ``serve`` for as long as a session
    with the leader lasts.

    Logs have their own connection, because heartbeats must not wait behind them.
    """

    def __init__(self, engine: Engine, saved: SavedLogs, clock: Clock) -> None:
        self._engine = engine
        self._saved = saved
        self._clock = clock
        self._notifier = LogNotifier()

    def engine_event(self, event: EngineEvent) -> None:
        """Wakes the readers that follow the log of the task whose container had the event."""
        self._notifier.wake(event.task_id)

    def engine_up(self) -> None:
        """Wakes all log readers, because the engine has become available."""
        self._notifier.wake_all()

    async def until_read(self, task_id: str) -> None:
        """Waits, for at most ``LAST_LINES_S``, until the readers that follow an ended task's log have finished.
        Call it before the container is removed.

        An engine may end a followed log before its last lines, which would be lost with the container.
        """
        if (all_left := self._notifier.all_left(task_id)) is not None:
            await wait_at_most(all_left, self._clock, LAST_LINES_S)

    async def serve(self, identity: TLSIdentity, addr: str) -> None:
        """Receives the log requests of the leader at ``addr`` and streams the logs to it, until cancelled."""
        await keep_listening(
            identity, addr, self._clock, self._listen, "cannot receive log requests from the leader"
        )

    async def _listen(self, channel: grpc.aio.Channel) -> None:
        """Receives the leader's orders for ``service logs`` requests. Each order starts sending the logs of a
        request, adds tasks to a running request, or cancels one.
        """
        stub: Any = logs_pb2_grpc.LogBrokerStub(channel)
        owner = TaskGroupOwner("logs")
        running: dict[str, tuple[Subscription, asyncio.Task[Any]]] = {}
        try:
            async for order in stub.Listen(pb.ListenLogsRequest()):
                key = order.subscription_id
                if (order.close or order.HasField("options")) and key in running:
                    running.pop(key)[1].cancel()
                if order.HasField("options"):
                    subscription = Subscription(
                        order, engine=self._engine, saved=self._saved, notifier=self._notifier, clock=self._clock
                    )
                    running[key] = (subscription, owner.spawn(self._publish(stub, key, subscription), "publish"))
                elif key in running:
                    running[key][0].order(order.tasks)
                    running[key][0].add_credit(order.credit_bytes)
        finally:
            await owner.stop()

    async def _publish(self, stub: Any, subscription_id: str, subscription: Subscription) -> None:
        """Sends the logs for one ``service logs`` request to the leader, on a gRPC stream of its own. Errors are
        only logged.
        """
        call = stub.Publish()
        try:
            await call.write(pb.PublishLogsMessage(subscription_id=subscription_id))
            await subscription.run(call)
            await call.done_writing()
            await call
        except grpc.aio.AioRpcError as exc:
            # The leader orders again what it still wants.
            log.debug("logs not taken", reason=str(error_from_rpc(exc)))
        except asyncio.InvalidStateError:
            log.debug("logs not taken", reason="the call has ended")
        except PyswarmError as exc:
            log.warning("logs cannot be read", reason=str(exc))
        finally:
            call.cancel()
