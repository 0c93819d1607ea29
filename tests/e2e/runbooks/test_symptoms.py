"""Each command that the page names shows its symptom's cause, or cures it."""

import pytest
from support.created_swarm import CreatedSwarm
from support.env import wait_until
from support.pki import expired
from support.raft_damage import damage_log
from support.runbook import Runbook
from support.volume_commands import pyswarm

from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.membership.restore import state_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]


def test_the_commands_find_and_cure_what_is_broken(swarm: CreatedSwarm, page: Runbook) -> None:
    look_at_the_hosts(page)
    look_at_a_failing_service(swarm, page)
    free_disk_space(swarm, page)
    reset_a_manager(swarm, page)
    readmit_a_node(swarm, page)
    unlock_a_manager(swarm, page)
    page.leave_out("journalctl", "the lab has no systemd")
    page.leave_out("ethtool", "it is for VMware's driver")


def error_of(swarm: CreatedSwarm, host: str) -> str:
    return str(swarm.get("/info", host)["Swarm"]["Error"])


def look_at_the_hosts(page: Runbook) -> None:
    assert "h1: manager" in page.run("pyswarm doctor")
    page.run("pyswarm doctor 192")
    assert "h1: manager" in page.run("pyswarm doctor")
    assert "Policy:" in page.run("pyswarm info")
    assert "Is Manager: true" in page.run("pyswarm info")
    assert "SWMTKN" in page.run("pyswarm swarm join-token")
    for _ in range(2):
        assert "6 of 6 ways" in page.wait("pyswarm network check")


def look_at_a_failing_service(swarm: CreatedSwarm, page: Runbook) -> None:
    pyswarm(swarm, "network", "create", "-d", "overlay", "app")
    crash = ("busybox:latest", "sh", "-c", "echo no database; exit 3")
    pyswarm(swarm, "service", "create", "-d", "--name", "web", "--network", "app", *crash)
    assert "web" in page.wait("pyswarm status", exit_code=1)
    assert "exit code 3" in page.run("pyswarm service why")
    assert "non-zero exit (3)" in page.run("pyswarm service ps")
    assert "no database" in page.run("pyswarm service logs")
    assert "UpdateConfig:" in page.run("pyswarm service inspect")
    assert '"Name": "app"' in page.run("pyswarm network inspect")
    pyswarm(swarm, "service", "rm", "web")


def free_disk_space(swarm: CreatedSwarm, page: Runbook) -> None:
    page.wait("pyswarm status")
    assert "Total reclaimed space" in page.run("pyswarm image prune", typed="y")

    create_data_volume(swarm)
    pyswarm(swarm, "volume", "rm", "h2/data")
    assert "data" in page.run("pyswarm volume ls --deleted")
    page.run("pyswarm volume rm --deleted")
    assert "data" not in pyswarm(swarm, "volume", "ls", "--deleted")

    create_data_volume(swarm)
    pyswarm(swarm, "volume", "backup", "h2/data")
    page.run("pyswarm volume rm --purge")
    assert "data" not in pyswarm(swarm, "volume", "ls")
    assert "data" not in pyswarm(swarm, "volume", "ls", "--deleted")

    (backup_id,) = pyswarm(swarm, "backup", "ls", "--quiet").split()
    page.values["rm ID"] = f"rm {backup_id}"
    assert "manual" in page.run("pyswarm backup ls")
    page.run("pyswarm backup rm")
    assert not pyswarm(swarm, "backup", "ls", "--quiet")


def create_data_volume(swarm: CreatedSwarm) -> None:
    swarm.lab.docker("h2", "run", "--rm", "--volume", "data:/data", "busybox:latest", "touch", "/data/file")
    wait_until(lambda: "data" in pyswarm(swarm, "volume", "ls"), 60, "the manager lists the volume")


def reset_a_manager(swarm: CreatedSwarm, page: Runbook) -> None:
    lab = swarm.lab
    lab.kill("h2", "daemon")
    damage_log(lab, "h2")
    with lab.causing_incidents("h2"):
        lab.start("h2", "daemon")
        wait_until(lambda: "is corrupt at offset" in error_of(swarm, "h2"), 60, "h2 reports the damage")
    page.run("pyswarm node demote")
    page.run("pyswarm node promote")
    wait_until(lambda: "Managers 3/3" in lab.sh("h2", "pyswarm", "status", check=False).stdout, 60, "h2 manages")


def readmit_a_node(swarm: CreatedSwarm, page: Runbook) -> None:
    lab, backup = swarm.lab, swarm.directory / "swarm.backup"
    pyswarm(swarm, "swarm", "backup", str(backup))
    _, cluster = state_of(decode_backup(backup.read_bytes(), backup.name), SystemClock())
    lab.kill("h3", "daemon", "TERM")
    wait_until(lambda: swarm.leader() and swarm.node_state("h3") == "down", 60, "h3 is down")
    certs = lab.datadir / "h3/pyswarm/certs"
    expired(TLSIdentity.load(certs), (cluster.root_ca_cert, cluster.root_ca_key)).save(certs)
    lab.start("h3", "daemon")
    wait_until(lambda: "pyswarm node readmit h3" in error_of(swarm, "h3"), 60, "h3 says what to do")
    page.run("pyswarm node readmit")
    swarm.wait_healthy()


def unlock_a_manager(swarm: CreatedSwarm, page: Runbook) -> None:
    lab = swarm.lab
    pyswarm(swarm, "swarm", "update", "--autolock")
    key = pyswarm(swarm, "swarm", "unlock-key", "-q")
    lab.kill("h3", "daemon", "TERM")
    lab.start("h3", "daemon")
    wait_until(lambda: "(locked)" in lab.sh("h1", "pyswarm", "node", "ls", check=False).stdout, 60, "h3 is locked")
    page.run("pyswarm swarm unlock", host="h3", typed=key)
    swarm.wait_healthy()
    page.run("pyswarm swarm leave --force", host="h3")
    assert swarm.get("/info", "h3")["Swarm"]["LocalNodeState"] == "inactive"
