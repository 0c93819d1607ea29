"""Prometheus metrics: one set of collectors per process, and how a child's metrics get into the daemon's
``/metrics``."""

import asyncio
import secrets
from abc import abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from aiohttp import web
from prometheus_client import CollectorRegistry, Metric, ProcessCollector, generate_latest
from prometheus_client.registry import Collector

from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.metric_labels import without_names

_MACHINE_ID = Path("/etc/machine-id")


class ContainedCollector(Collector):
    """A collector whose metrics are computed for each scrape. An error costs only this collector's metrics, and is
    reported as a failure of the part ``metrics.CLASS``.
    """

    def collect(self) -> Iterable[Metric]:
        """Returns the present metrics. Prometheus's client calls this."""
        with Containment(f"metrics.{type(self).__name__}", None):
            return tuple(self.compute())
        return ()

    @abstractmethod
    def compute(self) -> Iterable[Metric]:
        """Returns the present metrics."""


def new_collectors(component: str) -> CollectorRegistry:
    """Returns a new Prometheus registry with this process's CPU, memory and file metrics, whose names begin with
    ``pyswarm_`` and the component.
    """
    collectors = CollectorRegistry()
    ProcessCollector(namespace=f"pyswarm_{component}", registry=collectors)
    return collectors


class CurrentMetrics:
    """Exports the metrics of something that comes and goes, such as a term of leadership. It forwards to whichever
    registry is in ``collectors`` at the moment.
    """

    def __init__(self, parent: CollectorRegistry) -> None:
        self.collectors: CollectorRegistry | None = None
        parent.register(self)

    def collect(self) -> Iterable[Metric]:
        """Returns the metrics of the present registry, or nothing while there is none. Prometheus's client calls
        this.
        """
        return self.collectors.collect() if self.collectors is not None else ()


class _Collected(NamedTuple):
    """Wraps metrics that were already collected as the collector that ``generate_latest`` takes."""

    metrics: Iterable[Metric]

    def collect(self) -> Iterable[Metric]:
        return self.metrics


async def metrics_text(metrics: Iterable[Metric]) -> bytes:
    """Returns the metrics in Prometheus's text format. A thread formats them, because those of a large swarm would
    hold up Raft's heartbeats.
    """
    return await asyncio.to_thread(generate_latest, _Collected(tuple(metrics)))


class MetricsPage:
    """A process's part of the metrics port's page. Unless ``with_names``, the page has only what the metrics'
    declarations allow a reader without a token (``metric_labels.py``).
    """

    def __init__(self, collectors: CollectorRegistry, *, with_names: bool) -> None:
        self._collectors = collectors
        self._with_names = with_names
        self._digest_key = _host_secret()

    async def text(self) -> bytes:
        """Returns the present metrics in Prometheus's text format."""
        metrics = self._collectors.collect()
        return await metrics_text(metrics if self._with_names else without_names(metrics, self._digest_key))


def _host_secret() -> bytes:
    """Returns the secret key for the digests of names: the machine ID, or random bytes if the host has none. The
    machine ID outlasts restarts, so the time series keep their labels.
    """
    with suppress(OSError):
        if len(machine_id := _MACHINE_ID.read_bytes().strip()) == 32:
            return machine_id
    return secrets.token_bytes(16)


async def serve_child_metrics(page: MetricsPage, socket_path: str) -> web.AppRunner:
    """Serves a child's metrics on a unix socket, for the daemon to add to its own."""
    app = web.Application()

    async def metrics(_request: web.Request) -> web.Response:
        return web.Response(body=await page.text())

    app.router.add_get("/metrics", metrics)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.5)
    await runner.setup()
    Path(socket_path).unlink(missing_ok=True)
    await web.UnixSite(runner, socket_path).start()
    return runner
