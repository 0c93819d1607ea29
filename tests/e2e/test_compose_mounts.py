"""A project's files reach real containers, and its data outlives ``down``."""

from pathlib import Path

import pytest
from support.cluster import Cluster
from support.mounted_project import files

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("without_default_backups")]

COMPOSE = """
x-service: &service {image: "busybox:latest", restart: always, stop_signal: KILL}
services:
  writer:
    <<: *service
    command: /start.sh
    volumes: ["./start.sh:/start.sh:ro", "./data:/data"]
    deploy: {placement: {constraints: [node.hostname==h2]}}
  reader:
    <<: *service
    command: sleep 9999
    volumes: ["./html:/html:ro", "./data:/html/data:ro"]
"""


def test_a_shared_directory_is_filled_once_and_a_read_only_one_follows_its_files(
    cluster: Cluster, tmp_path: Path
) -> None:
    def compose(*argv: str) -> str:
        command = ("pyswarm", "compose", "-p", "site", "-f", str(tmp_path / "compose.yaml"), *argv)
        return cluster.lab.sh(cluster.ask, *command).stdout

    script = "#!/bin/sh\necho started >> /data/log\nexec sleep 9999\n"
    files(tmp_path, {"compose.yaml": COMPOSE, "start.sh": script, "html/page": "one\n", "data/log": "seed\n"})
    (tmp_path / "start.sh").chmod(0o755)
    read = ("reader", "cat", "/html/page", "/html/data/log")
    try:
        compose("up", "--wait")
        assert compose("exec", "-T", *read).split() == ["one", "seed", "started"]

        compose("down")
        files(tmp_path, {"html/page": "two\n", "data/log": "local\n"})
        assert "Creating volume" not in compose("up", "--wait")
        assert compose("run", "-T", "--interactive=false", *read).split() == ["two", "seed", "started", "started"]
    finally:
        compose("down", "-v")
    (kept,) = (one["Name"] for one in cluster.get("/pyswarm/volumes")["Volumes"] if "site_" in one["Name"])
    assert kept.startswith("site_data-")
    cluster.lab.sh(cluster.ask, "pyswarm", "volume", "rm", "--all-nodes", kept)
