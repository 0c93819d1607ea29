"""The metrics of the etcd watcher."""

from prometheus_client import CollectorRegistry, generate_latest

from pyswarm.overlay.etcd.watcher import EtcdMetrics


def test_each_metric_is_exported() -> None:
    collectors = CollectorRegistry()
    metrics = EtcdMetrics(collectors)
    metrics.connected.set(1)
    metrics.revision.set(42)
    metrics.resyncs.inc(3)
    metrics.invalid.set(2)
    assert set(generate_latest(collectors).decode().splitlines()) >= {
        "pyswarm_etcd_connected 1.0",
        "pyswarm_etcd_revision 42.0",
        "pyswarm_etcd_resyncs_total 3.0",
        "pyswarm_etcd_invalid_values 2.0",
        "# TYPE pyswarm_etcd_connected gauge",
        "# TYPE pyswarm_etcd_resyncs_total counter",
    }
