"""The volumes of one task are backed up at one moment, on real hosts."""

from collections.abc import Iterator
from typing import Any

import pytest
from support import postgres
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import details, pyswarm, wait_for_operations

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

SETS = 10
#: The mounts of a plain volume and of those with a size.
KINDS = {
    "plain": "",
    "xfs": ",volume-opt=size=300M,volume-opt=fs=xfs",
    "btrfs": ",volume-opt=size=256M",
    "btrfs2": ",volume-opt=size=256M",
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """h1 is the manager, h2 and h3 are workers."""
    require_binary("restic", "rsync", "mkfs.xfs", "btrfs")
    with Cluster.on_a_new_lab("sets", hosts=3, managers=1) as cluster:
        pyswarm(cluster, "swarm", "update", "--volume-backup-every", "1m")
        yield cluster


def backups(cluster: Cluster, volume: str) -> list[Any]:
    own = (each for each in cluster.get("/pyswarm/backups") if each["Volume"] == volume)
    return sorted(own, key=lambda each: each["CreatedAt"])


def wait_for_backups(cluster: Cluster, volume: str, count: int) -> Any:
    return wait_until(lambda: backups(cluster, volume)[count - 1 :], 240, f"backup {count} of {volume}", 2.0)[0]


def test_volumes_of_any_kind_show_one_moment_and_an_idle_one_is_left_out(cluster: Cluster) -> None:
    mounts = [f"--mount=source={name},target=/{name}{options}" for name, options in (KINDS | {"idle": ""}).items()]
    script = f"while sleep 0.05; do for each in {' '.join(KINDS)}; do echo >> /$each/rows; done; done"
    create = ("service", "create", "--detach", "--no-resolve-image", "--init", "--constraint=node.role==worker")
    pyswarm(cluster, *create, "--name=mix", *mounts, "busybox:latest", "sh", "-c", script)
    second = [wait_for_backups(cluster, name, 2) for name in KINDS]
    assert (len(backups(cluster, "idle")), len({each["CreatedAt"] for each in second})) == (1, 1)
    assert details(cluster, "idle")["LastBackupAt"] == details(cluster, "plain")["LastBackupAt"]
    pyswarm(cluster, "service", "rm", "mix")

    count = 'pyswarm backup download "$0" --path rows | wc -l'
    rows = [int(cluster.lab.sh("h1", "sh", "-c", count, each["ID"], timeout_s=120).stdout) for each in second]
    assert 0 < rows[-1] <= rows[0] <= rows[-1] + 1
    assert rows == sorted(rows, reverse=True)


def test_every_set_of_postgresql_starts_and_a_failover_brings_it_back(cluster: Cluster) -> None:
    postgres.import_image(cluster, ("h2", "h3"))
    task = postgres.start(cluster, "db", "--constraint=node.role==worker")
    postgres.begin_load(cluster, task)
    (other,) = {"h2", "h3"} - {task.node}
    transactions = [0]
    # The first set may be from before the database was ready.
    for number in range(2, SETS + 2):
        data, wal = (wait_for_backups(cluster, name, number) for name in ("db_data", "db_wal"))
        assert data["CreatedAt"] == wal["CreatedAt"]
        names = f"data{number}", f"wal{number}"
        for backup, name in zip((data, wal), names, strict=True):
            pyswarm(cluster, "volume", "restore", "--node", other, backup["ID"], name)
        transactions.append(postgres.check_volumes(cluster, other, *names))
        assert transactions[-1] > transactions[-2]
        print(f"set {number} has {transactions[-1]} transactions")
        pyswarm(cluster, "volume", "rm", "--force", *names)

    # A newer backup of one volume makes no database with any backup of the other.
    pyswarm(cluster, "swarm", "update", "--volume-backup-every", "1h")
    wait_for_operations(cluster, 120)
    pyswarm(cluster, "volume", "backup", "db_data")
    cluster.lab.off(task.node)
    cluster.lab.kill("h1", "manager")  # the next one knows the sets only from what is stored
    dry_run = ("pyswarm", "node", "failover", "--dry-run", task.node)
    wait_until(
        lambda: "is down" in cluster.lab.sh("h1", *dry_run, check=False).stdout, 180, "the host is down", 2.0
    )
    assert "different moments" not in pyswarm(cluster, "node", "failover", "--force", task.node)
    moved = postgres.wait_ready(cluster, "db")
    assert (moved.node, postgres.check(cluster, moved) >= transactions[-1]) == (other, True)
