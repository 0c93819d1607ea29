"""The metrics of a node, also when another program has the port."""

import asyncio
import os
import re
import socket
import time
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from prometheus_client import CollectorRegistry, Gauge, Histogram
from support.etcd_lab import free_port
from support.pki import Pki
from support.whole_manager import whole_manager

from pyswarm.common.runtime.metric_labels import HashedLabel, PublicLabel
from pyswarm.common.runtime.metrics import MetricsPage, serve_child_metrics
from pyswarm.common.types import timestamp
from pyswarm.common.types.failures import Failure, FailureKind
from pyswarm.daemon.failures import FailureMetrics
from pyswarm.daemon.membership.running import register_expiry
from pyswarm.daemon.metricsserver import MetricsServer
from pyswarm.daemon.options import DaemonOptions
from pyswarm.overlay.reporting.metrics import OverlayMetrics

DAY_S = 86_400
EMPTY_PAGE = MetricsPage(CollectorRegistry(), with_names=False)


async def page(port: int, **headers: str) -> str:
    """Returns the page that Prometheus reads."""

    def read() -> str:
        with urlopen(Request(f"http://127.0.0.1:{port}/metrics", headers=headers), timeout=5) as answer:
            return str(answer.read().decode())

    return await asyncio.to_thread(read)


async def test_metrics_are_served_if_the_port_is_free() -> None:
    collectors, port = CollectorRegistry(), free_port("127.0.0.1")
    Gauge("here", "One", registry=collectors).set(1)
    server = MetricsServer(MetricsPage(collectors, with_names=False), dict)
    await server.start(f"127.0.0.1:{port}")
    assert "here 1.0" in await page(port)
    await server.stop()


async def test_a_taken_port_is_logged_with_the_option_that_changes_it(capsys) -> None:  # type: ignore[no-untyped-def]
    with socket.create_server(("127.0.0.1", 0)) as holder:
        server = MetricsServer(EMPTY_PAGE, dict)
        await server.start(f"127.0.0.1:{holder.getsockname()[1]}")
        await server.stop()
    printed = capsys.readouterr()
    assert "--metrics-addr" in printed.out + printed.err


def test_the_expiry_of_certificates_follows_a_renewal() -> None:
    pki, collectors = Pki(), CollectorRegistry()
    identities = [pki.identity("worker", "w1", life_s=3 * DAY_S)]
    register_expiry(lambda: identities[-1], collectors)

    def days_left(certificate: str) -> int:
        name = "pyswarm_certificate_expiry_timestamp_seconds"
        return round(
            ((collectors.get_sample_value(name, {"certificate": certificate}) or 0) - time.time()) / DAY_S
        )

    assert days_left("node") == 3
    identities.append(pki.identity("worker", "w1", life_s=90 * DAY_S))
    assert days_left("node") == 90
    assert days_left("root") > 3650
    lifetime_s = collectors.get_sample_value("pyswarm_certificate_lifetime_seconds", {"certificate": "node"})
    assert lifetime_s == pytest.approx(90 * DAY_S, abs=2 * 3600)


async def test_no_address_means_no_metrics() -> None:
    server = MetricsServer(EMPTY_PAGE, dict)
    descriptors = set(os.listdir("/proc/self/fd"))
    await server.start("")
    assert set(os.listdir("/proc/self/fd")) <= descriptors, "no socket was opened"
    await server.stop()


async def test_with_a_token_file_metrics_are_for_who_sends_its_token(tmp_path: Path) -> None:
    port, file = free_port("127.0.0.1"), tmp_path / "token"
    file.write_text("first\n")
    server = MetricsServer(EMPTY_PAGE, dict, str(file))
    await server.start(f"127.0.0.1:{port}")
    await page(port, Authorization="Bearer first")
    file.write_text("second\n")
    await page(port, Authorization="Bearer second")
    for headers in ({}, {"Authorization": "Bearer first"}, {"Authorization": "Basic second"}):
        with pytest.raises(HTTPError, match="401"):
            await page(port, **headers)
    file.write_text("")
    with pytest.raises(HTTPError, match="401"):
        await page(port, Authorization="Bearer ")
    await server.stop()


