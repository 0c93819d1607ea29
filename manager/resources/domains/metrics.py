"""Metrics of domains and their certificates, computed whenever Prometheus asks for them."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.runtime.metrics import ContainedCollector
from pyswarm.common.types import timestamp
from pyswarm.common.types.domain_status import DomainState, DomainStatus
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.resources.domains.availability import Availability
from pyswarm.manager.resources.domains.status import DomainStatuses
from pyswarm.manager.resources.domains.tasks import is_stopped

_STOPPED = "stopped"


class DomainMetrics(ContainedCollector):
    """The Prometheus collector for the states of domains and the expiry of their certificates. Every manager has
    one. ``availability`` returns the faults that visitors meet, by the service's ID, which only the leader knows.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        collectors: CollectorRegistry,
        availability: Callable[[], Mapping[str, Availability]],
    ) -> None:
        self._availability = availability
        self._store = store
        self._clock = clock
        collectors.register(self)

    def compute(self) -> Iterable[GaugeMetricFamily]:
        """Returns the current metrics of the domains. Prometheus calls it for each scrape."""
        return domain_metrics(self._store.view, self._clock.now(), self._availability())


def domain_metrics(
    view: View, now_s: float, availability: Mapping[str, Availability]
) -> Iterable[GaugeMetricFamily]:
    """Returns three Prometheus gauges: the number of domains in each state, and the expiry and the lifetime of
    each served certificate.
    """
    statuses = DomainStatuses(view, timestamp(now_s), availability)
    found: list[DomainStatus] = []
    for service in view.services.values():
        if service.endpoint.domains:
            with Containment("metrics.domains", FailedObject("service", service.id)):
                found.extend(statuses.of(service))
    states = GaugeMetricFamily(
        "pyswarm_domains", "Domains by their state in 'domain ls'", labels=(PublicLabel("state"),)
    )
    counts: Counter[str] = Counter()
    for status in found:
        # A service that was stopped on purpose must not fire an alert.
        counts[_STOPPED if is_stopped(view, view.services.find(status.service_id)) else status.state] += 1
    for state in (*map(str, DomainState), _STOPPED):
        states.add_metric((state,), counts[state])
    expiry = GaugeMetricFamily(
        "pyswarm_service_certificate_expiry_timestamp_seconds",
        "End of the validity of the certificate that is served for a name",
        labels=("service", "domain", "issuer"),
    )
    lifetime = GaugeMetricFamily(
        "pyswarm_service_certificate_lifetime_seconds",
        "Time from the beginning to the end of the validity of the certificate that is served for a name",
        labels=("service", "domain", "issuer"),
    )
    # Several paths of a service can share a name.
    for service_name, name, issuer in dict.fromkeys((s.service_name, s.name, s.issuer.value) for s in found):
        record = view.domain_certificates.get(name)
        if record is not None and (served := record.served) is not None:
            labels = (service_name, name, issuer)
            expiry.add_metric(labels, served.not_after.timestamp())
            lifetime.add_metric(labels, (served.not_after - served.not_before).total_seconds())
    return states, expiry, lifetime
