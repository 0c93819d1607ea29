"""A project with absolute paths outlives the loss of its host, and waits for a disk that is not mounted."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.path_project import DIRECTORY, PATHS, PathProject
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    """Only the two workers take tasks, so the data has to return to a host with an outdated copy."""
    require_binary("restic", "rsync")
    with Cluster.on_a_new_lab("path", hosts=3, managers=1, default_backups=False) as made:
        pyswarm(made, "node", "update", "--availability", "pause", "h1")
        yield made


def test_three_failovers_in_a_row(swarm: Cluster, tmp_path: Path) -> None:
    project = PathProject(swarm, tmp_path, "h2")
    project.compose("up", "--wait")
    for number, (lost, other) in enumerate([("h2", "h3"), ("h3", "h2"), ("h2", "h3")]):
        project.write(f"saved-{number}")
        saved = project.contents()
        for path in PATHS:
            pyswarm(swarm, "volume", "backup", path)
        project.write(f"unsent-{number}")
        swarm.lab.off(lost)
        pyswarm(swarm, "node", "failover", "--force", lost)
        assert (project.hosts(), project.contents()) == ({other}, saved)
        swarm.lab.up(3)
        swarm.wait_ready()
    project.compose("down")
    project.compose("up", "--wait")
    assert (project.hosts(), project.contents()) == ({"h3"}, saved)
    copies = [path for host in ("h2", "h3") for path in swarm.lab.srv(host).glob("notes/data*/rows")]
    assert sorted(path.read_text().split()[-1] for path in copies) == [
        "saved-2",
        *(f"unsent-{n}" for n in range(3)),
    ]


def test_a_task_waits_until_its_disk_is_mounted_again(swarm: Cluster, tmp_path: Path) -> None:
    mount = ("sh", "-ec", f"mkdir -p /srv/disk {DIRECTORY}; mount --bind /srv/disk {DIRECTORY}")
    swarm.lab.sh("h2", *mount)
    project = PathProject(swarm, tmp_path, "h2")
    project.compose("up", "--wait")
    first = project.contents()

    swarm.lab.sh("h2", "umount", DIRECTORY)
    swarm.lab.off("h2")
    swarm.lab.up(3)
    status = ("h1", "pyswarm", "status")
    wait_until(lambda: "mounted" in swarm.lab.sh(*status, check=False).stdout, 90, "status says why", 1.0)
    wait_until(lambda: not swarm.running("notes_logs"), 60, "the task is known to have ended")
    assert swarm.lab.sh("h1", "pyswarm", "volume", "backup", DIRECTORY, check=False).returncode == 1
    assert list((swarm.lab.srv("h2") / "notes/data").iterdir()) == []

    swarm.lab.sh("h2", *mount)
    assert (project.hosts(), project.contents()) == ({"h2"}, first)
