"""Backups of volumes on real hosts: from a running task to a new service, directly and through an archive."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until

pytestmark = pytest.mark.e2e

IDLE = 'trap "exit 0" TERM; while :; do sleep 60 & wait; done'
FILL = "cd /data; seq 50000 > table; ln table link; chown 999:998 . table; chmod 700 ."
SHOW = "cd /data; stat -c '%n %u %g %a %h' . table link; md5sum table"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """h1 is the manager, h2 a worker."""
    require_binary("restic", "rsync", "btrfs", "mkfs.xfs")
    with Cluster.on_a_new_lab("bak", hosts=2, managers=1) as cluster:
        yield cluster


def pyswarm(cluster: Cluster, *argv: str) -> str:
    return cluster.lab.sh("h1", "pyswarm", *argv).stdout.strip()


def refused(cluster: Cluster, *argv: str) -> str:
    done = cluster.lab.sh("h1", "pyswarm", *argv, check=False)
    assert done.returncode == 1
    return done.stderr


def start(cluster: Cluster, name: str, options: str = "", *flags: str) -> str:
    """Starts a service with the volume of its name, and returns its host."""
    pyswarm(
        cluster, "service", "create", "-d", "--name", name, "--mount", f"source={name},target=/data{options}",
        *flags, "busybox:latest", "sh", "-c", IDLE,
    )  # fmt: skip
    return wait_until(lambda: cluster.running(name), 40, f"{name} runs")[0].node


def inside(cluster: Cluster, name: str, script: str) -> str:
    (task,) = cluster.running(name)
    return cluster.lab.docker(task.node, "exec", task.container, "sh", "-c", script).stdout


def test_a_backup_becomes_the_volume_of_a_new_service(cluster: Cluster) -> None:
    start(cluster, "db", ",volume-opt=size=256M", "--constraint", "node.hostname==h2")
    before = inside(cluster, "db", f"{FILL}; {SHOW}")
    backup = pyswarm(cluster, "volume", "backup", "db").splitlines()[-1]
    inside(cluster, "db", "echo later > /data/table")
    assert (
        pyswarm(cluster, "backup", "ls", "--format", "{{.ID}} {{.Volume}} {{.Store}}") == f"{backup} h2/db node h1"
    )
    assert pyswarm(cluster, "volume", "ls", "--format", "{{.LastBackup}}").endswith(" ago")

    assert "exists on h2" in refused(cluster, "volume", "restore", backup, "db")
    assert pyswarm(cluster, "volume", "restore", backup[:12], "db2").endswith("h2/db2")
    # h1 has fewer tasks, so the scheduler would prefer it.
    assert start(cluster, "db2") == "h2"
    assert inside(cluster, "db2", SHOW) == before


@pytest.mark.long
def test_a_plain_volume_is_paused_and_travels_as_an_archive(cluster: Cluster, tmp_path: Path) -> None:
    health = ("--health-cmd", "true", "--health-interval", "1s", "--health-retries", "1")
    start(cluster, "plain", "", "--constraint", "node.hostname==h2", *health)
    before, tasks = inside(cluster, "plain", f"{FILL}; {SHOW}"), cluster.running("plain")
    done = cluster.lab.sh("h1", "pyswarm", "volume", "backup", "plain")
    assert done.stderr.startswith("Volume plain has no snapshots: containers that write to it are paused")
    backup, archive = done.stdout.split()[-1], tmp_path / "plain.tar"
    pyswarm(cluster, "backup", "download", backup, "-o", str(archive))

    (tmp_path / "cut.tar").write_bytes(archive.read_bytes()[:100_000])
    assert "truncated" in refused(cluster, "volume", "restore", str(tmp_path / "cut.tar"), "h1/copy")
    assert "copy" not in pyswarm(cluster, "volume", "ls", "-q")
    pyswarm(cluster, "volume", "restore", str(archive), "h1/copy")
    assert start(cluster, "copy") == "h1"
    assert inside(cluster, "copy", SHOW) == before
    assert [task.container for task in cluster.running("plain")] == [task.container for task in tasks]

    pyswarm(cluster, "backup", "verify", backup)
    pyswarm(cluster, "backup", "rm", backup)
    assert pyswarm(cluster, "backup", "ls", "-q", "plain") == ""
    wait_until(lambda: _ended(cluster, "pruning") == ["completed"], 60, "the backup's data is deleted")


@pytest.mark.long
def test_an_xfs_volume_gets_a_schedule_only_with_consent(cluster: Cluster) -> None:
    start(cluster, "fast", ",volume-opt=size=300M,volume-opt=fs=xfs")
    inside(cluster, "fast", FILL)
    assert "backup-max-pause" in refused(cluster, "volume", "update", "fast", "--backup-every", "1h")
    pyswarm(cluster, "volume", "update", "fast", "--backup-every", "1h", "--backup-max-pause", "1m")
    listed = ("backup", "ls", "--format", "{{.Trigger}}", "fast")
    assert wait_until(lambda: pyswarm(cluster, *listed), 120, "the first backup is made") == "schedule"


def _ended(cluster: Cluster, kind: str) -> list[str]:
    return [op["State"] for op in cluster.get("/pyswarm/operations") if op["Kind"] == kind]
