"""Deployments succeed while the managers elect one leader after the other, and nothing is done twice."""

import itertools
import json
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support import unanswered_client
from support.cluster import Cluster
from support.compose_server import SERVER, compose_server, project
from support.mounted_project import files
from support.volume_commands import IDLE

pytestmark = [pytest.mark.e2e, pytest.mark.long]

DEPLOYMENTS = 20
FAULT_INTERVAL_S = 10.0
#: Longer than the other managers take to elect a leader.
PAUSE_S = 6.0
_COMMAND_TIMEOUT_S = 600.0
_SERVICES = ("first", "second", "job")


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """Three managers that no other test has damaged."""
    with Cluster.on_a_new_lab("e2el", hosts=3, managers=3) as cluster:
        cluster.wait_etcd()
        yield cluster


@contextmanager
def failing_leaders(cluster: Cluster) -> Iterator[list[str]]:
    """Pauses and kills the leader in turn, every ten seconds. Yields the list of the faults so far."""
    has_ended, faults = threading.Event(), list[str]()

    def disturb() -> None:
        kinds, wait_s = itertools.cycle(("STOP", "KILL")), 1.0
        while not has_ended.wait(wait_s):
            if not (leader := cluster.leader()):
                wait_s = 0.5
                continue
            kind, wait_s = next(kinds), FAULT_INTERVAL_S
            cluster.lab.kill(leader, "manager", kind)
            faults.append(f"{kind} {leader}")
            if kind == "STOP":
                has_ended.wait(PAUSE_S)
                cluster.lab.kill(leader, "manager", "CONT")
                wait_s -= PAUSE_S

    with ThreadPoolExecutor(1) as pool:
        disturbing = pool.submit(disturb)
        try:
            yield faults
        finally:
            has_ended.set()
            disturbing.result()


def _release(number: int, log: Path) -> dict[str, Any]:
    common = {"image": "busybox:latest", "environment": {"RELEASE": str(number)}}
    lasting = {**common, "command": ["sh", "-c", IDLE], "restart": "always"}
    job = {
        **common,
        "command": ["sh", "-c", "echo $$RELEASE >> /log/runs"],
        "volumes": [f"{log}:/log"],
        "deploy": {"mode": "replicated-job"},
    }
    return {"name": "elect", "services": {"first": lasting, "second": lasting, "job": job}}


def test_twenty_deployments_succeed_while_the_leader_is_paused_or_killed(swarm: Cluster, tmp_path: Path) -> None:
    (log := tmp_path / "log").mkdir()
    compose = ("pyswarm", "compose", "-f", str(tmp_path / "compose.yaml"))
    up = (*compose, "up", "--pull", "never", "--no-backup")
    (tmp_path / "compose.yaml").write_text(json.dumps(_release(0, log)))
    swarm.lab.sh("h1", *up, timeout_s=_COMMAND_TIMEOUT_S)
    try:
        with failing_leaders(swarm) as faults:
            for number in range(1, DEPLOYMENTS + 1):
                (tmp_path / "compose.yaml").write_text(json.dumps(_release(number, log)))
                host = swarm.managers[number % len(swarm.managers)]
                done = swarm.lab.sh(host, *up, check=False, timeout_s=_COMMAND_TIMEOUT_S)
                assert done.returncode == 0, (number, faults, done.stdout, done.stderr)
                assert all(f"Updating service elect_{name}" in done.stdout for name in _SERVICES), done.stdout
        assert len(faults) >= 2

        assert (log / "runs").read_text().split() == [str(number) for number in range(DEPLOYMENTS + 1)]
        swarm.lab.sh("h1", *up, timeout_s=_COMMAND_TIMEOUT_S)
        for name in _SERVICES:
            service = swarm.get(f"/services/elect_{name}")
            specs = (service[key]["TaskTemplate"]["ContainerSpec"] for key in ("Spec", "PreviousSpec"))
            assert [spec["Env"] for spec in specs] == [[f"RELEASE={DEPLOYMENTS}"], [f"RELEASE={DEPLOYMENTS - 1}"]]
        assert swarm.get("/pyswarm/projects/elect/deployments")[-1]["Number"] == DEPLOYMENTS + 1
    finally:
        swarm.lab.sh("h1", *compose, "down", check=False, timeout_s=_COMMAND_TIMEOUT_S)


