"""The overlay's Prometheus metrics."""

from collections.abc import Sequence

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from pyswarm.common.runtime.metric_labels import HashedLabel, PublicLabel
from pyswarm.overlay.linux.conntrack import conntrack_usage
from pyswarm.overlay.types.mesh import Publication
from pyswarm.overlay.types.network import Entries

_SECONDS = (0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)


class OverlayMetrics:
    """The Prometheus metrics of this host's networks, published ports and probes. They are registered with
    ``collectors``, and are not exported if that is None.
    """

    def __init__(self, collectors: CollectorRegistry | None) -> None:
        collectors = CollectorRegistry() if collectors is None else collectors
        self.networks = Gauge(
            "pyswarm_overlay_networks", "Cluster networks this host takes part in.", registry=collectors
        )
        self.fdb_entries = Gauge(
            "pyswarm_overlay_fdb_entries", "MACs of remote containers in the kernel.", registry=collectors
        )
        self.neighbours = Gauge(
            "pyswarm_overlay_neighbours", "Addresses of remote containers in the kernel.", registry=collectors
        )
        self.repairs = Counter(
            "pyswarm_overlay_repairs_total", "Outside changes that were undone.", registry=collectors
        )
        self.repaired = Counter(
            "pyswarm_overlay_repaired_total",
            "Outside changes that were undone, by what had been changed.",
            [PublicLabel("kind")],
            registry=collectors,
        )
        self.check_age = Gauge(
            "pyswarm_overlay_check_age_seconds",
            "Time since everything was last compared with the desired state.",
            registry=collectors,
        )
        self.peers = Gauge(
            "pyswarm_overlay_peers", "Other hosts that were last probed through the tunnel.", registry=collectors
        )
        self.unreachable = Gauge(
            "pyswarm_overlay_peers_unreachable",
            "Other hosts that did not answer through the tunnel.",
            registry=collectors,
        )
        self.peer_unreachable = Gauge(
            "pyswarm_overlay_peer_unreachable",
            "1 for each host that did not answer through the tunnel.",
            [PublicLabel("host")],
            registry=collectors,
        )
        self.containers_asked = Gauge(
            "pyswarm_overlay_containers_asked",
            "Services' tasks on other hosts that were last asked on a network they share with this host's.",
            registry=collectors,
        )
        self.containers_silent = Gauge(
            "pyswarm_overlay_containers_silent",
            "Probed tasks on other hosts that did not respond.",
            registry=collectors,
        )
        Gauge(
            "pyswarm_conntrack_entries", "Entries in the host's connection tracking table.", registry=collectors
        ).set_function(lambda: conntrack_usage().entries)
        Gauge(
            "pyswarm_conntrack_entries_limit",
            "Entries at which the kernel drops new connections; 0 without a limit.",
            registry=collectors,
        ).set_function(lambda: conntrack_usage().limit)
        self.failures = Counter(
            "pyswarm_overlay_failures_total", "Reconciles of a network that did not succeed.", registry=collectors
        )
        self.refused = Counter(
            "pyswarm_overlay_refused_packets_total",
            "Packets between the projects of a network, which mode on drops and mode report only counts.",
            [HashedLabel("network"), PublicLabel("mode")],
            registry=collectors,
        )
        self._published = Gauge(
            "pyswarm_mesh_published_ports", "Published ports applied on this host.", registry=collectors
        )
        self._backends = Gauge(
            "pyswarm_mesh_backends",
            "Tasks behind published ports, once per port.",
            registry=collectors,
        )
        self._mesh_seconds = Histogram(
            "pyswarm_mesh_reconcile_seconds",
            "Time to compare published ports with the desired state and to close the gap.",
            buckets=_SECONDS,
            registry=collectors,
        )
        self.reconcile_seconds = Histogram(
            "pyswarm_overlay_reconcile_seconds",
            "Time to compare the kernel with the desired state and to close the gap.",
            buckets=_SECONDS,
            registry=collectors,
        )

    def in_place(self, networks: int, entries: Sequence[Entries]) -> None:
        """Sets the gauges of attached networks, and of their FDB and neighbour entries."""
        self.networks.set(networks)
        self.fdb_entries.set(sum(len(network.fdb) for network in entries))
        self.neighbours.set(sum(len(network.neighbours) for network in entries))

    def mesh(self, publications: Sequence[Publication], took_s: float) -> None:
        """Records a finished reconciliation of published ports: how many ports and ready tasks there are, and how
        long it took.
        """
        self._published.set(len(publications))
        self._backends.set(sum(len(p.ready) for p in publications))
        self._mesh_seconds.observe(took_s)
