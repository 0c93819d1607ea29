"""The resolver's Prometheus metrics."""

from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.runtime.metric_labels import PublicLabel


class DnsMetrics:
    """The Prometheus metrics of the DNS resolver. They are registered with ``collectors``, and not exported if
    that is None.
    """

    def __init__(self, collectors: CollectorRegistry | None) -> None:
        collectors = CollectorRegistry() if collectors is None else collectors
        self.queries = Counter(
            "pyswarm_dns_queries_total", "Packets received.", [PublicLabel("transport")], registry=collectors
        )
        self.answers = Counter(
            "pyswarm_dns_answers_total", "Answers given.", [PublicLabel("rcode")], registry=collectors
        )
        self.forwarded = Counter(
            "pyswarm_dns_forwarded_total", "Queries forwarded to the host's name servers.", registry=collectors
        )
        self.unanswered = Counter(
            "pyswarm_dns_unanswered_total",
            "Queries that no name server of the host answered.",
            registry=collectors,
        )
        self.held = Counter(
            "pyswarm_dns_held_total",
            "Queries that waited until their container was known.",
            registry=collectors,
        )
        self.refused = Counter(
            "pyswarm_dns_refused_total", "Queries refused because too many were open.", registry=collectors
        )
        self.malformed = Counter(
            "pyswarm_dns_malformed_total", "Packets that were not a valid query.", registry=collectors
        )
        self.up = Gauge("pyswarm_dns_up", "Whether the resolver listens.", registry=collectors)
