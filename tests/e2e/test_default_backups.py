"""The swarm's default schedule of backups on real hosts."""

from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import details, inside, pyswarm, refused, start

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """h1 is the manager, h2 and h3 are workers."""
    require_binary("restic", "rsync", "mkfs.xfs")
    with Cluster.on_a_new_lab("dfb", hosts=3, managers=1) as cluster:
        yield cluster


def test_volumes_are_backed_up_skipped_and_kept_off_their_host(cluster: Cluster) -> None:
    def stores(name: str) -> list[str]:
        return pyswarm(cluster, "backup", "ls", "--format", "{{.Store}}", name).splitlines()

    start(cluster, "kept")
    start(cluster, "cache", ",volume-opt=backup-every=0")
    inside(cluster, "kept", "echo precious > /data/file")
    assert details(cluster, "kept")["Protection"]["BackupEvery"] == 3600

    pyswarm(cluster, "swarm", "update", "--volume-backup-every", "1m")
    (store,) = wait_until(lambda: stores("kept"), 150, "the first backup is made")
    first = details(cluster, "kept")
    assert first["Protection"] == {"Copies": ["backup"], "BackupEvery": 60}
    wait_until(
        lambda: details(cluster, "kept")["LastBackupAt"] > first["LastBackupAt"], 120, "the backup counts as fresh"
    )
    assert (stores("kept"), stores("cache")) == ([store], [])
    wait_until(lambda: len(cluster.get("/pyswarm/backups")[0]["Hosts"]) == 2, 120, "a second host has the backup")
    assert [each["Name"] for each in cluster.get("/pyswarm/status")["Unprotected"]] == ["cache"]

    pyswarm(cluster, "swarm", "update", "--volume-backup-every", "1h")
    pyswarm(cluster, "volume", "move", "kept", store.removeprefix("node "))
    wait_until(lambda: set(stores("kept")) - {store}, 120, "another host has a backup")


def test_an_xfs_volume_is_paused_only_while_it_is_written_to(cluster: Cluster) -> None:
    node = start(cluster, "fast", ",volume-opt=size=300M,volume-opt=fs=xfs,volume-opt=backup-every=0")
    pyswarm(cluster, "volume", "backup", "--max-pause", "0", "fast")
    (task,) = cluster.running("fast")
    cluster.lab.docker(
        node, "exec", "-d", task.container, "sh", "-c", "while sleep 0.1; do date > /data/now; done"
    )
    assert "no pause is allowed" in refused(cluster, "volume", "backup", "--max-pause", "0", "fast")
    pyswarm(cluster, "backup", "verify", pyswarm(cluster, "volume", "backup", "fast").split()[-1])
