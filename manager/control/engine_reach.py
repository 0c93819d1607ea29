"""The calls behind ``exec`` and other uses of a node's Docker engine. They connect a manager with that engine,
check whether a user may enter a container, and pass signals on.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from msgspec.structs import replace

from pyswarm.common.errors import NotLeader, PermissionDenied, PyswarmError, Unavailable
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import EndpointSpec, ExecSignal, Task
from pyswarm.manager.access.users import check_exec, require_caller, view_for
from pyswarm.manager.consensus.leading.forward import LeaderCalls
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.nodes import cluster_of
from pyswarm.manager.control.task_names import find_task
from pyswarm.manager.control.validate.specs import check_policy
from pyswarm.manager.nodes.enginelinks import EngineSockets
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LINK_ENGINE, SIGNAL_EXEC
from pyswarm.proto.v1 import control_pb2 as pb


class EngineReach(ControlHandlers):
    """Handles the calls that connect a manager with a node's engine, authorise an exec, and signal an exec's
    process.

    ``reach`` begins on the manager whose users need the node. The rest runs on the leader only, as every node
    listens to the leader's queries.
    """

    def __init__(self, shared: ControlContext, engines: EngineSockets, leader: LeaderCalls, node_id: str) -> None:
        super().__init__(shared)
        self._leader = leader
        self._node_id = node_id
        self._engines = engines
        self._linking: dict[str, asyncio.Future[Any]] = {}

    @handles(calls.REACH_ENGINE, local=lambda request: not request.manager_id)
    async def reach(self, request: pb.ReachEngineRequest, context: HandlerContext) -> pb.ReachEngineReply:
        """Connects this manager with a node's engine, and returns the path of a local socket that leads to that
        engine.

        If there is no link yet, this manager sends the same call to the leader, with its own ID as ``manager_id``.
        The leader then tells the node to connect to that manager, and returns no socket.
        """
        if request.manager_id:
            await self._link(request.node_id, request.manager_id)
            return pb.ReachEngineReply()
        link = pb.ReachEngineRequest(node_id=request.node_id, manager_id=self._node_id)
        ask_leader = partial(
            self._leader.call,
            calls.REACH_ENGINE,
            link,
            partial(self.reach, link, context),
            forwarded=False,
            timeout_s=context.timeout_s,
        )
        return pb.ReachEngineReply(socket=await self._socket(request.node_id, ask_leader))

    async def _socket(self, node_id: str, ask_leader: Callable[[], Coroutine[Any, Any, Any]]) -> str:
        """Returns the path of the socket on this host that leads to the node's engine.

        If the node has no link to this manager, ``ask_leader`` is called to have it connect. Concurrent callers
        share that one request.
        """
        if not self._engines.is_linked(node_id):
            linking = self._linking.get(node_id)
            if linking is None:
                linking = self._linking[node_id] = asyncio.ensure_future(ask_leader())
                linking.add_done_callback(lambda _: self._linking.pop(node_id))
            await asyncio.shield(linking)
        origin = ORIGIN.get()
        return self._engines.open(node_id, for_user=origin is not None and bool(origin.certificate))

    async def _link(self, node_id: str, manager_id: str) -> None:
        """Tells a node to link its engine to a manager, and waits until it has. Raises NotFound for an unknown
        node, and Unavailable if the node cannot be reached or the manager's address is not known.
        """
        nodes = self._store.view.nodes
        node, manager = nodes.find(node_id), nodes.find(manager_id)
        if manager.manager_status is None:
            raise Unavailable(f"the address of the manager {manager_id} is not known yet; try again")
        try:
            await self._queries.ask(node.id, LINK_ENGINE, manager.manager_status.addr)
        except NotLeader:
            raise
        except PyswarmError as exc:
            name = node.display_name
            raise Unavailable(f"node {name} cannot be reached: {exc}") from exc

    @handles(calls.CREATE_EXEC)
    async def authorise_exec(self, request: pb.CreateExecRequest, _context: HandlerContext) -> pb.Empty:
        """Checks that the caller may start a process in a task's container. Admins, and callers on a host's
        socket, always may.

        For other users, raises NotFound for a task that the user does not see, and PermissionDenied for a
        standalone container or for a task with privileges that the user could not give to a service.
        """
        view = self._store.view
        user = require_caller(view, ORIGIN.get())
        if user is None or user.role == "admin":
            return pb.Empty()
        task = find_task(view_for(user, view), request.ref)
        if task.is_attachment:
            raise PermissionDenied("exec into a container that belongs to no service needs the role admin")
        try:
            require_rights_of(view, task)
        except PermissionDenied as exc:
            raise PermissionDenied(f"no exec into service {task.service_name}: {exc}") from exc
        return pb.Empty()

    @handles(calls.SIGNAL_EXEC)
    async def signal(self, request: pb.SignalExecRequest, _context: HandlerContext) -> pb.Empty:
        """Sends a signal to the process of an exec in a container, through the node that the request names. Passes
        on the node's error. Raises NotFound for an unknown node, and Unavailable if the node does not answer.
        """
        query = ExecSignal(exec_id=request.exec_id, signal=request.signal)
        await self._queries.ask(self._store.view.nodes.find(request.node_id).id, SIGNAL_EXEC, query)
        return pb.Empty()


def require_rights_of(view: View, task: Task) -> None:
    """Raises PermissionDenied if the task has a privilege, mount, secret, config or network that the calling user
    could not give to a service, or that the swarm's policy does not allow. Admins, and callers on a host's socket,
    always pass.
    """
    user = require_caller(view, ORIGIN.get())
    if user is None or user.role == "admin":
        return
    service = view.services.find(task.service_id)
    # A container keeps what it was created with, whatever its service has by now.
    running = replace(
        service.spec,
        task_template=task.spec,
        labels=task.service_labels,
        endpoint_spec=EndpointSpec(ports=task.ports),
    )
    check_exec(user, service, running, view)
    check_policy(running, cluster_of(view).spec.pyswarm.policy)
