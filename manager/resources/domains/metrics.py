"""Metrics of domains and their certificates, computed whenever Prometheus asks for them."""

from collections import Counter
from collections.abc import Iterable

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import timestamp
from pyswarm.common.types.domain_status import DomainState
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.resources.domains.status import DomainStatuses


class DomainMetrics(Collector):
    """Every manager reports them."""

    def __init__(self, store: Store, clock: Clock, collectors: CollectorRegistry) -> None:
        self._store = store
        self._clock = clock
        collectors.register(self)

    def collect(self) -> Iterable[GaugeMetricFamily]:
        """Called by Prometheus."""
        return domain_metrics(self._store.view, self._clock.now())


def domain_metrics(view: View, now_s: float) -> Iterable[GaugeMetricFamily]:
    """The metrics of the domains of the services in ``view``."""
    statuses = DomainStatuses(view, timestamp(now_s))
    found = [
        each for service in view.services.values() if service.endpoint.domains for each in statuses.of(service)
    ]
    states = GaugeMetricFamily("pyswarm_domains", "Domains by their state in 'domain ls'", labels=("state",))
    counts = Counter(status.state for status in found)
    for state in DomainState:
        states.add_metric((state.value,), counts[state])
    expiry = GaugeMetricFamily(
        "pyswarm_service_certificate_expiry_timestamp_seconds",
        "End of the validity of the certificate that is served for a name",
        labels=("service", "domain", "issuer"),
    )
    # Several paths of a service can share a name.
    ends = {(each.service_name, each.name, each.issuer.value): each.not_after for each in found}
    for labels, not_after in ends.items():
        if not_after is not None:
            expiry.add_metric(labels, not_after.timestamp())
    return states, expiry
