"""Edits in a writable directory reach real containers, wherever its volume is, and never replace their data."""

import shutil
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.mounted_project import files

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("without_default_backups")]

COMPOSE = """
x-service: &service {image: "busybox:latest", restart: always, init: true}
services:
  app:
    <<: *service
    command: sh -c 'chown -R 33 /app; cp /app/code /tmp/loaded; exec sleep 9999'
    volumes: ["./app:/app"]
  db:
    <<: *service
    command: sh -c 'trap "echo saved > /data/rows; exit" TERM; touch /tmp/ready; sleep 9999 & wait'
    healthcheck: {test: "test -e /tmp/ready", interval: 1s}
    volumes: ["./data:/data"]
"""


def test_code_arrives_and_data_stays(cluster: Cluster, tmp_path: Path) -> None:
    project = tmp_path / "laptop"

    def pyswarm(*argv: str) -> str:
        done = cluster.lab.sh(cluster.ask, "pyswarm", *argv)
        return (done.stderr or "") + done.stdout

    def compose(*argv: str) -> str:
        return pyswarm("compose", "-p", "edits", "-f", str(project / "compose.yaml"), *argv)

    def read(service: str, path: str) -> str:
        return compose("exec", "-T", service, "cat", path).strip()

    files(project, {"compose.yaml": COMPOSE, "app/code": "one", "app/old": "", "data/rows": "seed"})
    try:
        compose("up")
        files(project, {"app/code": "two", "data/rows": "laptop"})
        (project / "app/old").unlink()
        assert "restart edits_app\n    ~ code\n" in compose("diff")
        said = compose("up")
        assert "with 'compose exec': old" in said
        # The database has written its file only when it was stopped.
        assert "is data, as a container has changed rows" in said
        assert (read("app", "/tmp/loaded"), read("db", "/data/rows")) == ("two", "saved")
        # The suggested command works although the working directory is not the project's.
        (project / "data/notes").write_text("copied")
        suggested = said.partition("copy a file into it with ")[2].splitlines()[0].strip("'")
        cluster.lab.sh(cluster.ask, "sh", "-c", suggested.replace("FILE", "notes"))
        assert read("db", "/data/notes") == "copied"

        project = shutil.copytree(project, tmp_path / "clone", copy_function=shutil.copy)
        assert "Updating" not in compose("up")
        volume = next(one for one in cluster.get("/pyswarm/volumes")["Volumes"] if "edits_app" in one["Name"])
        name, target = volume["Name"], "h3" if volume["Pyswarm"]["Hostname"] == "h2" else "h2"
        backup = pyswarm("volume", "backup", name).split()[-1]
        pyswarm("volume", "move", name, target)
        files(project, {"app/code": "three"})
        compose("up")
        assert read("app", "/tmp/loaded") == "three"

        pyswarm("volume", "restore", "--replace", backup, name)
        assert "the volume has earlier versions" in compose("up")
        assert read("app", "/tmp/loaded") == "two"
        files(project, {"app/code": "four"})
        compose("up")
        assert read("app", "/tmp/loaded") == "four"
    finally:
        compose("down", "-v")
        for volume in cluster.get("/pyswarm/volumes")["Volumes"]:
            if volume["Name"].startswith("edits_"):
                pyswarm("volume", "rm", f"{volume['Pyswarm']['Hostname']}/{volume['Name']}")
