"""The metrics of the plans for the loss of each host."""

from collections.abc import Sequence

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.volume_data.recovery.loss_wording import oldest_copy


class HostLossMetrics(Collector):
    """Only the leader reports them. A scrape reads the last plans, and makes none."""

    def __init__(self, losses: HostLosses) -> None:
        self._losses = losses

    def collect(self) -> Sequence[Metric]:
        """Called by Prometheus."""
        return host_loss_metrics(self._losses.latest)


def host_loss_metrics(plans: Sequence[HostLossPlan]) -> Sequence[Metric]:
    """For the nodes that are up."""
    labels = ("node", "node_id")
    survivable = GaugeMetricFamily(
        "pyswarm_node_loss_survivable",
        "1 if the quorum, all services and all domains would continue without the node",
        labels=labels,
    )
    lost = GaugeMetricFamily(
        "pyswarm_node_loss_data_seconds",
        "Age of the oldest copy from which a volume of the node would continue",
        labels=labels,
    )
    for plan in plans:
        if not plan.is_down:
            oldest = oldest_copy(plan.groups)
            survivable.add_metric((plan.hostname, plan.node_id), plan.is_survivable)
            lost.add_metric((plan.hostname, plan.node_id), oldest.loss_s if oldest is not None else 0)
    return (survivable, lost) if plans else ()
