"""Three managers, and a service with one volume that has a standby and a plain one that has a backup."""

import time
from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import IDLE, details, inside, pyswarm, wait_for_standby

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

READ = "cat /data/rows /files/rows"


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    require_binary("restic", "btrfs", "rsync")
    with Cluster.on_a_new_lab("over", hosts=3, managers=3, default_backups=False) as made:
        made.wait_etcd()
        yield made


def start_on_h3(swarm: Cluster, *mounts: str) -> None:
    for host in ("h1", "h2"):
        pyswarm(swarm, "node", "update", "--availability", "pause", host)
    options = ("--detach", "--name=db", "--no-resolve-image", *(f"--mount={mount}" for mount in mounts))
    pyswarm(swarm, "service", "create", *options, "busybox:latest", "sh", "-c", IDLE)
    swarm.wait_running("db", 1)
    for host in ("h1", "h2"):
        pyswarm(swarm, "node", "update", "--availability", "active", host)


def unsent_rows(swarm: Cluster, name: str) -> str:
    warning = f"h3/{name}-unsent has the writes"
    wait_until(
        lambda: warning in swarm.lab.sh("h1", "sh", "-c", "pyswarm volume ls 2>&1").stdout, 120, warning, 1.0
    )
    path = pyswarm(swarm, "volume", "inspect", "--format", "{{.Mountpoint}}", f"h3/{name}-unsent")
    return swarm.lab.sh("h3", "cat", f"{path}/rows").stdout.strip()


def test_the_leader_is_lost_and_its_successor_too_while_a_mixed_group_fails_over(swarm: Cluster) -> None:
    standby = "source=data,target=/data,volume-opt=size=256M,volume-opt=standby=1"
    start_on_h3(swarm, standby, "source=files,target=/files")
    inside(swarm, "db", "echo old | tee /data/rows /files/rows")
    pyswarm(swarm, "volume", "backup", "files")
    inside(swarm, "db", "echo new | tee /data/rows /files/rows; sync")
    target = wait_for_standby(swarm, "data", time.monotonic())
    swarm.have_lead("h3")

    swarm.lab.off("h3")
    begun = pyswarm(swarm, "node", "failover", "--force", "--detach", "h3")
    assert f"continues on {target} from a backup and a standby" in begun
    swarm.lab.kill(swarm.leader(), "manager")
    assert "db: 1/1 running" in pyswarm(swarm, "node", "failover", "--force", "h3")
    assert swarm.get(f"/pyswarm/operations/{begun.split()[-1]}")["State"] == "completed"
    assert ([task.node for task in swarm.running("db")], inside(swarm, "db", READ)) == ([target], "new\nold")

    inside(swarm, "db", "echo later | tee /data/rows /files/rows")
    swarm.lab.up(3)
    assert (unsent_rows(swarm, "data"), unsent_rows(swarm, "files")) == ("new", "new")
    assert (swarm.containers("h3"), inside(swarm, "db", READ)) == ({}, "later\nlater")
    wait_for_standby(swarm, "data", time.monotonic())
    wait_until(lambda: details(swarm, "files")["Protection"].get("Copies"), 180, "a backup on another host", 1.0)


def test_a_host_that_joins_again_after_a_recovery_keeps_its_plain_volume_as_unsent(swarm: Cluster) -> None:
    start_on_h3(swarm, "source=files,target=/files")
    inside(swarm, "db", "echo old > /files/rows")
    pyswarm(swarm, "volume", "backup", "files")
    inside(swarm, "db", "echo new > /files/rows; sync")
    swarm.lab.off("h3")
    wait_until(lambda: swarm.node_state("h3") == "down", 60, "h3 is down")
    pyswarm(swarm, "backup", "recover", "--force", "h3")
    assert inside(swarm, "db", "cat /files/rows") == "old"

    swarm.lab.up(3)
    wait_until(lambda: "was removed" in swarm.get("/info", "h3")["Swarm"]["Error"], 60, "h3 knows that it is out")
    swarm.lab.sh("h3", "pyswarm", "swarm", "leave")
    token = pyswarm(swarm, "swarm", "join-token", "--quiet", "worker")
    swarm.lab.sh("h3", "pyswarm", "swarm", "join", "--token", token, f"{swarm.lab.ip('h1')}:2377")
    assert (unsent_rows(swarm, "files"), inside(swarm, "db", "cat /files/rows")) == ("new", "old")
