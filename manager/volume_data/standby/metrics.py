"""The Prometheus metrics of standbys, the replicas of volumes on other nodes."""

from collections.abc import Iterable

from prometheus_client import CollectorRegistry, Counter
from prometheus_client.core import GaugeMetricFamily

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.metric_labels import HashedLabel, PublicLabel
from pyswarm.common.runtime.metrics import ContainedCollector
from pyswarm.common.types.sync_status import SyncStatus
from pyswarm.manager.consensus.state import Store


class StandbyMetrics(ContainedCollector):
    """The Prometheus metrics of standbys. Every manager reports their ages and states, and the leader also counts
    the transfers to asynchronous standbys and their bytes.
    """

    def __init__(self, store: Store, clock: Clock, collectors: CollectorRegistry) -> None:
        self._store = store
        self._clock = clock
        self.rounds = Counter(
            "pyswarm_standby_rounds_total",
            "Replication rounds by result",
            (PublicLabel("result"),),
            registry=collectors,
        )
        self.sent_bytes = Counter(
            "pyswarm_standby_sent_bytes_total", "Bytes that completed rounds have sent", registry=collectors
        )
        collectors.register(self)

    def compute(self) -> Iterable[GaugeMetricFamily]:
        """Yields three gauges: the age of each asynchronous standby of a volume, the state of each synchronous
        standby, and the bytes that it lacks. Prometheus may call it on another thread, so it works on a copy of
        the list of volumes.
        """
        ages = GaugeMetricFamily(
            "pyswarm_standby_age_seconds",
            "Age of a volume's standby; infinite until its first copy is complete",
            labels=(HashedLabel("volume"), PublicLabel("node_id")),
        )
        states = GaugeMetricFamily(
            "pyswarm_standby_sync_state",
            "1 for the present state of a volume's synchronous standby",
            labels=(HashedLabel("volume"), PublicLabel("node_id"), PublicLabel("state")),
        )
        lacking = GaugeMetricFamily(
            "pyswarm_standby_out_of_sync_bytes",
            "What the resynchronization of a synchronous standby has yet to send",
            labels=(HashedLabel("volume"), PublicLabel("node_id")),
        )
        for volume in tuple(self._store.view.volumes.values()):
            if volume.settings.is_synchronous:
                status = volume.replication.sync_status or SyncStatus()
                states.add_metric((volume.spec.name, volume.node_id, status.condition.value), 1)
                lacking.add_metric((volume.spec.name, volume.node_id), status.out_of_sync_bytes)
            if volume.settings.has_asynchronous_standby:
                copied_at = volume.replication.copied_at
                age_s = float("inf") if copied_at is None else self._clock.now() - copied_at.timestamp()
                ages.add_metric((volume.spec.name, volume.node_id), age_s)
        yield from (ages, states, lacking)
