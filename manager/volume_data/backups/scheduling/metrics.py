"""Metrics of the volumes' backups, computed whenever Prometheus asks for them."""

from collections.abc import Iterable

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.metric_labels import HashedLabel, PublicLabel
from pyswarm.common.runtime.metrics import ContainedCollector
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import OperationState
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import defaults, records
from pyswarm.manager.volume_data.backups.scheduling.due import own_attempt
from pyswarm.manager.volume_data.backups.scheduling.protection import of_present_data


class BackupMetrics(ContainedCollector):
    """The Prometheus collector for the backups of all volumes that have a good backup or a schedule. Prometheus
    may call it on another thread, so it iterates over copies of the swarm's lists of objects.
    """

    def __init__(self, store: Store, clock: Clock, collectors: CollectorRegistry) -> None:
        self._store = store
        self._clock = clock
        collectors.register(self)

    def compute(self) -> Iterable[GaugeMetricFamily]:
        """Returns the present backup metrics, when Prometheus scrapes them."""
        return backup_metrics(self._store.view, self._clock.now())


def backup_metrics(view: View, now_s: float) -> Iterable[GaugeMetricFamily]:
    """Returns three gauges for the volumes that have a good backup or a backup schedule: the time since the
    volume's data is last known to have been in a backup (or else the volume's age), the schedule's interval if
    there is a schedule, and whether the latest attempt failed.
    """
    labels = (PublicLabel("host"), HashedLabel("volume"))
    age = GaugeMetricFamily(
        "pyswarm_volume_backup_age_seconds", "Age of the latest backup, or else of the volume", labels=labels
    )
    interval = GaugeMetricFamily(
        "pyswarm_volume_backup_interval_seconds", "Interval of the backup schedule", labels=labels
    )
    failed = GaugeMetricFamily("pyswarm_volume_backup_failed", "Whether the latest attempt failed", labels=labels)
    backups = records.by_volume(records.existing(view, tuple(view.backups.values())))
    ended = (op for op in tuple(view.operations.values()) if op.spec.kind == records.BACKUP and op.state.ended)
    attempts = {
        volume_id: op for op in sorted(ended, key=lambda op: op.created_at) for volume_id in op.spec.volumes
    }
    for volume in tuple(view.volumes.values()):
        with Containment("metrics.backups", FailedObject("volume", volume.id)):
            own = backups.get(volume.uid, ())
            every_s = defaults.interval_s(view, volume, own)
            if not own and not every_s:
                continue
            hostname = hostname_of(view, volume)
            # Prometheus drops a second sample with the same labels.
            names = (view.nodes.id_if_shared(volume.node_id, hostname) or hostname, volume.spec.name)
            latest = max((backup.fresh_at for backup in of_present_data(volume, own)), default=volume.created_at)
            age.add_metric(names, max(now_s - latest.timestamp(), 0))
            attempt = own_attempt(volume, attempts)
            failed.add_metric(names, attempt is not None and attempt.state is OperationState.FAILED)
            if every_s:
                interval.add_metric(names, every_s)
    return age, interval, failed
