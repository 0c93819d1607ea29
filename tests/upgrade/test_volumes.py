"""Hosts of an earlier release, with a copy of data in each state, are upgraded one after the other, through each
later release. No container restarts, each copy keeps its state, and neither a prune nor ``down -v`` loses data.

The tests of one release share its hosts. Those that change the hosts come last.
"""

import json
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from dataclasses import dataclass

import msgspec
import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.lab import Lab
from upgrade.old_volumes import (
    LIMIT_S,
    READER,
    RETURNED,
    SERVER,
    STORE_ROWS,
    UNSENT,
    Hosts,
    OldVolumes,
    make_old_volumes,
)
from upgrade.releases import RELEASES, Release

from pyswarm.common.docker.ownership import KEEPER_PREFIX
from pyswarm.common.types.copies import CopyState, Provenance, SetAside, SetAsideReason

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

#: In the order of their upgrade: one worker meets the earlier leader, and the other stays behind the new leader.
HOSTS = (SERVER, "h1", RETURNED)
#: How long the leader and the nodes may take to migrate, and to notice a prune.
SETTLE_S = 30.0
EXTERNAL = (f"{SERVER}/shared", f"{SERVER}/press_archive")
MOVED_OUT = f"{SERVER}/forum_data"
REMOVED = f"{SERVER}/trial_data"


@dataclass(frozen=True)
class Upgraded:
    """Hosts after their upgrade, and what they had before."""

    lab: Lab
    hosts: Hosts
    old: OldVolumes
    containers: set[str]
    mounted_files: tuple[str, str]

    @property
    def in_use(self) -> set[str]:
        """The current copies of the projects' own volumes."""
        return {f"{SERVER}/{name}" for name in ("store_rows", "store_wal", *self.old.replaced)}

    @property
    def set_aside(self) -> dict[str, tuple[SetAsideReason, str]]:
        """The reason of each copy that is set aside, and the volume that had its data. Its row is its reason."""
        return {ref: (SetAsideReason.REPLACED, name) for name, ref in self.old.replaced.items()} | {
            UNSENT[0]: (SetAsideReason.UNSENT, "store_rows"),
            UNSENT[1]: (SetAsideReason.UNSENT, "store_wal"),
        }


@pytest.fixture(scope="module", params=RELEASES)
def swarm(request: pytest.FixtureRequest) -> Iterator[Upgraded]:
    first, *later = list(RELEASES.values())[list(RELEASES).index(request.param) :]
    for release in (first, *later):
        release.install()
    with Lab("upvo") as lab:
        with first.daemons():
            lab.up(len(HOSTS))
        form(lab, first.program("pyswarm"))
        old = make_old_volumes(lab, first)
        swarm = Upgraded(lab, Hosts(lab), old, containers(lab), mounted_files(lab, old))
        for before, release in zip((first, *later), (*later, None), strict=True):
            upgrade(lab, before, release)
        yield swarm