@pytest.mark.parametrize(
    ("setting", "has_token", "is_named"),
    [("auto", False, False), ("auto", True, True), ("on", False, True), ("off", True, False)],
)
async def test_services_are_named_only_with_a_token_or_on_request(
    tmp_path: Path, setting: str, has_token: bool, is_named: bool
) -> None:
    own, managers, port = CollectorRegistry(), CollectorRegistry(), free_port("127.0.0.1")
    Gauge("pyswarm_service_of_daemon", "One", ["service"], registry=own).labels("shop").set(1)
    Gauge("pyswarm_service_of_manager", "One", ["service"], registry=managers).labels("shop").set(1)
    Gauge("pyswarm_other", "One", registry=managers).set(1)
    (tmp_path / "token").write_text("secret")
    options = DaemonOptions(
        service_metrics=setting, metrics_token_file=str(tmp_path / "token") if has_token else ""
    )
    with_names = options.serves_service_metrics
    child = await serve_child_metrics(MetricsPage(managers, with_names=with_names), str(tmp_path / "m"))
    server = MetricsServer(
        MetricsPage(own, with_names=with_names), lambda: {"manager": tmp_path / "m"}, options.metrics_token_file
    )
    await server.start(f"127.0.0.1:{port}")
    text = await page(port, Authorization="Bearer secret")
    await server.stop()
    await child.cleanup()
    assert "pyswarm_other 1.0" in text
    assert text.count('service="shop"') == (2 if is_named else 0)
    assert ("pyswarm_service_" in text) == is_named


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_a_token_file_is_read_as_editors_save_it(tmp_path: Path, encoding: str) -> None:
    port, file = free_port("127.0.0.1"), tmp_path / "token"
    file.write_text("first \r\n\r\n", encoding)
    server = MetricsServer(EMPTY_PAGE, dict, str(file))
    await server.start(f"127.0.0.1:{port}")
    await page(port, Authorization="Bearer first")
    await page(port, Authorization="Bearer " + "first".encode("utf-8-sig").decode("latin-1"))
    with pytest.raises(HTTPError, match="401"):
        await page(port, Authorization="Bearer \xff\xfe!")
    with pytest.raises(HTTPError, match="417"):
        await page(port, Expect="caf\xe9")
    file.write_text("\r\n", encoding)
    with pytest.raises(HTTPError, match="401"):
        await page(port, Authorization="Bearer ")
    await server.stop()


async def test_without_their_names_volumes_keep_their_series(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    collectors = CollectorRegistry()
    for name in ("age", "interval"):
        labels = [PublicLabel("host"), HashedLabel("volume")]
        gauge = Gauge(f"pyswarm_volume_backup_{name}_seconds", "", labels, registry=collectors)
        gauge.labels("h1", "payroll").set(1)
        gauge.labels("h1", "orders").set(2)

    async def volumes(machine_id: str, *, with_names: bool = False) -> list[str]:
        (tmp_path / "id").write_text(machine_id * 32)
        monkeypatch.setattr("pyswarm.common.runtime.metrics._MACHINE_ID", tmp_path / "id")
        text = (await MetricsPage(collectors, with_names=with_names).text()).decode()
        return re.findall(r'{host="h1",volume="(.*)"}', text)

    assert await volumes("a", with_names=True) == ["payroll", "orders"] * 2
    hidden = await volumes("a")
    assert all(re.fullmatch("hidden-[0-9a-f]{12}", name) for name in hidden)
    assert hidden[0] == hidden[2] != hidden[1] == hidden[3]
    assert await volumes("a") == hidden
    assert set(await volumes("b")).isdisjoint(hidden)
    assert set(await volumes("")).isdisjoint(await volumes(""))


async def test_a_metric_is_private_unless_its_declaration_allows_every_label() -> None:
    collectors = CollectorRegistry()
    Gauge("pyswarm_new", "", [PublicLabel("state"), "kind"], registry=collectors).labels("up", "shop").set(1)
    Histogram("pyswarm_seconds", "", [PublicLabel("kind")], registry=collectors).labels("pull").observe(1)
    text = (await MetricsPage(collectors, with_names=False).text()).decode()
    assert "pyswarm_new" not in text
    assert 'pyswarm_seconds_bucket{kind="pull",le="+Inf"} 1.0' in text


async def test_refused_packets_and_failures_keep_their_series_without_names() -> None:
    collectors = CollectorRegistry()
    OverlayMetrics(collectors).refused.labels("payroll", "on").inc(3)
    failure = Failure(
        FailureKind.PART,
        "manager",
        part="domains.payroll.example.com",
        error="network payroll not found",
        since=timestamp(0),
        is_lasting=True,
    )
    collectors.register(FailureMetrics(lambda: [failure]))
    text = (await MetricsPage(collectors, with_names=False).text()).decode()
    assert "payroll" not in text
    text = re.sub("hidden-[0-9a-f]{12}", "HASH", text)
    assert 'pyswarm_overlay_refused_packets_total{mode="on",network="HASH"} 3.0' in text
    assert 'pyswarm_failure{error="HASH",kind="part",part="HASH",process="manager"} 1.0' in text


@pytest.mark.parametrize("setting", ["on", "off"])
async def test_the_leader_computes_only_what_the_port_serves(tmp_path: Path, setting: str) -> None:
    collectors, serves = (
        CollectorRegistry(),
        DaemonOptions(service_metrics=setting).host_settings.serves_service_metrics,
    )
    async with whole_manager(tmp_path, collectors=collectors, serves_service_metrics=serves):
        names = {metric.name for metric in collectors.collect()}
    assert ("pyswarm_raft_is_leader" in names, "pyswarm_node_up" in names) == (True, setting == "on")
    assert ("pyswarm_drill_passed" in names) == (setting == "on")
