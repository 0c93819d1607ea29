"""``volume restore --replace`` on real hosts, while daemons are killed and a host is lost."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import FILL, SHOW, details, inside, pyswarm, refused, start, wait_for_standby

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

ON_WORKERS = ("--constraint", "node.role==worker")
READ = "cat /data/row"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """h1 is the manager, h2 and h3 are workers."""
    require_binary("restic", "rsync", "btrfs")
    with Cluster.on_a_new_lab("rep", hosts=3, managers=1, default_backups=False) as cluster:
        yield cluster


def _damaged_after_a_backup(cluster: Cluster, name: str) -> str:
    inside(cluster, name, "echo good > /data/row")
    backup = pyswarm(cluster, "volume", "backup", name).split()[-1]
    inside(cluster, name, "echo damaged > /data/row")
    return backup


def _replace(cluster: Cluster, source: str, name: str, *flags: str) -> str:
    return pyswarm(cluster, "volume", "restore", "--replace", *flags, source, name).split()[-1]


def _row_in(cluster: Cluster, ref: str) -> str:
    path = pyswarm(cluster, "volume", "inspect", "--format", "{{.Mountpoint}}", ref)
    return cluster.lab.sh(ref.partition("/")[0], "cat", f"{path}/row").stdout.strip()


def test_a_plain_volume_is_replaced_although_daemons_are_killed(cluster: Cluster, tmp_path: Path) -> None:
    host = start(cluster, "plain", "", *ON_WORKERS)
    before = inside(cluster, "plain", f"{FILL}; mkdir sub; echo deep > sub/file; {SHOW}")
    backup = _damaged_after_a_backup(cluster, "plain")
    operation_id = _replace(cluster, backup, "plain", "--detach")

    def operation() -> Any:
        return cluster.get(f"/pyswarm/operations/{operation_id}")

    for victim, step in ((host, "checking the volume"), ("h1", "restoring beside the volume")):
        wait_until(lambda: operation()["Step"] != step, 120, f"{step} is over")  # noqa: B023
        cluster.lab.kill(victim, "daemon")
        cluster.lab.start(victim, "daemon")
        cluster.wait_ready()
    pyswarm(cluster, "operation", "wait", operation_id)
    assert inside(cluster, "plain", f"{READ}; {SHOW}") == f"good\n{before}"
    kept = operation()["Result"]
    pyswarm(cluster, "volume", "prune", "--all", "--force")
    assert _row_in(cluster, kept) == "damaged"

    assert _replace(cluster, kept, "plain") == kept
    assert (inside(cluster, "plain", READ), _row_in(cluster, kept)) == ("damaged", "good")
    pyswarm(cluster, "volume", "rm", kept)

    archive = tmp_path / "plain.tar"
    pyswarm(cluster, "backup", "download", backup, "-o", str(archive))
    (tmp_path / "cut.tar").write_bytes(archive.read_bytes()[:100_000])
    assert "truncated" in refused(cluster, "volume", "restore", "--replace", str(tmp_path / "cut.tar"), "plain")
    assert (pyswarm(cluster, "volume", "ls", "-q"), inside(cluster, "plain", READ)) == (f"{host}/plain", "damaged")
    _replace(cluster, str(archive), "plain")
    assert inside(cluster, "plain", READ) == "good"

    assert pyswarm(cluster, "backup", "download", backup, "--path", "/sub/file") == "deep"
    listed = cluster.lab.sh("h1", "sh", "-c", f"pyswarm backup download {backup} --path sub/ | tar -t").stdout
    assert listed.split() == ["./sub/", "./sub/file"]
    assert 'has no "nothing"' in refused(cluster, "backup", "download", backup, "--path", "nothing")
    assert "invalid path" in refused(cluster, "backup", "download", backup, "--path", "../x")


def test_a_standby_follows_and_a_lost_host_is_no_obstacle(cluster: Cluster) -> None:
    host = start(cluster, "db", ",volume-opt=size=256M,volume-opt=standby=1", *ON_WORKERS)
    backup = _damaged_after_a_backup(cluster, "db")
    other = wait_for_standby(cluster, "db", time.monotonic())
    settings = details(cluster, "db")["Settings"]
    pyswarm(cluster, "volume", "rm", _replace(cluster, backup, "db"))
    assert wait_for_standby(cluster, "db", time.monotonic()) == other
    pyswarm(cluster, "volume", "failover", "--force", "db")
    wait_until(lambda: [task.node for task in cluster.running("db")] == [other], 60, "the task has failed over")
    assert inside(cluster, "db", f"{READ}; echo later > /data/row") == "good"

    assert wait_for_standby(cluster, "db", time.monotonic()) == host
    cluster.lab.cut(other)
    wait_until(lambda: cluster.node_state(other) == "down", 60, "the host is down")
    done = cluster.lab.sh("h1", "pyswarm", "volume", "restore", "--replace", backup, "db", timeout_s=300)
    assert f"is kept as {host}/db-standby" in done.stderr
    assert "does not run yet" not in done.stderr
    assert (inside(cluster, "db", READ), _row_in(cluster, f"{host}/db-standby")) == ("good", "later")
    assert details(cluster, "db")["Settings"] == settings

    cluster.lab.heal(other)
    wait_until(lambda: f"{other}/db-unsent" in pyswarm(cluster, "volume", "ls", "-q"), 120, "it is set aside")
    assert inside(cluster, "db", READ) == "good"
