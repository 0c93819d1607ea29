"""Counts the requests that this host's proxy has served, for Prometheus and for the leader."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import accumulate

from prometheus_client import CollectorRegistry, Metric
from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector

from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.types.usage import RequestCounts, ServedRequests
from pyswarm.overlay.proxy.log_format import ABANDONED, LoggedRequest, TaskConnection

_BUCKETS_MS = (5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000)
_BOUNDS = (*(str(bound_ms / 1000) for bound_ms in _BUCKETS_MS), "+Inf")
_KNOWN_CODES = frozenset({*HTTPStatus, ABANDONED})


@dataclass
class _Requests:
    codes: Counter[str] = field(default_factory=Counter)
    connections: Counter[TaskConnection] = field(default_factory=Counter)
    buckets: list[int] = field(default_factory=lambda: [0] * len(_BOUNDS))
    total_ms: int = 0


@dataclass
class _TaskRequests:
    total: int = 0
    errors: int = 0
    durations_ms: Counter[int] = field(default_factory=Counter)


class RequestMetrics(Collector):
    """A Prometheus collector of the proxy's request counts and durations, by service. It can count many equal
    requests at once, which the library's own histogram cannot.
    """

    def __init__(self, collectors: CollectorRegistry | None) -> None:
        self._codes: Counter[str] = Counter()
        self._services: dict[str, _Requests] = {}
        #: The requests since the last call of ``take_by_task``, by task ID. They are no metrics, because each
        #: deployment would add series.
        self._tasks: defaultdict[str, _TaskRequests] = defaultdict(_TaskRequests)
        #: Lines that the access log has lost, because writing has failed or was too slow.
        self.dropped_lines = 0
        if collectors is not None:
            collectors.register(self)

    def add(self, request: LoggedRequest, count: int) -> None:
        """Adds ``count`` requests with the same service, task, status and duration to the metrics."""
        # A task can respond with any three digits, and each would be a series.
        code = str(request.status) if request.status in _KNOWN_CODES else f"{request.status // 100}xx"
        self._codes[code] += count
        if not request.service:
            return
        service = self._services.get(request.service) or self._services.setdefault(request.service, _Requests())
        service.codes[code] += count
        service.connections[request.connection] += count
        task = self._tasks[request.task_id]
        task.total += count
        if request.status // 100 == 5:
            task.errors += count
        # How long a WebSocket stayed open is no latency.
        if request.status != HTTPStatus.SWITCHING_PROTOCOLS:
            service.buckets[bisect_left(_BUCKETS_MS, request.duration_ms)] += count
            service.total_ms += request.duration_ms * count
            task.durations_ms[request.duration_ms] += count

    def take_by_task(self) -> dict[str, ServedRequests]:
        """Returns the requests that have gone to each task since the last call, by the task's ID."""
        tasks, self._tasks = self._tasks, defaultdict(_TaskRequests)
        return {
            task_id: ServedRequests.of(task.total, task.errors, task.durations_ms)
            for task_id, task in tasks.items()
            if task_id
        }

    def retain(self, services: Collection[str]) -> None:
        """Drops the metrics of all services whose names are not in ``services``."""
        self._services = {name: counts for name, counts in self._services.items() if name in services}

    def totals(self) -> dict[str, RequestCounts]:
        """Returns, by service name, how many requests there have been so far: in all, with a 5xx status, and with
        a successful or failed connection to a task.
        """
        return {
            name: RequestCounts(
                total=service.codes.total(),
                errors=sum(count for code, count in service.codes.items() if code[0] == "5"),
                connected=service.connections[TaskConnection.MADE],
                unconnected=service.connections[TaskConnection.FAILED],
            )
            for name, service in self._services.items()
        }

    def collect(self) -> Iterable[Metric]:
        """Returns the current request metrics. The Prometheus client calls this for each scrape."""
        everything = CounterMetricFamily(
            "pyswarm_proxy_requests_total",
            "Requests to the proxy, also for unknown domains",
            labels=(PublicLabel("code"),),
        )
        requests = CounterMetricFamily(
            "pyswarm_service_http_requests_total", "Requests for a service's domains", labels=("service", "code")
        )
        durations = HistogramMetricFamily(
            "pyswarm_service_http_request_duration_seconds",
            "Time from the first byte of a request to the last of its response",
            labels=("service",),
        )
        for code, count in self._codes.items():
            everything.add_metric((code,), count)
        for name, service in self._services.items():
            for code, count in service.codes.items():
                requests.add_metric((name, code), count)
            buckets = list(zip(_BOUNDS, accumulate(service.buckets), strict=True))
            durations.add_metric((name,), buckets, service.total_ms / 1000)
        dropped = CounterMetricFamily(
            "pyswarm_proxy_access_log_dropped_total", "Lines that could not be written", self.dropped_lines
        )
        return everything, requests, durations, dropped
