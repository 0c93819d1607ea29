"""Carries out ``network check``: every host checks its own setup of the overlay networks, and probes the other
hosts and, up to a limit, their containers on the networks that it shares with them.
"""

from collections.abc import Container, Mapping

import msgspec

from pyswarm.common.errors import PyswarmError
from pyswarm.common.types import (
    Finding,
    NetworkCheck,
    NetworkCheckQuery,
    Node,
    NodeCheck,
    NodeReport,
    UnreachableContainer,
)
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.nodes.queries import Answers
from pyswarm.proto.control import calls
from pyswarm.proto.queries import CHECK_NETWORKS
from pyswarm.proto.v1 import control_pb2 as pb

#: The time that a node gets in addition to a query's usual timeout. It covers two passes over all checks, and
#: probes that get no answer.
EXTRA_S = 5.0
#: How many containers that do not answer are named for each host.
MAX_NAMED = 20


class NetworkCheckControl(ControlHandlers):
    """Handles ``network check``: has every host check its networks, and merges the reports. Runs on the leader
    only.
    """

    @handles(calls.CHECK_NETWORKS)
    async def check(self, request: pb.CheckNetworksRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Has every host check the named networks, or all networks, and returns each host's findings.

        The entry of a host that does not answer has an error. Raises NotFound for a network that does not exist.
        """
        await self._raft.read_barrier()
        view = self._store.view
        ids = tuple(view.networks.find(ref).id for ref in request.networks)
        nodes = {node.id: node for node in view.nodes.values()}
        query = NetworkCheckQuery(networks=ids)
        answers = await self._queries.ask_all(CHECK_NETWORKS, dict.fromkeys(nodes, query), EXTRA_S)
        reports = {node.id: _report_of(node, answers) for node in nodes.values()}
        ingress = {network.spec.name for network in view.networks.values() if network.spec.ingress}
        checks = [with_paths(_without_ingress_mtu(report, ingress), reports) for report in reports.values()]
        return object_reply(NetworkCheck(nodes=tuple(sorted(checks, key=lambda c: (c.hostname, c.node_id)))))


def _without_ingress_mtu(report: NodeReport, ingress: Container[str]) -> NodeReport:
    """Returns the report without its findings about the MTU of the ingress network. That MTU may be too large, as
    the routing mesh limits the segment size of its connections.
    """
    findings = tuple(
        finding for finding in report.findings if finding.kind != "mtu" or finding.network not in ingress
    )
    return msgspec.structs.replace(report, findings=findings)


def with_paths(report: NodeReport, reports: Mapping[str, NodeReport]) -> NodeCheck:
    """Returns a host's report of a network check, with a finding added for each container that did not answer the
    host's probes.

    ``reports`` are those of all hosts, by node ID. A container is left out if its own host reports that it does
    not run, or if it is a standalone container and its host has not said whether it runs. Added findings beyond
    ``MAX_NAMED`` are only counted.
    """
    findings = [
        _unanswered_finding(silent, reports) for silent in report.unanswered if not _may_be_idle(silent, reports)
    ]
    given = {name: getattr(report, name) for name in NodeCheck.__struct_fields__}
    more = report.more + max(0, len(findings) - MAX_NAMED)
    return NodeCheck(**{**given, "findings": (*findings[:MAX_NAMED], *report.findings), "more": more})


def _may_be_idle(silent: UnreachableContainer, reports: Mapping[str, NodeReport]) -> bool:
    """Returns whether a container that did not answer may simply not be running.

    The report of the container's own host decides. Without such a report, a standalone container may be stopped,
    whereas a service's task should run.
    """
    own_host_report = reports.get(silent.node_id)
    if own_host_report is None or own_host_report.idle is None:
        return silent.own
    return silent.addr in own_host_report.idle


def _unanswered_finding(silent: UnreachableContainer, reports: Mapping[str, NodeReport]) -> Finding:
    own_host_report = reports.get(silent.node_id)
    host = own_host_report.hostname if own_host_report is not None else silent.node_id
    text = f"no answer from {silent.name} on {host} at {silent.addr}, {silent.mac}"
    return Finding("path", "failed", text, silent.network, repaired=False)


def _report_of(node: Node, answers: Answers[NodeReport]) -> NodeReport:
    """Returns a node's report from the answers, or a report with only an error if the node failed to answer."""
    hostname = node.display_name
    failed: PyswarmError | None = answers.failed.get(node.id)
    if failed is not None:
        return NodeReport(node_id=node.id, hostname=hostname, error=str(failed))
    # The ID and name are overwritten, so that a host cannot report in another host's name.
    return msgspec.structs.replace(answers.replies[node.id], node_id=node.id, hostname=hostname)
