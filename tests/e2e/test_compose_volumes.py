"""A project keeps what its tasks write to a ``VOLUME`` of their image, and labels change its volumes."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import IDLE, details, inside, pyswarm, size_mib

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("without_default_backups")]

DOCKERFILE = (
    "FROM busybox\nRUN mkdir /data /unused && echo image | tee /data/seed /unused/seed\nVOLUME /data /unused\n"
)
#: Like Redis, it writes only when it is stopped.
SAVES_AT_EXIT = 'trap "echo saved >> /data/row; exit 0" TERM; sleep 9999 & wait'


class Project:
    """The project ``kept``, whose services run the image above."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self._file = directory / "compose.yaml"
        (directory / "Dockerfile").write_text(DOCKERFILE)
        (directory / ".dockerignore").write_text("compose.yaml\n")

    def write(self, volumes: Any = None, **services: dict[str, Any]) -> None:
        same = {"build": ".", "image": "kept", "restart": "always", "command": ["sh", "-c", IDLE]}
        model = {name: {**same, **service} for name, service in services.items()}
        self._file.write_text(json.dumps({"services": model, "volumes": volumes or {}}))

    def run(self, *argv: str) -> str:
        command = ("env", "DOCKER_BUILDKIT=0", "pyswarm", "compose", "-p", "kept", "-f", str(self._file), *argv)
        done = self._cluster.lab.sh(self._cluster.ask, *command, timeout_s=600)
        return done.stdout + done.stderr

    def volumes(self) -> list[Any]:
        return [one for one in self._cluster.get("/pyswarm/volumes")["Volumes"] if one["Name"].startswith("kept_")]


@pytest.fixture
def project(cluster: Cluster, tmp_path: Path) -> Iterator[Project]:
    made = Project(cluster, tmp_path)
    yield made
    made.run("down", "-v")
    assert made.volumes() == []


def test_data_in_a_volume_of_the_image_outlives_updates_a_crash_a_move_and_down(
    cluster: Cluster, project: Project
) -> None:
    def up(level: int) -> str:
        changed = {"environment": [f"LEVEL={level}"]}
        cache = {**changed, "labels": {"pyswarm.image-volumes": "cache"}}
        idle = {**changed, "volumes": ["./Dockerfile:/data/conf/file:ro"]}
        project.write(db=changed, late={**changed, "command": ["sh", "-c", SAVES_AT_EXIT]}, cache=cache, idle=idle)
        return project.run("up")

    up(1)
    for name in ("kept_db", "kept_cache"):
        inside(cluster, name, "echo precious > /data/row")
    inside(cluster, "kept_db", "echo too > /unused/row")
    said = up(2)
    (notice,) = (line for line in said.splitlines() if "and so stays on" in line)
    assert re.findall(r"kept_\w+", notice) == ["kept_db", "kept_late"]
    assert not re.search("once kept_(db|late) writes to", said)
    assert inside(cluster, "kept_late", "cat /data/row") == "saved"
    assert inside(cluster, "kept_cache", "ls /data") == "seed"

    (task,) = cluster.running("kept_db")
    cluster.lab.docker(task.node, "kill", task.container)
    wait_until(lambda: [one for one in cluster.running("kept_db") if one != task], 60, "the task is replaced")
    (name,) = (one["Name"] for one in project.volumes() if one["Name"].startswith("kept_db-data.1."))
    target = next(host for host in cluster.hosts if host != task.node)
    pyswarm(cluster, "volume", "move", name, target)
    assert cluster.wait_running("kept_db", 1)[0].node == target

    project.run("down")
    with suppress(pytest.fail.Exception):  # The assertion names the volumes that differ.
        wait_until(lambda: len(project.volumes()) == 3, 30, "only the volumes with data are left")
    left = project.volumes()
    names = sorted(one["Name"].partition(".")[0] for one in left)
    assert names == ["kept_db-data", "kept_db-unused", "kept_late-data"], json.dumps(left)
    up(2)
    assert inside(cluster, "kept_db", "cat /data/seed /data/row /unused/row").split() == [
        "image",
        "precious",
        "too",
    ]


def test_labels_convert_grow_and_change_an_existing_volume(cluster: Cluster, project: Project) -> None:
    require_binary("mkfs.btrfs", "rsync")

    def write(**labels: str) -> None:
        named = {f"pyswarm.{name.replace('_', '-')}": text for name, text in labels.items()}
        project.write({"data": {"labels": named}}, db={"volumes": ["data:/data"]})

    write()
    project.run("up")
    inside(cluster, "kept_db", "echo precious | tee /data/row /unused/row")
    write(size="256M", backup_keep="3d")
    assert "/kept_data: size 256M, backup-keep 3d (its tasks stop while it is copied)" in project.run("diff")
    project.run("up")
    assert inside(cluster, "kept_db", "cat /data/row /unused/row").split() == ["precious"] * 2
    assert size_mib(cluster, "kept_db") == 256
    assert "is up to date" in project.run("up")

    pyswarm(cluster, "volume", "update", "kept_data", "--backup-keep", "9d", "--size", "300M")
    said = project.run("up")
    assert ("is up to date" in said, "cannot shrink to its label's 256M" in said) == (False, True)
    assert details(cluster, "kept_data")["Settings"]["BackupKeep"] == "3d"
    write(size="320M")
    project.run("up")
    assert size_mib(cluster, "kept_db") == 320
