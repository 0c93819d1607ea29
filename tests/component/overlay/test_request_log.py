"""From the lines in haproxy's pipe to metrics and access log."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from support.raft_cluster import eventually

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.usage import ServedRequests
from pyswarm.overlay.proxy.access_log import AccessLog
from pyswarm.overlay.proxy.metrics import RequestMetrics
from pyswarm.overlay.proxy.request_log import RequestLog
from pyswarm.overlay.proxy.request_pipe import open_request_pipe

_DETAILED = (
    b"shop 200 3\t1700000000123 10.0.0.9 192.0.2.7 120 task1.0f --"
    b" HTTP/2.0 GET shop.test%3A443 /a?b=c curl/8 (x)\n"
)
_DURATION = "pyswarm_service_http_request_duration_seconds"


class Reader:
    """A daemon's reader, and the end of the pipe that haproxy has."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "access.log"
        self.pipe = open_request_pipe(directory)
        self.collectors = CollectorRegistry()
        self.metrics = RequestMetrics(self.collectors)
        self.log = RequestLog(directory, self.metrics, AccessLog(self.path), SystemClock())

    def value(self, name: str, **labels: str) -> float | None:
        return self.collectors.get_sample_value(name, labels)

    async def send(self, lines: bytes) -> None:
        """Returns when the lines are counted."""
        before = self.value("pyswarm_proxy_requests_total", code="418")
        os.write(self.pipe, lines + b"- 418 0\n")
        await eventually(lambda: self.value("pyswarm_proxy_requests_total", code="418") != before)


@pytest.fixture
async def reader(tmp_path: Path) -> AsyncIterator[Reader]:
    made, tasks = Reader(tmp_path), TaskGroupOwner("test")
    tasks.spawn(made.log.run(), "reader")
    yield made
    await tasks.stop()
    os.close(made.pipe)


async def test_requests_are_counted_by_service_status_and_duration(reader: Reader) -> None:
    await reader.send(b"shop 200 5\nshop 200 5\nshop 503 6\nshop -1 20000\nshop 101 90000\napi 200 1\n- 404 0\n")
    for code, count in {"200": 2, "503": 1, "499": 1, "101": 1}.items():
        assert reader.value("pyswarm_service_http_requests_total", service="shop", code=code) == count
    assert reader.value("pyswarm_proxy_requests_total", code="200") == 3
    assert reader.value("pyswarm_proxy_requests_total", code="404") == 1
    buckets = [
        reader.value(f"{_DURATION}_bucket", service="shop", le=le) for le in ("0.005", "0.01", "10.0", "+Inf")
    ]
    assert buckets == [2, 3, 3, 4]
    assert reader.value(f"{_DURATION}_sum", service="shop") == 20.016
    assert not reader.path.exists()


async def test_only_a_client_that_left_before_the_response_counts_as_499(reader: Reader) -> None:
    await reader.send(b"shop 503 6 CC\nshop 400 6 CH\nshop -1 6 CR\nshop 400 6 --\nshop 503 6 SC\nshop 200 6 CD\n")
    for code, count in {"499": 3, "400": 1, "503": 1, "200": 1}.items():
        assert reader.value("pyswarm_service_http_requests_total", service="shop", code=code) == count


async def test_requests_are_counted_by_task_but_not_in_the_metrics(reader: Reader) -> None:
    await reader.send(
        b"shop 200 1234 --- a1\nshop 200 1249 --- a1\nshop 502 7 --SH a1\nshop 101 90000 --- b2\n"
        b"shop 503 1 --SC <NOSRV>\nshop 308 0 LR- -\nshop 200 1 ---\n"
    )
    assert reader.metrics.take_by_task() == {"a1": ServedRequests(3, 1, {1200: 2, 7: 1}), "b2": ServedRequests(1)}
    assert reader.metrics.totals()["shop"].total == 7
    labels = {label for family in reader.metrics.collect() for sample in family.samples for label in sample.labels}
    assert labels == {"service", "code", "le"}


async def test_the_number_of_series_is_bounded(reader: Reader) -> None:
    await reader.send(
        b"".join(b"shop %d 1\n" % code for code in range(600, 700)) + b"gone 200 1\nProxy web stopped\n"
    )
    reader.metrics.retain({"shop"})
    families = {family.name: family.samples for family in reader.metrics.collect()}
    assert [(sample.labels, sample.value) for sample in families["pyswarm_service_http_requests"]] == [
        ({"service": "shop", "code": "6xx"}, 100)
    ]


async def test_the_access_log_has_a_line_of_json_for_each_request(reader: Reader) -> None:
    await reader.send(_DETAILED)
    await eventually(lambda: reader.path.exists() and reader.path.stat().st_size > 0)
    assert json.loads(reader.path.read_bytes()) == {
        "time": "2023-11-14T22:13:20.123000Z",
        "client": "192.0.2.7",
        "method": "GET",
        "host": "shop.test:443",
        "uri": "/a?b=c",
        "protocol": "HTTP/2.0",
        "status": 200,
        "bytes": 120,
        "duration_ms": 3,
        "service": "shop",
        "task": "task1",
        "termination": "--",
        "user_agent": "curl/8 (x)",
    }
    assert reader.path.stat().st_mode & 0o077 == 0
    assert reader.value("pyswarm_service_http_requests_total", service="shop", code="200") == 1


async def test_an_access_log_that_cannot_be_written_stops_neither_metrics_nor_later_lines(reader: Reader) -> None:
    reader.path.mkdir()
    await reader.send(_DETAILED * 3)
    await eventually(lambda: reader.value("pyswarm_proxy_access_log_dropped_total") == 3)
    reader.path.rmdir()
    await reader.send(_DETAILED)
    await eventually(lambda: reader.path.exists() and reader.path.stat().st_size > 0)
    assert reader.value("pyswarm_service_http_requests_total", service="shop", code="200") == 4


async def test_requests_while_the_daemon_is_away_are_counted_afterwards(tmp_path: Path) -> None:
    reader = Reader(tmp_path)
    os.write(reader.pipe, b"shop 200 1\n" * 20_000)
    running = asyncio.create_task(reader.log.run())
    await reader.send(b"")
    running.cancel()
    await asyncio.wait([running])
    os.close(reader.pipe)
    assert reader.value("pyswarm_service_http_requests_total", service="shop", code="200") == 20_000


def test_the_access_log_keeps_two_files(tmp_path: Path) -> None:
    log = AccessLog(tmp_path / "access.log", max_file_bytes=1000)
    for _ in range(21):
        log.append([_DETAILED.rstrip()])
    sizes = {file.name: file.stat().st_size for file in tmp_path.iterdir()}
    assert sizes.keys() == {"access.log", "access.log.1"}
    assert sizes["access.log"] < 1000 <= sizes["access.log.1"] < 1300
