"""Metrics and usage of real containers, also through a rolling update and a change of leader."""

import subprocess
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.https import HttpsClient, create_service, swarm_root
from support.steps import step
from support.usage import MIB, values

pytestmark = [pytest.mark.e2e, pytest.mark.long]

#: Holds 20 MiB, and takes all the processor time that its limit allows.
BUSY = (
    "busybox:latest",
    "sh",
    "-c",
    "head -c 20971520 /dev/zero >/dev/shm/x; trap exit TERM; yes >/dev/null & wait",
)


def scrape(cluster: Cluster) -> str:
    socket = cluster.lab.socket(cluster.ask)
    return cluster.lab.sh(cluster.ask, "curl", "-s", "--unix-socket", socket, "http://api/pyswarm/metrics").stdout


def history(cluster: Cluster, service: str, key: str) -> dict[int, Any]:
    """The values that there are, by their time; none while there is no leader."""
    status, found = cluster.request("GET", f"/pyswarm/usage/history?service={service}")
    steps = enumerate(found[key]) if status == 200 else ()
    return {found["Start"] + i * found["StepSeconds"]: value for i, value in steps if value is not None}


def test_a_crash_loop_and_the_usage_of_a_service_are_in_the_metrics(cluster: Cluster) -> None:
    require_binary("promtool")
    create_service(cluster, "busy", "--replicas=2", "--limit-cpu=0.05", "--reserve-memory=32M", server=BUSY)
    create_service(cluster, "crash", "--restart-delay=5s", server=("busybox:latest", "false"))
    create_service(cluster, "job", "--mode=replicated-job", server=("busybox:latest", "true"))

    def complete() -> str:
        text = scrape(cluster)
        busy = values(text, service="busy")
        is_sampled = busy.get("service_memory_bytes", 0) > 40 * MIB and busy["service_cpu_seconds_total"] > 0
        has_crashed = values(text, service="crash")["service_restarts_total"] > 0
        is_done = values(text, service="job").get("service_job_last_success") == 1
        return text if is_sampled and has_crashed and is_done and busy["service_replicas_healthy"] == 2 else ""

    text = wait_until(complete, 60, "the metrics show usage, a restart and a completed job", interval_s=1.0)
    assert values(text, service="busy")["service_memory_bytes"] < 50 * MIB
    nodes = [values(text, node=host) for host in cluster.hosts]
    assert sum(node["node_memory_reserved_bytes"] for node in nodes) == 64 * MIB
    assert any(0 < node.get("node_disk_used_bytes", 0) < node["node_disk_size_bytes"] for node in nodes)
    checked = subprocess.run(
        ["promtool", "check", "metrics"], input=text, text=True, capture_output=True, check=False
    )
    assert (checked.returncode, checked.stderr) == (0, "")
    assert not values(cluster.metrics(cluster.leader()), service="busy"), "the metrics port has no token"


def test_the_hour_survives_a_rolling_update_and_a_new_leader(cluster: Cluster) -> None:
    create_service(cluster, "site", "--replicas=2", "--domain=site.test")
    client = HttpsClient(cluster.lab, "site.test", swarm_root(cluster))
    client.wait_served(cluster.hosts)

    def wait_for_step() -> None:
        known = len(history(cluster, "site", "CPU"))
        wait_until(lambda: len(history(cluster, "site", "CPU")) > known, 40, "a further step", interval_s=1.0)

    with step("requests, and a rolling update"):
        for host in cluster.hosts:
            assert [client.get(host).status for _ in range(10)] == [200] * 10
        wait_for_step()
        cluster.lab.sh(cluster.ask, "pyswarm", "service", "update", "--force", "--update-monitor=0s", "site")
        wait_for_step()
        wait_for_step()
    assert values(scrape(cluster), service="site", state="completed")
    assert values(scrape(cluster), service="site")["service_restarts_total"] == 0
    before = history(cluster, "site", "RequestsPerSecond")
    assert list(before) == list(range(min(before), max(before) + 1, 15))
    assert sum(before.values()) * 15 > 9 * len(cluster.hosts)

    with step("a new leader"):
        leader = wait_until(cluster.leader, 30, "there is a leader")
        cluster.ask = next(host for host in cluster.managers if host != leader)
        cluster.lab.kill(leader, "manager")

        def is_back() -> bool:
            after = history(cluster, "site", "RequestsPerSecond")
            return len(after) > len(before) and {at: after.get(at) for at in before} == pytest.approx(
                before, abs=1e-3
            )

        wait_until(is_back, 60, "the new leader has the same history, and goes on", interval_s=1.0)
