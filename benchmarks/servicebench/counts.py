"""Counts the work that a pyswarm cluster does, from its hosts' metrics. Counts depend less on the machine than
timings do.
"""

from collections import Counter

from prometheus_client.parser import text_string_to_metric_families
from support.cluster import Cluster

_PROPOSALS = "pyswarm_raft_proposals_total"
#: Each write raises etcd's revision by one, and every host reports the revision that it has seen last.
_REVISION = "pyswarm_etcd_revision"
_UPDATES = {
    "updates of each host's published ports": "pyswarm_mesh_reconcile_seconds_count",
    "updates of each host's tunnels": "pyswarm_overlay_reconcile_seconds_count",
    "updates of each host's virtual IPs": "pyswarm_vip_load_seconds_count",
}


def work_counts(cluster: Cluster) -> Counter[str]:
    """Returns the Raft proposals, the writes to etcd, and the hosts' mean numbers of updates so far."""
    hosts = [_samples(cluster, host) for host in cluster.hosts]
    counts: Counter[str] = Counter()
    counts["Raft proposals"] = sum(samples[_PROPOSALS] for samples in hosts)
    counts["writes to etcd"] = max(samples[_REVISION] for samples in hosts)
    for what, metric in _UPDATES.items():
        counts[what] = sum(samples[metric] for samples in hosts) // len(hosts)
    return counts


def _samples(cluster: Cluster, host: str) -> Counter[str]:
    """Returns the values of those metrics of a host that are counted here, by name."""
    wanted = {_PROPOSALS, _REVISION, *_UPDATES.values()}
    samples: Counter[str] = Counter()
    for family in text_string_to_metric_families(cluster.metrics(host)):
        for sample in family.samples:
            if sample.name in wanted:
                samples[sample.name] += int(sample.value)
    return samples