def test_deployments_without_a_pause_run_their_job_once_each(swarm: Cluster, tmp_path: Path) -> None:
    """A deployment that waits for its tasks mostly loses the leader in that wait. These lose it in a request."""
    (log := tmp_path / "log").mkdir()
    compose = ("pyswarm", "compose", "-p", "hurry", "-f", str(tmp_path / "compose.yaml"))
    up = (*compose, "up", "--detach", "--pull", "never", "--no-backup")
    number, resent = 0, 0
    (tmp_path / "compose.yaml").write_text(json.dumps(_release(0, log)))
    swarm.lab.sh("h1", *up, timeout_s=_COMMAND_TIMEOUT_S)
    first_run = swarm.get("/services/hurry_job")["JobStatus"]["JobIteration"].get("Index", 0)
    try:
        with failing_leaders(swarm) as faults:
            while len(faults) < 12:
                number += 1
                (tmp_path / "compose.yaml").write_text(json.dumps(_release(number, log)))
                host = swarm.managers[number % len(swarm.managers)]
                done = swarm.lab.sh(host, *up, check=False, timeout_s=_COMMAND_TIMEOUT_S)
                assert done.returncode == 0, (number, faults, done.stdout, done.stderr)
                resent += "trying again" in done.stderr
        print(f"{resent} of {number} deployments have sent a request again")
        assert "Updating" not in swarm.lab.sh("h1", *up, timeout_s=_COMMAND_TIMEOUT_S).stdout
        assert swarm.get("/services/hurry_job")["JobStatus"]["JobIteration"]["Index"] == first_run + number
    finally:
        swarm.lab.sh("h1", *compose, "down", check=False, timeout_s=_COMMAND_TIMEOUT_S)


@pytest.mark.parametrize("fate", ["stored", "lost"])
def test_a_project_moves_in_although_no_change_is_answered_at_first(
    swarm: Cluster, tmp_path: Path, fate: str
) -> None:
    name, client = f"move{fate}", (sys.executable, unanswered_client.__file__, fate)
    with compose_server(swarm, project(name, 18491 + (fate == "lost")), tmp_path) as server:
        rows = server.rows(SERVER, server.old_containers()["db"]["Id"])
        done = server.compose("up", "--move-in", "--yes", "--no-build", "--pull", "never", client=client)
        assert done.returncode == 0, done.stdout
        assert "not all data" not in done.stdout
        (task,) = swarm.wait_running(f"{name}_db", 1)
        assert (task.node, server.old_containers()) == (SERVER, {})
        server.wait_for_rows(SERVER, task.container, rows)
        assert "PreviousSpec" not in swarm.get(f"/services/{name}_db")


@pytest.mark.parametrize("fate", ["stored", "lost"])
def test_a_directory_and_its_edit_arrive_although_no_change_is_answered_at_first(
    swarm: Cluster, tmp_path: Path, fate: str
) -> None:
    app = {
        "image": "busybox:latest",
        "restart": "always",
        "command": ["sh", "-c", IDLE],
        "volumes": ["./app:/app"],
    }
    files(tmp_path, {"compose.yaml": json.dumps({"name": f"edit{fate}", "services": {"app": app}})})
    compose = ("compose", "-f", str(tmp_path / "compose.yaml"))
    client = (sys.executable, unanswered_client.__file__, fate)
    try:
        for code in ("one", "second"):
            files(tmp_path, {"app/code": code})
            swarm.lab.sh("h1", *client, *compose, "up", "--pull", "never", timeout_s=_COMMAND_TIMEOUT_S)
            assert swarm.lab.sh("h1", "pyswarm", *compose, "exec", "-T", "app", "cat", "/app/code").stdout == code
    finally:
        swarm.lab.sh("h1", "pyswarm", *compose, "down", "-v", check=False, timeout_s=_COMMAND_TIMEOUT_S)
