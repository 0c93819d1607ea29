"""Every kind of data gets the same care: after each step, the data is there, or a command has said where it is and
its advice works. ``support/data_kinds.py`` has the table of the kinds, and ``ROUTES`` has the orders of the steps.
"""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.data_kinds import (
    ALL_KINDS,
    HOST_KINDS,
    LINKED_VOLUME,
    PATH_KINDS,
    VOLUME_KINDS,
    DataKind,
    KindsProject,
    advised,
    load_image,
)
from support.env import require_binary, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

HOME, OTHER = "h2", "h3"


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[Cluster]:
    require_binary("restic", "rsync", "mkfs.ext4", "mkfs.btrfs")
    with Cluster.on_a_new_lab("kind", hosts=3, managers=1, default_backups=False) as made:
        load_image(made, tmp_path / "image.tar")
        yield made


def set_availability(project: KindsProject, availability: str, *hosts: str) -> None:
    for host in hosts:
        project.run(f"pyswarm node update --availability {availability} {host}")


def advice_of_status(project: KindsProject, verb: str) -> list[str]:
    return advised(project.run("pyswarm status --format json", check=False), verb)


def link(project: KindsProject) -> None:
    project.link_volume()


def backup(project: KindsProject) -> None:
    project.compose("backup")


def down(project: KindsProject) -> None:
    project.advice = advised(project.compose("down -v"), "undelete")
    assert project.advice


def prune(project: KindsProject) -> None:
    project.advice += advised(project.run("pyswarm volume prune --all --force"), "undelete")
    project.cluster.lab.docker(HOME, "system", "prune", "--force", "--volumes")


def up(project: KindsProject) -> None:
    project.advice = advised(project.compose("up --wait --pull never"), "undelete")


def up_elsewhere(project: KindsProject) -> None:
    set_availability(project, "pause", HOME)
    up(project)
    set_availability(project, "active", HOME)
    assert project.host() == OTHER


def undelete(project: KindsProject) -> None:
    while project.advice:
        project.run(project.advice.pop())


def undelete_and_up(project: KindsProject) -> None:
    undelete(project)
    up(project)
    assert not project.advice


def drain(project: KindsProject) -> None:
    former = project.host()
    assert not advised(project.run(f"pyswarm node update --availability drain --move-data {former}"), "rm")
    assert project.host() != former
    set_availability(project, "active", former, "h1")


def failover(project: KindsProject) -> None:
    swarm, lost, saved_rows = project.cluster, project.host(), project.rows
    project.compose("backup")
    project.write("unsent")
    project.rows, project.unsent_rows = saved_rows, project.rows
    swarm.lab.cut(lost)
    project.run(f"pyswarm node failover --force {lost}")
    swarm.lab.heal(lost)
    swarm.wait_ready()
    wait_until(lambda: advice_of_status(project, "restore-unsent"), 60, "status offers the unsent data", 3.0)


def restore_unsent(project: KindsProject) -> None:
    (command,) = advice_of_status(project, "restore-unsent")
    project.run(f"{command} --force")
    project.rows = project.unsent_rows
    assert not advice_of_status(project, "restore-unsent")


def start_without_inner_disk(project: KindsProject) -> None:
    lab, disk = project.cluster.lab, f"{project.root}/outer/inner"
    project.compose("stop")
    lab.sh(HOME, "umount", disk)
    assert disk in project.run(f"pyswarm volume backup {HOME}:{project.root}/outer", check=False)
    project.run(f"pyswarm service scale --detach {project.name}_app=1")
    wait_until(lambda: f"Mount {disk}" in project.run("pyswarm status", check=False), 90, "status says why", 3.0)
    assert not project.cluster.running(f"{project.name}_app")
    lab.sh(HOME, "mount", "-o", "loop", f"{project.root}/inner.img", disk)


ROUTES: dict[str, tuple[Sequence[DataKind], Sequence[Callable[[KindsProject], None]]]] = {
    "whole": (ALL_KINDS, (link, backup, down, prune, up, undelete, drain, failover, restore_unsent)),
    # Only a project without paths can start on another host.
    "elsewhere": (VOLUME_KINDS, (link, down, prune, undelete_and_up, down, prune, up_elsewhere, undelete)),
    "unmoved": ((LINKED_VOLUME, *HOST_KINDS), (link, start_without_inner_disk, failover, restore_unsent)),
    # The drain takes the project back to its first host, which has to rename the unsent data.
    "returned": (PATH_KINDS, (failover, drain, restore_unsent)),
}


@pytest.mark.parametrize("route", ROUTES)
def test_data_of_every_kind_outlasts_each_step(swarm: Cluster, tmp_path: Path, route: str) -> None:
    kinds, steps = ROUTES[route]
    project = KindsProject(swarm, tmp_path, route, kinds, HOME)
    # A constraint would keep the project from moving.
    set_availability(project, "pause", "h1", OTHER)
    up(project)
    project.write("first")
    set_availability(project, "active", OTHER)
    for step in steps:
        step(project)
        if not project.advice:
            project.check()
            project.write(step.__name__)
    assert not project.advice
