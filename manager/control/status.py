"""Answers ``pyswarm status``, which lists the swarm's problems, and ``pyswarm support``, which collects the hosts'
diagnostic reports. Also passes a host's firewall rules on to ``compose up --move-in``.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from pyswarm.common.errors import Leaderless, NotLeader, PermissionDenied, PyswarmError
from pyswarm.common.nodes import host_report
from pyswarm.common.security.origin import ORIGIN
from pyswarm.manager.access.users import require_caller
from pyswarm.manager.access.users.advice import advice_for_user
from pyswarm.manager.consensus.leading.forward import LeaderCalls
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.proto.control import calls
from pyswarm.proto.queries import FILTER_RULES, NODE_REPORT
from pyswarm.proto.v1 import control_pb2 as pb

#: How long a manager waits for the leader's status, before it answers from its own state. It waits longer by as
#: much as the election timeout is lengthened.
_LEADER_TIMEOUT_S = 4.0


class StatusControl(ControlHandlers):
    """Handles the calls for the status of the whole swarm, and for the report and the firewall of one host."""

    def __init__(
        self,
        shared: ControlContext,
        leader: LeaderCalls,
        status: StatusCollector,
        why_no_leader: Callable[[], str],
    ) -> None:
        super().__init__(shared)
        self._leader = leader
        self._status = status
        self._why_no_leader = why_no_leader

    @handles(calls.GET_HOST_REPORT)
    async def host_report(self, request: pb.HostReportRequest, _context: HandlerContext) -> pb.HostReport:
        """Asks a node for its diagnostic report, with the results of its host's checks and its logs, and returns
        that report.
        """
        node = self._store.view.nodes.find(request.node)
        return pb.HostReport(report=await self._queries.ask(node.id, NODE_REPORT, None, host_report.TIMEOUT_S))

    @handles(calls.GET_HOST_RULES)
    async def host_rules(self, request: pb.HostReportRequest, _context: HandlerContext) -> pb.HostRules:
        """Asks a node for its host's iptables rules, and returns them."""
        node = self._store.view.nodes.find(request.node)
        return pb.HostRules(listing=await self._queries.ask(node.id, FILTER_RULES, None, host_report.TIMEOUT_S))

    @handles(calls.GET_STATUS, local=lambda _request: True)
    async def status(self, request: pb.Empty, context: HandlerContext) -> pb.ObjectReply:
        """Returns the swarm's status as the leader knows it, or as this manager knows it if no leader answers.

        So unlike most reads it works without a leader. If no leader is known, it waits for one only if this
        manager reaches enough managers for an election.
        """
        caller = require_caller(self._store.view, ORIGIN.get())

        async def on_leader() -> pb.ObjectReply:
            await self._raft.read_barrier()
            return object_reply(advice_for_user(caller, await self._status.current(caller)))

        timeout_s = _LEADER_TIMEOUT_S + self._raft.timeout_extension_s
        ask = partial(self._leader.call, calls.GET_STATUS, request, on_leader, timeout_s=timeout_s)
        if context.forwarded_by:
            return await ask(forwarded=True)
        cause = f"it has not answered in {timeout_s:g} s"
        try:
            if self._status.has_leader() or self._status.can_elect():
                async with asyncio.timeout(timeout_s):
                    return await ask(forwarded=False)
        except PermissionDenied:
            raise
        except (Leaderless, NotLeader, TimeoutError):
            pass
        except PyswarmError as exc:
            cause = str(exc)
        if not self._status.has_leader():
            cause = self._why_no_leader()
        status = await self._status.stale(caller, cause)
        return object_reply(advice_for_user(caller, status))
