"""Answers the calls about resource usage and metrics.

Unlike most reads, they do not first confirm with Raft that the state is current, as the samples are seconds old
anyway.
"""

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.runtime.metrics import metrics_text
from pyswarm.common.types import Service
from pyswarm.common.types.usage import Usage
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.monitoring.status.domain_observer import DomainObserver
from pyswarm.manager.monitoring.status.host_loss_metrics import host_loss_metrics
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.monitoring.usage.metrics import node_metrics, service_metrics
from pyswarm.manager.resources.domains.metrics import domain_metrics
from pyswarm.manager.tasks.image_checks.metrics import newer_image_metrics
from pyswarm.manager.volume_data.backups.scheduling.metrics import backup_metrics
from pyswarm.manager.volume_data.drills.metrics import drill_metrics
from pyswarm.manager.volume_data.recovery.loss_wording import visible_part
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class UsageControl(ControlHandlers):
    """Handles the calls for resource usage and metrics. A user who is limited to stacks sees only the services of
    those stacks, and the nodes.
    """

    def __init__(
        self, shared: ControlContext, usage: UsageLoop, losses: HostLosses, domains: DomainObserver
    ) -> None:
        super().__init__(shared)
        self._domains = domains
        self._losses = losses
        self._usage = usage

    @handles(calls.GET_USAGE)
    async def usage(self, _request: pb.Empty, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the current resource usage of the nodes, and of the services that the caller sees."""
        view, current = callers_view(self._store.view), self._usage.ledger.without_lost_nodes(self._store.view)
        services = {key: usage for key, usage in current.services.items() if key in view.services}
        return object_reply(Usage(services=services, nodes=current.nodes))

    @handles(calls.GET_USAGE_HISTORY)
    async def usage_history(self, request: pb.UsageHistoryRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the resource usage of a service, a stack or a node over the last hour."""
        view, ledger = callers_view(self._store.view), self._usage.ledger
        if sum(map(bool, (request.service, request.stack, request.node))) != 1:
            raise InvalidArgument("name exactly one of service, stack and node")
        if request.node:
            return object_reply(ledger.of_node(view.nodes.find(request.node).id))
        services = [view.services.find(request.service)] if request.service else _of_stack(view, request.stack)
        has_domains = any(service.endpoint.domains for service in services)
        history = ledger.of_services([service.id for service in services], with_requests=has_domains)
        return object_reply(history)

    @handles(calls.GET_METRICS)
    async def metrics(self, _request: pb.Empty, _context: HandlerContext) -> pb.MetricsReply:
        """Returns the metrics of the nodes, and of the services, domains and volumes that the caller sees."""
        view, now_s = callers_view(self._store.view), self._clock.now()
        metrics = (
            *service_metrics(view, self._usage),
            # What is left of a node depends on the reservations of all stacks.
            *node_metrics(self._store.view, self._usage),
            *domain_metrics(view, now_s, self._domains.availability),
            *backup_metrics(view, now_s),
            *drill_metrics(view),
            *newer_image_metrics(view),
            *host_loss_metrics([visible_part(plan, view) for plan in self._losses.latest]),
        )
        return pb.MetricsReply(text=await metrics_text(metrics))


def _of_stack(view: View, stack: str) -> list[Service]:
    services = [service for service in view.services.values() if service.spec.labels.get(STACK_LABEL) == stack]
    if not services:
        raise NotFound(f"stack {stack} not found")
    return services