def form(lab: Lab, client: str) -> None:
    """Forms the swarm with an earlier release's client, because this release's client refuses older daemons."""
    lab.sh("h1", client, "swarm", "init", "--advertise-addr", lab.ip("h1"))
    token = lab.sh("h1", client, "swarm", "join-token", "-q", "worker").stdout.strip()
    for host in (SERVER, RETURNED):
        lab.sh(host, client, "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
    Cluster(lab, hosts=len(HOSTS), managers=1).wait_ready()
    # A prune removes the images that no container uses.
    keeper = ("--name", "keeper", "--mode", "global", "busybox", "sleep", "99999")
    lab.sh("h1", client, "service", "create", "-q", "--no-resolve-image", *keeper)


def upgrade(lab: Lab, before: Release, release: Release | None) -> None:
    """Restarts the daemons of the release ``before`` with the next release. None stands for this release."""
    hosts, cluster = Hosts(lab, before.program("pyswarm")), Cluster(lab, hosts=len(HOSTS), managers=1)
    for host in HOSTS:
        lab.kill(host, "daemon", "TERM")
        with release.daemons() if release else nullcontext():
            lab.start(host, "daemon")
        for node in HOSTS:
            hosts.wait_for_node(node, "ready")
        wait_until(lambda: all(map(cluster.has_session, HOSTS)), LIMIT_S, "every agent has a session")


def containers(lab: Lab) -> set[str]:
    """Returns a line for each running container on any host but the keepers, with the time of its start."""
    found: set[str] = set()
    for host in HOSTS:
        ids = lab.docker(host, "ps", "-q").stdout.split()
        shown = "{{.Name}} {{.Id}} {{.State.StartedAt}}"
        found.update(lab.docker(host, "inspect", "-f", shown, *ids).stdout.splitlines())
    return {line for line in found if KEEPER_PREFIX not in line}


def mounted_files(lab: Lab, old: OldVolumes) -> tuple[str, str]:
    """Returns the engine's description of the mounted copy, and the inodes of its directory and its file."""
    inspect = ("volume", "inspect", old.replaced["press_notes"].partition("/")[2])
    path = lab.docker(SERVER, *inspect, "-f", "{{.Mountpoint}}").stdout.strip()
    inodes = lab.sh(SERVER, "stat", "-c", "%d %i", path, f"{path}/row").stdout
    return lab.docker(SERVER, *inspect).stdout, inodes


def check_details(hosts: Hosts, key: str, kind: type, wanted: dict[str, object]) -> None:
    """Waits until ``volume inspect`` shows the wanted values, by volume, under a key of ``Pyswarm``."""

    def shown() -> dict[str, object]:
        volumes = json.loads(hosts.pyswarm("volume", "inspect", *wanted))
        values = [msgspec.convert(volume["Pyswarm"].get(key), kind | None) for volume in volumes]
        return dict(zip(wanted, values, strict=True))

    with suppress(pytest.fail.Exception):  # The assertion shows the differences.
        wait_until(lambda: shown() == wanted, SETTLE_S, key, 1.0)
    assert shown() == wanted


def row_of(lab: Lab, ref: str) -> str:
    """Returns the row of a volume, or nothing if the volume is gone."""
    shown = lab.sh("h1", "pyswarm", "volume", "inspect", "-f", "{{.Mountpoint}}", ref, check=False)
    if shown.returncode != 0:
        return ""
    return lab.sh(ref.partition("/")[0], "cat", f"{shown.stdout.strip()}/row", check=False).stdout.strip()


def check_set_aside_rows(swarm: Upgraded) -> None:
    for ref, (reason, _name) in swarm.set_aside.items():
        wait_until(
            lambda ref=ref, row=reason.value: row_of(swarm.lab, ref) == row, SETTLE_S, f"{ref} has its row", 1.0
        )


def test_the_standby_stays_on_its_host_and_gets_new_copies(swarm: Upgraded) -> None:
    assert swarm.hosts.wait_for_standby(f"{SERVER}/store_wal") == swarm.old.standby_host


def test_each_copy_has_its_state(swarm: Upgraded) -> None:
    wanted: dict[str, object] = dict.fromkeys((*swarm.in_use, *EXTERNAL), CopyState.CURRENT)
    wanted |= dict.fromkeys(swarm.set_aside, CopyState.SET_ASIDE)
    check_details(swarm.hosts, "State", CopyState, wanted | {MOVED_OUT: CopyState.MOVED_OUT})


def test_each_copy_that_is_set_aside_says_why_and_whose_data_it_has(swarm: Upgraded) -> None:
    for ref, wanted in swarm.set_aside.items():
        mark = msgspec.convert(swarm.hosts.inspect(ref)["Pyswarm"]["SetAside"], SetAside)
        assert (mark.reason, mark.name) == wanted, ref


def test_each_volume_says_for_whom_it_was_made_and_whether_it_is_external(swarm: Upgraded) -> None:
    wanted: dict[str, object] = {
        f"{SERVER}/store_rows": Provenance(made_for="store"),
        f"{SERVER}/press_files": Provenance(made_for="press"),
        f"{SERVER}/press_archive": Provenance(made_for="press", is_external=True),
        f"{SERVER}/shared": Provenance(is_external=True),
    }
    check_details(swarm.hosts, "Provenance", Provenance, wanted)


def test_the_mounted_copy_was_left_alone(swarm: Upgraded) -> None:
    assert mounted_files(swarm.lab, swarm.old) == swarm.mounted_files
    assert swarm.lab.docker(SERVER, "exec", READER, "cat", "/data/row").stdout == "replaced\n"


def test_no_container_has_restarted(swarm: Upgraded) -> None:
    assert containers(swarm.lab) == swarm.containers


def test_a_prune_on_each_engines_own_socket_loses_no_data_that_is_set_aside(swarm: Upgraded) -> None:
    lab = swarm.lab
    for host in HOSTS:
        lab.docker(host, "volume", "create", "unused")
        lab.docker(host, "system", "prune", "-af", "--volumes")
        # Since Docker Engine 23, that command leaves named volumes. Earlier engines refuse the next command.
        lab.docker(host, "volume", "prune", "-af", check=False)
        assert "unused" not in lab.docker(host, "volume", "ls", "-q").stdout.split()
    check_set_aside_rows(swarm)


def test_a_volume_comes_back_from_the_trash_of_the_earlier_release(swarm: Upgraded) -> None:
    swarm.hosts.pyswarm("volume", "undelete", REMOVED)
    assert row_of(swarm.lab, REMOVED) == "removed"


@pytest.mark.parametrize("volume", ["press_pages", "press_files"])
def test_a_service_without_a_constraint_finds_a_replaced_copy_by_its_name(swarm: Upgraded, volume: str) -> None:
    hosts = swarm.hosts
    mount = f"source={swarm.old.replaced[volume].partition('/')[2]},target=/data,readonly"
    create = ("service", "create", "-d", "--no-resolve-image", "--stop-grace-period", "1s", "--name", "look")
    hosts.pyswarm(*create, "--mount", mount, "busybox", "sleep", "99999")
    try:
        running = ("service", "ps", "--filter", "desired-state=running", "--format", "{{.Node}}", "look")
        host = wait_until(lambda: hosts.pyswarm(*running), SETTLE_S, "the task gets a host")
        assert hosts.inside(host, "look", "cat /data/row") == "replaced"
    finally:
        hosts.pyswarm("service", "rm", "look")
    listed = ("ps", "-aq", "--filter", "label=com.docker.swarm.service.name=look")
    wait_until(lambda: not swarm.lab.docker(host, *listed).stdout, LIMIT_S, "the container is removed")


def test_unsent_data_is_restored_by_its_old_names(swarm: Upgraded) -> None:
    assert swarm.hosts.inside(SERVER, "store_db", f"cat {STORE_ROWS}").split() == ["sent"] * 3
    swarm.hosts.pyswarm("volume", "restore-unsent", "--force", *UNSENT)
    assert swarm.hosts.inside(SERVER, "store_db", f"cat {STORE_ROWS}").split() == ["unsent"] * 3


def test_down_with_volumes_spares_the_external_the_moved_out_and_the_set_aside_volumes(swarm: Upgraded) -> None:
    # Without containers, only the swarm's rules keep the volumes.
    swarm.hosts.docker_compose("forum", "down")
    swarm.lab.docker(SERVER, "rm", "-f", READER)
    for project in ("press", "forum", "store"):
        swarm.hosts.compose(project, "down", "-v")
    assert swarm.in_use.isdisjoint(swarm.hosts.volumes())
    assert [row_of(swarm.lab, ref) for ref in (*EXTERNAL, MOVED_OUT)] == ["external", "external", "moved-out"]
    check_set_aside_rows(swarm)
