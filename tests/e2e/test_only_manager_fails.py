"""What the user of a swarm with one manager gets when that manager's disk fails, or a daemon is dead."""

import errno
from collections.abc import Iterator
from pathlib import Path

import pytest
from injection.injector import InjectedSwarm, injected_hosts
from injection.protocol import InjectedBug
from support.env import wait_until
from support.raft_damage import damage_log
from support.support_archive import files_of, leaks
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long]

FAILING_SYNC = InjectedBug("pyswarm.manager.consensus.raft.disk:Disk.sync", errno=errno.EIO)
FAILING_PART = InjectedBug("pyswarm.common.runtime.shared_failures:read_failing_parts")
FAILING_START = InjectedBug("pyswarm.daemon.gateway:Gateway.start")


@pytest.fixture(scope="module")
def swarm() -> Iterator[InjectedSwarm]:
    """The manager h1 and the worker h2."""
    with injected_hosts("only", hosts=2, managers=1) as made:
        made.form()
        yield made


def archive_on(swarm: InjectedSwarm, host: str, directory: Path) -> tuple[dict[str, str], str]:
    """Runs ``pyswarm support`` on a host, and returns the archive's files and the command's warnings."""
    path = directory / "support.tar.gz"
    warnings = swarm.lab.sh(host, "pyswarm", "support", f"--output={path}").stderr
    files = files_of(path)
    assert not leaks(files, ["PRIVATE KEY"])
    return files, warnings


def refusal(swarm: InjectedSwarm) -> str:
    return swarm.lab.sh("h1", "pyswarm", "config", "ls", check=False).stderr


def test_the_manager_returns_by_itself_after_an_io_error_of_its_log(swarm: InjectedSwarm) -> None:
    lab, daemon = swarm.lab, swarm.processes("h1")["pyswarmd"]
    pyswarm(swarm, "config", "create", "before", "/etc/hostname")
    with lab.causing_incidents("h1") as incidents:
        with swarm.planted(FAILING_SYNC, "h1"):
            assert lab.sh("h1", "pyswarm", "config", "create", "during", "/etc/hostname", check=False).returncode
            wait_until(lambda: "Input/output error" in refusal(swarm), 60, "a command prints the error")
        wait_until(lambda: not refusal(swarm), 120, "the manager is back", 1.0)
    assert {(incident.process, incident.part) for incident in incidents} == {("manager", "")}
    assert swarm.processes("h1")["pyswarmd"] == daemon
    pyswarm(swarm, "config", "create", "after", "/etc/hostname")
    assert {"before", "after"} <= {config["Spec"]["Name"] for config in swarm.get("/configs")}
    wait_until(lambda: all(map(swarm.has_session, swarm.hosts)), 60, "both hosts have found the leader")


def test_the_archive_has_the_tracebacks_of_a_worker_also_when_its_daemon_is_dead(
    swarm: InjectedSwarm, tmp_path: Path
) -> None:
    lab, traceback = swarm.lab, f"PlantedBug: {FAILING_PART.function}\n"
    with lab.causing_incidents("h2"), swarm.planted(FAILING_PART, "h2"):
        record = Path(lab.socket("h2")).with_name("failures") / "daemon.json"
        wait_until(record.exists, 20, "the daemon has recorded the failure")
        lab.kill("h2", "daemon", "TERM")
    lab.start("h2", "daemon")
    wait_until(lambda: swarm.has_session("h2") and swarm.node_state("h2") == "ready", 60, "h2 is ready")
    files, _ = archive_on(swarm, "h1", tmp_path)
    assert traceback in files["hosts/h2/failures.txt"]

    files, warnings = archive_on(swarm, "h2", tmp_path)
    assert traceback in files["hosts/h2/failures.txt"]
    assert "left out the other hosts" in warnings

    with lab.causing_incidents("h2") as incidents, swarm.planted(FAILING_START, "h2"):
        lab.kill("h2", "daemon", "TERM")
        assert lab.verb("start", "h2", "daemon", check=False).returncode
    assert [(incident.process, incident.part) for incident in incidents] == [("daemon", "")]
    files, warnings = archive_on(swarm, "h2", tmp_path)
    assert traceback in files["hosts/h2/failures.txt"]
    assert FAILING_START.function in files["hosts/h2/failures.txt"].partition("=== daemon.failed\n")[2]
    assert "left out the swarm's state" in warnings
    lab.start("h2", "daemon")


def test_the_archive_says_why_the_manager_has_stopped(swarm: InjectedSwarm, tmp_path: Path) -> None:
    lab = swarm.lab
    lab.kill("h1", "daemon", "TERM")
    damage_log(lab, "h1")
    with lab.causing_incidents("h1"):
        lab.start("h1", "daemon")
        wait_until(lambda: "is corrupt at offset" in refusal(swarm), 60, "a command prints the error")
    files, warnings = archive_on(swarm, "h1", tmp_path)
    assert "is corrupt at offset" in files["hosts/h1/failures.txt"].partition("=== manager.failed\n")[2]
    assert "daemon started" in files["hosts/h1/pyswarmd.log"]
    assert "left out the other hosts" in warnings
