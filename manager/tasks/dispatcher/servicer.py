"""The gRPC service that the nodes' agents call on the leader. It reads the caller's node ID from its certificate,
and passes the call to the ``Dispatcher``.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from typing import Any
from urllib.parse import unquote

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.tls import peer_identity
from pyswarm.manager.tasks.dispatcher.dispatcher import Dispatcher
from pyswarm.manager.tasks.dispatcher.wire import attachment_request
from pyswarm.proto.errors import errors_to_caller
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from pyswarm.proto.v1 import dispatcher_pb2_grpc

MAX_UPDATES_PER_CALL = 1_000


class DispatcherServicer(dispatcher_pb2_grpc.DispatcherServicer):
    """The gRPC service that agents call, which passes each call to the ``Dispatcher``.

    Every manager serves it. A manager that does not lead answers with the error NotLeader, which has the leader's
    address if that is known.
    """

    def __init__(
        self, dispatcher: Dispatcher, on_etcd: Callable[[str, str], None] = lambda _node_id, _version: None
    ) -> None:
        """Takes the dispatcher to which calls are passed, and the callback ``on_etcd``. The callback gets the
        node's ID and its version of etcd when a node that reports such a version opens a session.
        """
        self._dispatcher = dispatcher
        self._on_etcd = on_etcd

    async def Session(self, request: pb.SessionRequest, context: Any) -> AsyncIterator[pb.SessionMessage]:
        """Opens the calling node's session, and streams the addresses of the managers and of etcd as they
        change.
        """
        async with errors_to_caller(context):
            caller = peer_identity(context)
            if request.etcd_version:
                self._on_etcd(caller.node_id, request.etcd_version)
            messages = self._dispatcher.session(caller, request, _host(context.peer()))
            async with aclosing(messages):
                async for message in messages:
                    yield message

    async def Heartbeat(self, request: pb.HeartbeatRequest, context: Any) -> Any:
        """Notes that the calling node is alive, stores its description if it sent one, and replies with the time
        until its next heartbeat.
        """
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            period_s = await self._dispatcher.heartbeat(
                node_id, request.session_id, request.description, has_daily_backup=request.has_daily_backup
            )
            return pb.HeartbeatReply(period_ms=round(period_s * 1000))

    async def Assignments(
        self, request: pb.AssignmentsRequest, context: Any
    ) -> AsyncIterator[pb.AssignmentsMessage]:
        """Streams the calling node's tasks, with their networks, secrets and configs: first all of them, then
        changes.
        """
        async with errors_to_caller(context):
            messages = self._dispatcher.assignments(peer_identity(context).node_id, request.session_id)
            async with aclosing(messages):
                async for message in messages:
                    yield message

    async def UpdateTaskStatus(self, request: pb.UpdateTaskStatusRequest, context: Any) -> Any:
        """Stores what the node observed of its tasks."""
        async with errors_to_caller(context):
            updates = _checked_count(request.updates)
            await self._dispatcher.update_task_status(peer_identity(context).node_id, request.session_id, updates)
            return pb.UpdateTaskStatusReply()

    async def Applied(self, request: pb.AppliedRequest, context: Any) -> Any:
        """Records up to which write the calling node has applied the overlay addresses in etcd, and to which tasks
        its HTTPS proxy still has requests in flight. A task's stop waits for these reports.
        """
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            self._dispatcher.applied(node_id, request.session_id, (request.term, request.index), request.draining)
            return pb.AppliedReply()

    async def Attach(self, request: pb.AttachRequest, context: Any) -> Any:
        """Attaches a standalone container on the calling node to an overlay network, and replies with the ID of
        the task that represents the container.
        """
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            attachment = attachment_request(request)
            return pb.AttachReply(task_id=await self._dispatcher.attach(node_id, request.session_id, attachment))

    async def Leave(self, request: pb.LeaveClusterRequest, context: Any) -> Any:
        """Notes that the node has left the swarm."""
        async with errors_to_caller(context):
            updates = _checked_count(request.updates)
            await self._dispatcher.leave(peer_identity(context).node_id, updates)
            return pb.LeaveClusterReply()

    async def Refused(self, request: pb.RefusedRequest, context: Any) -> Any:
        """Records that the caller is still running. The caller is a host that was refused a session because it is
        a clone with another host's node certificate.
        """
        async with errors_to_caller(context):
            self._dispatcher.refused(peer_identity(context).node_id, request.addr, request.hostname)
            return pb.RefusedReply()


def _checked_count(updates: Sequence[pb.TaskStatusUpdate]) -> Sequence[pb.TaskStatusUpdate]:
    """Returns a node's task status updates unchanged, or raises InvalidArgument if there are more than
    ``MAX_UPDATES_PER_CALL``.

    The check comes before decoding, because one message has room for a million empty updates.
    """
    if len(updates) > MAX_UPDATES_PER_CALL:
        raise InvalidArgument(f"at most {MAX_UPDATES_PER_CALL} statuses fit into one report")
    return updates


def _host(peer: str) -> str:
    """Returns the IP address in a gRPC peer string: ``10.0.0.5`` for ``ipv4:10.0.0.5:4711``."""
    _, _, address = unquote(peer).partition(":")
    return address.rpartition(":")[0].strip("[]")
