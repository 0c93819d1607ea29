"""Backups of volumes without snapshots on real hosts: pauses, archives and schedules."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import FILL, SHOW, inside, pyswarm, refused, start

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """h1 is the manager, h2 a worker."""
    require_binary("restic", "rsync", "btrfs", "mkfs.xfs")
    with Cluster.on_a_new_lab("bak", hosts=2, managers=1, default_backups=False) as cluster:
        yield cluster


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


def test_an_xfs_volume_gets_a_schedule_only_with_consent(cluster: Cluster) -> None:
    start(cluster, "fast", ",volume-opt=size=300M,volume-opt=fs=xfs")
    inside(cluster, "fast", FILL)
    assert "backup-max-pause" in refused(cluster, "volume", "update", "fast", "--backup-every", "1h")
    pyswarm(cluster, "volume", "update", "fast", "--backup-every", "1h", "--backup-max-pause", "1m")
    listed = ("backup", "ls", "--format", "{{.Trigger}}", "fast")
    assert wait_until(lambda: pyswarm(cluster, *listed), 120, "the first backup is made") == "schedule"


def _ended(cluster: Cluster, kind: str) -> list[str]:
    return [op["State"] for op in cluster.get("/pyswarm/operations") if op["Kind"] == kind]
