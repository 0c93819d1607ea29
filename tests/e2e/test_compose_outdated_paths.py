"""The data that a project keeps in a host's directories outlives that host, and no command deletes it."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.mounted_project import files
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

COMPOSE = """
x-service: &service
  image: "busybox:latest"
  restart: always
  stop_signal: KILL
  command: sleep 9999
  deploy: {placement: {constraints: [node.role==worker]}}
services:
  writer: {<<: *service, volumes: ["/srv/app:/app", "/srv/single:/single"]}
  reader: {<<: *service, volumes: ["/srv/app/logs:/logs:ro"]}
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """h1 is the manager, h2 and h3 are workers."""
    require_binary("restic")
    with Cluster.on_a_new_lab("paths", hosts=3, managers=1, default_backups=False) as cluster:
        yield cluster


def test_paths_fail_over_and_their_outdated_copy_is_never_chosen(cluster: Cluster, tmp_path: Path) -> None:
    def compose(*argv: str, check: bool = True) -> str:
        command = ("pyswarm", "compose", "-p", "app", "-f", str(tmp_path / "compose.yaml"), *argv)
        done = cluster.lab.sh("h1", *command, check=check, timeout_s=180)
        return done.stdout + done.stderr

    def lose(host: str) -> None:
        for path in ("/srv/app", "/srv/single"):
            pyswarm(cluster, "volume", "backup", f"{host}:{path}")
        cluster.lab.off(host)
        dry_run = ("pyswarm", "node", "failover", "--dry-run", host)
        wait_until(
            lambda: "is down" in cluster.lab.sh("h1", *dry_run, check=False).stdout, 120, "the host is down", 2.0
        )

    files(tmp_path, {"compose.yaml": COMPOSE})
    files(cluster.lab.srv("h2"), {"app/logs/log": "one\n", "single": "file\n"})
    assert "Recording h2:/srv/app, h2:/srv/single as volumes" in compose("up")
    compose("exec", "-T", "writer", "chown", "12:34", "/app/logs/log")

    lose("h2")
    pyswarm(cluster, "node", "failover", "--force", "h2")
    compose("exec", "-T", "writer", "sh", "-c", "echo two >> /app/logs/log")
    cluster.lab.up(3)
    cluster.wait_ready()
    compose("down", "-v")
    compose("up")
    assert compose("exec", "-T", "reader", "cat", "/logs/log") == "one\ntwo\n"
    assert (cluster.lab.srv("h2") / "app/logs/log").read_text() == "one\n"

    compose("down")
    lose("h3")
    node_id = pyswarm(cluster, "node", "inspect", "--format={{.ID}}", "h3")
    pyswarm(cluster, "node", "rm", "--force", "h3")
    assert f"run 'pyswarm node failover {node_id}'" in compose("up", check=False)
    pyswarm(cluster, "node", "failover", "--force", node_id)
    # Without its services, the data may have gone to the manager.
    files(tmp_path, {"compose.yaml": COMPOSE.replace("node.role==worker", "")})
    compose("up")
    script = "cat /app/logs/log /single; stat -c %u:%g /app/logs/log"
    assert compose("exec", "-T", "writer", "sh", "-c", script).split() == ["one", "two", "file", "12:34"]
