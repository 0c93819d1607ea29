"""A volume with a size is filled, backed up, restored, grown, moved and failed over."""

import time
from collections.abc import Iterator

import pytest
from support.bystanders import NOT_BYSTANDERS
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.steps import step
from support.volume_commands import FILL, SHOW, inside, pyswarm, refused, size_mib, start, wait_for_standby

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("without_default_backups")]


@pytest.fixture
def _cleanup(cluster: Cluster) -> Iterator[None]:
    yield
    cluster.lab.sh("h1", "pyswarm", "service", "rm", "db", "db2", check=False)
    wait_until(lambda: not any(cluster.containers(host) for host in cluster.hosts), 40, "no containers are left")
    pyswarm(cluster, "volume", "prune", "-a", "-f", "--filter", NOT_BYSTANDERS)


def listed(cluster: Cluster, name: str, columns: str) -> str:
    return pyswarm(cluster, "volume", "ls", f"--filter=name={name}", "--format", columns)


@pytest.mark.usefixtures("_cleanup")
def test_the_data_survives_a_restore_a_move_and_a_failover(cluster: Cluster) -> None:
    require_binary("restic", "btrfs")
    with step("size"):
        start(cluster, "db", ",volume-opt=size=256M", "--constraint", "node.hostname==h4")
        assert size_mib(cluster, "db") == 256
        assert "No space left" in inside(cluster, "db", "fallocate -l 300M /data/large 2>&1; rm /data/large")

    with step("back up"):
        before = inside(cluster, "db", f"{FILL}; {SHOW}")
        backup = pyswarm(cluster, "volume", "backup", "db").splitlines()[-1]
        inside(cluster, "db", "echo later > /data/table")
        row = pyswarm(cluster, "backup", "ls", "--format", "{{.ID}} {{.Volume}} {{.Store}}", "db")
        assert row in [f"{backup} h4/db node {manager}" for manager in cluster.managers]
        assert listed(cluster, "db", "{{.LastBackup}}").endswith(" ago")

    with step("restore"):
        assert "exists on h4" in refused(cluster, "volume", "restore", backup, "db")
        assert pyswarm(cluster, "volume", "restore", backup[:12], "db2").endswith("h4/db2")
        # The other hosts have fewer tasks, so the scheduler would prefer them.
        assert start(cluster, "db2") == "h4"
        assert inside(cluster, "db2", SHOW) == before
        restored_s = time.monotonic()

    with step("grow"):
        pyswarm(cluster, "volume", "update", "db2", "--size", "320M")
        assert size_mib(cluster, "db2") == 320

    with step("move"):
        assert pyswarm(cluster, "volume", "move", "db2", "h2").endswith("h2/db2")
        assert [task.node for task in cluster.wait_running("db2", 1)] == ["h2"]
        host, _, usage = listed(cluster, "db2", "{{.Node}} {{.Size}}").partition(" ")
        assert (host, usage.partition(" / ")[2]) == ("h2", "320MiB")

    with step("fail over"):
        pyswarm(cluster, "volume", "update", "db2", "--standby", "1")
        standby = wait_for_standby(cluster, "db2", restored_s)
        pyswarm(cluster, "volume", "failover", "--force", "db2")
        wait_until(lambda: [task.node for task in cluster.running("db2")] == [standby], 60, "db2 has failed over")
        assert (inside(cluster, "db2", SHOW), size_mib(cluster, "db2")) == (before, 320)
