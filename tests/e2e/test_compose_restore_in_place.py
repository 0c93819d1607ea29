"""PostgreSQL under writes is restored in place and fails over, behind a symbolic link and on a disk of its own."""

import json
import shlex
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import postgres
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.postgres_project import PostgresProject
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

WORKERS = HOME, OTHER = "h2", "h3"
#: How the host is set up, and the path that the project mounts.
LAYOUTS = {
    "linked": ("mkdir -p /srv/large/db; ln -s large /srv/linked", "/srv/linked/db"),
    "mounted": (
        "mkdir /srv/mounted; truncate -s 2G /srv/disk.img; mkfs.ext4 -q /srv/disk.img; "
        "mount -o loop /srv/disk.img /srv/mounted; rmdir /srv/mounted/lost+found",
        "/srv/mounted",
    ),
}
MOUNT_AGAIN = "[ ! -e /srv/disk.img ] || mountpoint -q /srv/mounted || mount -o loop /srv/disk.img /srv/mounted"


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    require_binary("restic", "rsync", "mkfs.ext4")
    with Cluster.on_a_new_lab("place", hosts=3, managers=1, default_backups=False) as made:
        pyswarm(made, "node", "update", "--availability", "pause", "h1")
        postgres.import_image(made, WORKERS)
        yield made


@pytest.fixture(params=LAYOUTS)
def project(request: pytest.FixtureRequest, swarm: Cluster, tmp_path: Path) -> Iterator[PostgresProject]:
    """A project on ``HOME`` whose database is under load."""
    setup, path = LAYOUTS[request.param]
    swarm.lab.sh(HOME, "sh", "-ec", setup)
    made = PostgresProject(swarm, tmp_path, request.param, path, WORKERS)
    # A constraint would keep the project from failing over.
    pyswarm(swarm, "node", "update", "--availability", "pause", OTHER)
    assert "cannot be restored" not in made.up(release=1)
    pyswarm(swarm, "node", "update", "--availability", "active", OTHER)
    assert made.task().node == HOME
    yield made
    made.compose("down")
    swarm.lab.sh(HOME, "sh", "-c", 'umount "$0"; rm -rf "$0"', path, check=False)


def restore_and_bring_back(project: PostgresProject) -> None:
    # The first scheduled backup must not follow the manual backup, because the restore takes the newest.
    listing = ("backup", "ls", "-q", f"{HOME}:{project.path}")
    wait_until(lambda: pyswarm(project.cluster, *listing), 240, "the first backup is made", interval_s=2.0)
    project.mark("saved")
    project.compose("backup")
    project.mark("later")
    said = project.compose("restore", "--force")
    assert project.check_and_load() == ["saved"]
    time = said.rpartition("--replaced ")[2].split()[0]
    project.compose("restore", "--force", "--replaced", time)
    assert project.check_and_load() == ["saved", "later"]


def roll_back_with_data(project: PostgresProject) -> None:
    project.up(release=2)
    project.mark("migrated")
    project.compose("rollback", "--data", "--dry-run")
    project.compose("rollback", "--data", "--force")
    assert project.check_and_load() == ["saved", "later"]


def check_that_backups_lack_replaced_data(project: PostgresProject, archive: Path) -> None:
    project.compose("backup")
    newest = pyswarm(project.cluster, "backup", "ls", "-q", f"{HOME}:{project.path}").split()[0]
    pyswarm(project.cluster, "backup", "download", newest, "-o", str(archive))
    with tarfile.open(archive) as opened:
        names = opened.getnames()
    assert [name for name in names if name.endswith("pg_control")] == ["./global/pg_control"]


def fail_over_and_return_unsent_writes(project: PostgresProject) -> None:
    swarm = project.cluster
    project.compose("backup")
    project.mark("unsent")
    swarm.lab.off(HOME)
    pyswarm(swarm, "node", "failover", "--force", HOME)
    assert project.task().node == OTHER
    assert project.check_and_load() == ["saved", "later"]
    project.mark("failed-over")

    swarm.lab.up(3)
    swarm.wait_ready()
    # As /etc/fstab would have the host do.
    swarm.lab.sh(HOME, "sh", "-ec", MOUNT_AGAIN)
    (command,) = wait_until(lambda: commands_for_unsent_data(swarm), 120, "status names the path", interval_s=2.0)
    assert command.startswith(f"pyswarm volume restore-unsent {HOME}/")
    said = swarm.lab.sh(swarm.ask, *shlex.split(command), "--force", timeout_s=600).stderr
    assert project.check_and_load() == ["saved", "later", "unsent"]
    assert commands_for_unsent_data(swarm) == []

    project.compose("restore", "--force", "--replaced", said.rpartition("--replaced ")[2].split()[0])
    assert project.check_and_load() == ["saved", "later", "failed-over"]


def commands_for_unsent_data(swarm: Cluster) -> list[str]:
    status = swarm.lab.sh(swarm.ask, "pyswarm", "status", "--format", "json", check=False).stdout
    problems = [problem for problem in json.loads(status)["Problems"] if problem["ID"].endswith("/unsent")]
    return [command for problem in problems for command in problem["Commands"]]


def test_postgres_is_restored_in_place(project: PostgresProject, tmp_path: Path) -> None:
    """Each step begins and ends with an intact database under load."""
    restore_and_bring_back(project)
    roll_back_with_data(project)
    check_that_backups_lack_replaced_data(project, tmp_path / "newest.tar")
    assert "cannot be restored" not in pyswarm(project.cluster, "status")
    fail_over_and_return_unsent_writes(project)
