"""Metrics and access log of a real haproxy."""

import json
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from prometheus_client import CollectorRegistry
from support.proxy_bench import ProxyBench, proxy_bench, route, until

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.types.usage import RequestCounts
from pyswarm.overlay.proxy.access_log import AccessLog
from pyswarm.overlay.proxy.metrics import RequestMetrics
from pyswarm.overlay.proxy.request_log import RequestLog

pytestmark = pytest.mark.slow


class Observed(NamedTuple):
    bench: ProxyBench
    collectors: CollectorRegistry
    access_log: Path
    metrics: RequestMetrics

    def count(self, service: str, code: int) -> float | None:
        labels = {"service": service, "code": str(code)}
        return self.collectors.get_sample_value("pyswarm_service_http_requests_total", labels)

    def entries(self) -> list[Any]:
        lines = self.access_log.read_text().split("\n")[:-1] if self.access_log.exists() else []
        return [json.loads(line) for line in lines]


@pytest.fixture
async def seen(tmp_path: Path, haproxy_release: None) -> AsyncIterator[Observed]:
    async with proxy_bench() as bench:
        collectors, tasks = CollectorRegistry(), TaskGroupOwner("test")
        metrics = RequestMetrics(collectors)
        seen = Observed(bench, collectors, tmp_path / "access.log", metrics)
        access_log = AccessLog(seen.access_log)
        tasks.spawn(RequestLog(bench.process.directory.parent, metrics, access_log, SystemClock()).run(), "log")
        yield seen
        await tasks.stop()


async def test_requests_are_counted_once_across_a_reload_and_logged_on_request(seen: Observed) -> None:
    bench = seen.bench
    routes = route("shop", "shop.test", await bench.app("task1")), route("idle", "idle.test")
    await bench.serve(*routes)
    assert [await bench.task_of(name) for name in ("shop.test", "shop.test", "idle.test")] == [
        "task1",
        "task1",
        503,
    ]
    await until(lambda: (seen.count("shop", 200), seen.count("idle", 503)) == (2, 1), "three are counted")
    assert seen.entries() == []

    bench.settings = ProxySettings(access_log=True, trusted_proxies=("127.0.0.1/32",))
    await bench.serve(*routes)
    assert await bench.task_of("shop.test") == "task1"  # on a connection to the old worker
    headers = ('User-Agent: a "b"\tc\\ä', "X-Forwarded-For: 192.0.2.7")
    assert (await bench.raw("shop.test", "shop.test:443", '/a%20b?q="1"', *headers)).status == 200
    assert (await bench.raw(None, "other.test")).status == 404
    await bench.curl("shop.test", "/h2?x", "--http2")
    await until(lambda: len(seen.entries()) >= 3 and seen.count("shop", 200) == 5, "all are logged and counted")

    fields = ("client", "host", "uri", "protocol", "status", "service", "task")
    first, unknown, http2 = seen.entries()[-3:]
    assert [[entry[field] for field in fields] for entry in (first, unknown, http2)] == [
        ["192.0.2.7", "shop.test:443", "/a%20b?q=%221%22", "HTTP/1.1", 200, "shop", "task1"],
        ["127.0.0.1", "other.test", "/", "HTTP/1.1", 404, "", ""],
        ["127.0.0.1", f"shop.test:{bench.https_port}", "/h2?x", "HTTP/2.0", 200, "shop", "task1"],
    ]
    assert (first["user_agent"], unknown["user_agent"]) == ('a "b"\tc\\ä', "")


async def test_a_request_without_an_answer_is_logged_once(seen: Observed) -> None:
    bench, app = seen.bench, await seen.bench.app("task1")
    bench.settings, app.crashes = ProxySettings(access_log=True), True
    await bench.serve(route("shop", "shop.test", app), route("idle", "idle.test"))
    for method in ("POST", "GET"):
        await bench.curl("shop.test", "/crash", "--http2", "-X", method)
    reply = await bench.raw("idle.test", "idle.test")
    await until(lambda: len(seen.entries()) == 3, "all are logged")
    assert [(entry["status"], entry["task"], entry["termination"]) for entry in seen.entries()] == [
        (502, "task1", "SH"),
        (502, "task1", "SH"),
        (503, "", "SC"),
    ]
    assert not [name for name in reply.headers if name.startswith("pyswarm")]


async def test_failed_connections_are_told_from_the_answers_of_tasks_and_of_the_proxy(seen: Observed) -> None:
    bench, app = seen.bench, await seen.bench.app("task1")
    await bench.serve(route("shop", "shop.test", app))
    assert [await bench.task_of("shop.test", path) for path in ("/", "/status/503")] == ["task1", 503]
    assert (await bench.raw(None, "shop.test")).status == 308
    app.kill()
    assert [await bench.task_of("shop.test", "/", method) for method in ("GET", "POST")] == [503, 503]
    await until(lambda: seen.count("shop", 503) == 3, "all are counted")
    assert seen.metrics.totals() == {"shop": RequestCounts(total=5, errors=3, connected=2, unconnected=2)}


async def test_each_tasks_requests_are_counted_on_both_paths_without_the_access_log(seen: Observed) -> None:
    bench = seen.bench
    await bench.serve(route("shop", "shop.test", await bench.app("task1"), await bench.app("task2")))
    answers = [await bench.task_of("shop.test", "/", method) for method in ("GET", "GET", "POST", "POST", "POST")]
    assert [await bench.task_of("shop.test", "/status/500", method) for method in ("GET", "POST")] == [500, 500]
    assert (await bench.raw(None, "shop.test")).status == 308
    await until(lambda: seen.count("shop", 308) == 1, "all are counted")
    served = seen.metrics.take_by_task()
    assert {task: counts.total - counts.errors for task, counts in served.items()} == Counter(answers)
    assert sum(counts.errors for counts in served.values()) == 2
    assert seen.metrics.take_by_task() == {}
    reply = await bench.raw("shop.test", "shop.test", "/", "Upgrade: other")
    assert not [name for name in reply.headers if name.startswith("pyswarm")]


async def test_a_client_that_leaves_is_not_counted_as_a_bad_request(seen: Observed) -> None:
    bench = seen.bench
    bench.settings = ProxySettings(access_log=True)
    await bench.serve(route("shop", "shop.test", await bench.app("task1")))
    await bench.curl("shop.test", "/status/400")
    upload = ("-d", "x", "-H", "Content-Length: 2")
    for options in (("--http1.1",), ("--http2",), ("--http2", "-d", "x"), ("--http1.1", *upload)):
        await bench.curl("shop.test", "/slow", *options, "-m", "1")
    await until(lambda: len(seen.entries()) == 5, "all are logged")
    assert [entry["status"] for entry in seen.entries()] == [400, 499, 499, 499, 499], seen.entries()
    assert (seen.count("shop", 400), seen.count("shop", 499)) == (1, 4)
