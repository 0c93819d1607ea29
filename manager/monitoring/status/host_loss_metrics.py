"""Exports as Prometheus metrics whether the swarm would survive the loss of each host, and how much data it would
lose.
"""

from collections.abc import Sequence

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from pyswarm.common.runtime.metrics import ContainedCollector
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.volume_data.recovery.loss_wording import oldest_copy


class HostLossMetrics(ContainedCollector):
    """A Prometheus collector for what the loss of each host would cost.

    Only the leader reports the metrics. A scrape reads the results that the leader has last worked out, and
    computes no new ones.
    """

    def __init__(self, losses: HostLosses) -> None:
        self._losses = losses

    def compute(self) -> Sequence[Metric]:
        """Returns, for a Prometheus scrape, the metrics of what the loss of each host would cost, as the leader
        has last worked that out.
        """
        return host_loss_metrics(self._losses.latest)


def host_loss_metrics(plans: Sequence[HostLossPlan]) -> Sequence[Metric]:
    """Returns two gauges with a value for each node that is up: whether the swarm would survive the node's loss,
    and the most seconds of writes that a volume would lose by continuing from a copy. ``plans`` say for each node
    what would happen if it were lost.

    Returns nothing if there are no plans.
    """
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
