"""A project's files reach real containers, and its data outlives ``down``."""

from pathlib import Path

import pytest
from support import debian_image, postgres
from support.cluster import Cluster
from support.mounted_project import files
from support.volume_commands import pyswarm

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


FILE_COMPOSE = """
services:
  proxy:
    image: busybox:latest
    restart: always
    stop_signal: KILL
    command: sleep 9999
    read_only: true
    volumes: ["./acme.json:/acme.json"]
    deploy: {placement: {constraints: [node.hostname==HOST]}}
"""


@pytest.mark.parametrize("host", ["h1", "h2"], ids=["oldest engine", "engine 26"])
def test_an_empty_file_gets_edits_until_a_container_writes_to_it(
    cluster: Cluster, tmp_path: Path, host: str
) -> None:
    def compose(*argv: str) -> str:
        command = ("pyswarm", "compose", "-p", f"file{host}", "-f", str(tmp_path / "compose.yaml"), *argv)
        done = cluster.lab.sh(cluster.ask, *command)
        return done.stdout + done.stderr

    def content() -> str:
        compose("cp", "proxy:/acme.json", str(tmp_path / "copy"))
        return (tmp_path / "copy").read_text()

    files(tmp_path, {"compose.yaml": FILE_COMPOSE.replace("HOST", host), "acme.json": ""})
    try:
        compose("up")
        files(tmp_path, {"acme.json": "edited\n"})
        compose("up")
        compose("exec", "-T", "proxy", "sh", "-c", "echo written >> /acme.json")
        assert content() == "edited\nwritten\n"
        compose("backup")

        files(tmp_path, {"acme.json": "edited again\n"})
        assert "is data, as a container has changed acme.json" in compose("up")
        compose("exec", "-T", "proxy", "sh", "-c", "echo after the backup >> /acme.json")
        compose("down")
        (tmp_path / "acme.json").unlink()
        compose("up")
        assert content() == "edited\nwritten\nafter the backup\n"
        compose("restore", "--force")
        assert content() == "edited\nwritten\n"
    finally:
        compose("down", "-v")
        kept = [
            f"{host}/{volume['Name']}"
            for volume in cluster.get("/pyswarm/volumes")["Volumes"]
            if volume["Name"].startswith(f"file{host}_")
        ]
        cluster.lab.sh(cluster.ask, "pyswarm", "volume", "rm", *kept)
    assert not list(cluster.lab.datadir.glob(f"{host}/pyswarm-volumes/mounted-files/*"))


DATABASE_COMPOSE = f"""
services:
  app:
    image: {debian_image.NAME}
    restart: always
    stop_signal: KILL
    command: sleep 9999
    volumes: ["./app.db:/app.db"]
    deploy: {{placement: {{constraints: [node.hostname!=h3, node.hostname!=h4]}}}}
"""
#: Adds a row, and ends without closing the database, so that only the log has the commit.
ADD_ROW = """
import os, sqlite3
db = sqlite3.connect("/app.db", isolation_level=None)
db.executescript("pragma journal_mode=wal; create table if not exists orders (id); insert into orders values (1)")
print(*db.execute("select count(*) from orders").fetchone(), flush=True)
os._exit(0)
"""


def test_the_commits_in_a_databases_log_outlive_its_task_and_move_with_it(
    cluster: Cluster, tmp_path: Path
) -> None:
    def compose(*argv: str) -> str:
        return pyswarm(cluster, "compose", "-p", "log", "-f", str(tmp_path / "compose.yaml"), *argv)

    def add_row() -> int:
        return int(compose("exec", "-T", "app", "python3", "-c", ADD_ROW))

    def volumes() -> list[str]:
        names = (volume["Name"] for volume in cluster.get("/pyswarm/volumes")["Volumes"])
        return [name for name in names if name.startswith("log_")]

    postgres.import_image(cluster, ("h1", "h2"))
    files(tmp_path, {"compose.yaml": DATABASE_COMPOSE, "app.db": ""})
    try:
        first_host = "h1" if " on h1 from ./app.db" in compose("up") else "h2"
        assert add_row() == 1
        compose("up", "--force-recreate")
        assert add_row() == 2
        pyswarm(cluster, "volume", "move", *volumes(), "h2" if first_host == "h1" else "h1")
        cluster.wait_running("log_app", 1)
        assert add_row() == 3
        compose("backup")
        assert add_row() == 4
        compose("restore", "--force")
        assert add_row() == 4
    finally:
        compose("down", "-v")
        pyswarm(cluster, "volume", "rm", "--all-nodes", *volumes()[:1])
