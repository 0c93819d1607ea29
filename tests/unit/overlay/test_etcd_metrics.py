"""The metrics of the etcd watcher, under their current and their former names."""

import pytest
from prometheus_client import CollectorRegistry, generate_latest

from pyswarm.overlay.etcd.watcher import EtcdMetrics


@pytest.mark.parametrize("prefix", ["pyswarm_etcd", "pyswarm_registry"])
def test_each_metric_is_exported_under_both_names(prefix: str) -> None:
    collectors = CollectorRegistry()
    metrics = EtcdMetrics(collectors)
    metrics.connected.set(1)
    metrics.revision.set(42)
    metrics.resyncs.inc(3)
    metrics.invalid.set(2)
    assert set(generate_latest(collectors).decode().splitlines()) >= {
        f"{prefix}_connected 1.0",
        f"{prefix}_revision 42.0",
        f"{prefix}_resyncs_total 3.0",
        f"{prefix}_invalid_values 2.0",
        f"# TYPE {prefix}_connected gauge",
        f"# TYPE {prefix}_resyncs_total counter",
    }
