"""Hosts of an earlier release, with a copy of data in each state, are upgraded one after the other. Those of an
older release go through the previous release. No container restarts, each copy gets its state, and neither a prune
nor ``down -v`` loses data.

A check that fails does not keep the later checks from running.
"""

import json
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec
import pytest
from old_volumes import (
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
from releases import PREVIOUS, Release
from support.cluster import Cluster
from support.env import wait_until
from support.lab import Lab
from support.steps import step

from pyswarm.common.docker.ownership import KEEPER_PREFIX
from pyswarm.common.types.copies import CopyState, Provenance, SetAside, SetAsideReason

#: In the order of their upgrade: one worker meets the earlier leader, and the other stays behind the new leader.
HOSTS = (SERVER, "h1", RETURNED)
#: How long the leader and the nodes may take to migrate, and to notice a prune.
SETTLE_S = 30.0
EXTERNAL = (f"{SERVER}/shared", f"{SERVER}/press_archive")
MOVED_OUT = f"{SERVER}/forum_data"
REMOVED = f"{SERVER}/trial_data"
#: The first format with a trash, and with records of the volumes that have moved out.
_FIRST_WITH_TRASH = 7


def upgrade_volumes(release: Release) -> int:
    """Runs the scenario on a lab of its own. Returns how many checks failed."""
    release.install()
    with Lab(f"upv{release.format}") as lab:
        with step(f"a manager and two workers of release {release.version}"), release.daemons():
            lab.up(len(HOSTS))
            _form(lab, release.program("pyswarm"))
            # A prune removes the images that no container uses.
            keeper = ("--name", "keeper", "--mode", "global", "busybox", "sleep", "99999")
            lab.sh("h1", release.program("pyswarm"), "service", "create", "-q", "--no-resolve-image", *keeper)
        with step("they get a standby, and unsent, replaced, external and moved-out volumes"):
            old = make_old_volumes(lab, release)
        return Scenario(lab, release, old).run()


def _form(lab: Lab, client: str) -> None:
    """Forms the swarm with an earlier release's client, because this release's client refuses older daemons."""
    lab.sh("h1", client, "swarm", "init", "--advertise-addr", lab.ip("h1"))
    token = lab.sh("h1", client, "swarm", "join-token", "-q", "worker").stdout.strip()
    for host in (SERVER, RETURNED):
        lab.sh(host, client, "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
    Cluster(lab, hosts=len(HOSTS), managers=1).wait_ready()


class Scenario:
    """Upgrades the hosts and checks their data, with this release's client."""

    def __init__(self, lab: Lab, release: Release, old: OldVolumes) -> None:
        self._release = release
        self._lab, self._hosts, self._old = lab, Hosts(lab), old
        self._failed: list[str] = []
        self._mounted = old.replaced["press_notes"]
        #: The reason of each copy that is set aside, and the volume that had its data. A copy's row is its reason.
        self._set_aside = {ref: (SetAsideReason.REPLACED, name) for name, ref in old.replaced.items()}
        self._set_aside[UNSENT[0]] = (SetAsideReason.UNSENT, "store_rows")
        self._set_aside[UNSENT[1]] = (SetAsideReason.UNSENT, "store_wal")

    def run(self) -> int:
        """Prints each check and what came of it. Returns how many checks failed."""
        containers, mounted_files = self._containers(), self._mounted_files()
        if self._release != PREVIOUS:
            with PREVIOUS.daemons():
                self._restart_daemons(PREVIOUS.version)
        self._restart_daemons("this release")
        with self._check("the standby stays on its host, and gets new copies"):
            assert self._hosts.wait_for_standby(f"{SERVER}/store_wal") == self._old.standby_host
        with self._check("each copy has its state"):
            self._check_states()
        with self._check("each copy that is set aside says why, and whose data it has"):
            self._check_reasons()
        with self._check("each volume says for whom it was made, and whether it is external"):
            self._check_provenance()
        with self._check("the mounted copy was left alone"):
            assert self._mounted_files() == mounted_files
            assert self._lab.docker(SERVER, "exec", READER, "cat", "/data/row").stdout == "replaced\n"
        with self._check("no container has restarted"):
            assert self._containers() == containers
        with self._check("a prune on each engine's own socket loses no data that is set aside"):
            self._prune()
            self._check_set_aside_rows()
        if self._release.format >= _FIRST_WITH_TRASH:
            with self._check("a volume comes back from the trash of the earlier release"):
                self._hosts.pyswarm("volume", "undelete", REMOVED)
                assert self._row(REMOVED) == "removed"
        with self._check("services mount the copies by their old names"):
            self._mount(self._old.replaced["press_pages"])
            self._mount(self._old.replaced["press_files"])
        with self._check("volume restore-unsent takes the old names"):
            assert self._hosts.inside(SERVER, "store_db", f"cat {STORE_ROWS}").split() == ["sent"] * 3
            self._hosts.pyswarm("volume", "restore-unsent", "--force", *UNSENT)
            assert self._hosts.inside(SERVER, "store_db", f"cat {STORE_ROWS}").split() == ["unsent"] * 3
        with self._check("compose down -v spares the external, the moved-out and the set-aside volumes"):
            self._take_projects_down()
        for what in self._failed:
            print(f"FAILED: {what}")
        return len(self._failed)

    @contextmanager
    def _check(self, what: str) -> Iterator[None]:
        with step(what):
            try:
                yield
            except (AssertionError, pytest.fail.Exception):
                traceback.print_exc(file=sys.stdout)
                self._failed.append(what)

    def _restart_daemons(self, release_name: str) -> None:
        for host in HOSTS:
            with step(f"{host} is upgraded to {release_name}"):
                self._lab.kill(host, "daemon", "TERM")
                self._lab.start(host, "daemon")
                self._wait_for_sessions()

    def _wait_for_sessions(self) -> None:
        """Waits until every host answers the leader's requests."""
        # This release's client refuses a manager that is older than the previous release.
        hosts = Hosts(self._lab, PREVIOUS.program("pyswarm"))
        for host in HOSTS:
            hosts.wait_for_node(host, "ready")
        cluster = Cluster(self._lab, hosts=len(HOSTS), managers=1)
        wait_until(lambda: all(map(cluster.has_session, HOSTS)), LIMIT_S, "every agent has a session")

    def _containers(self) -> set[str]:
        """Returns a line for each running container on any host but the keepers, with the time of its start."""
        found: set[str] = set()
        for host in HOSTS:
            ids = self._lab.docker(host, "ps", "-q").stdout.split()
            shown = "{{.Name}} {{.Id}} {{.State.StartedAt}}"
            found.update(self._lab.docker(host, "inspect", "-f", shown, *ids).stdout.splitlines())
        return {line for line in found if KEEPER_PREFIX not in line}

    def _mounted_files(self) -> tuple[str, str]:
        """Returns the engine's description of the mounted copy, and the inodes of its directory and its file."""
        inspect = ("volume", "inspect", self._mounted.partition("/")[2])
        path = self._lab.docker(SERVER, *inspect, "-f", "{{.Mountpoint}}").stdout.strip()
        inodes = self._lab.sh(SERVER, "stat", "-c", "%d %i", path, f"{path}/row").stdout
        return self._lab.docker(SERVER, *inspect).stdout, inodes

    def _wait_for_details(self, key: str, kind: type, wanted: dict[str, object]) -> None:
        """Waits until ``volume inspect`` shows the wanted values, by volume, under a key of ``Pyswarm``."""
        shown: dict[str, object] = {}

        def is_shown() -> bool:
            volumes = json.loads(self._hosts.pyswarm("volume", "inspect", *wanted))
            for ref, volume in zip(wanted, volumes, strict=True):
                shown[ref] = msgspec.convert(volume["Pyswarm"].get(key), kind | None)
            return shown == wanted

        try:
            wait_until(is_shown, SETTLE_S, f"{key} is as expected", 1.0)
        finally:
            for ref in shown:
                if shown[ref] != wanted[ref]:
                    print(f"    {ref} has {shown[ref]}, and not {wanted[ref]}")

    def _check_states(self) -> None:
        in_use = [f"{SERVER}/{name}" for name in ("store_rows", "store_wal", *self._old.replaced)]
        wanted: dict[str, object] = dict.fromkeys((*in_use, *EXTERNAL), CopyState.CURRENT)
        wanted |= dict.fromkeys(self._set_aside, CopyState.SET_ASIDE)
        # Release 0.6 stores the same for a volume that has moved out as for a volume that was deleted.
        is_recorded = self._release.format >= _FIRST_WITH_TRASH
        wanted[MOVED_OUT] = CopyState.MOVED_OUT if is_recorded else CopyState.UNMANAGED
        self._wait_for_details("State", CopyState, wanted)

    def _check_reasons(self) -> None:
        for ref, wanted in self._set_aside.items():
            mark = msgspec.convert(self._hosts.inspect(ref)["Pyswarm"].get("SetAside"), SetAside | None)
            assert mark is not None, f"{ref} has no mark"
            assert (mark.reason, mark.name) == wanted, f"{ref} has {mark}"

    def _check_provenance(self) -> None:
        wanted: dict[str, object] = {
            f"{SERVER}/store_rows": Provenance(made_for="store"),
            f"{SERVER}/press_files": Provenance(made_for="press"),
            f"{SERVER}/press_archive": Provenance(made_for="press", is_external=True),
            f"{SERVER}/shared": Provenance(is_external=True),
        }
        self._wait_for_details("Provenance", Provenance, wanted)

    def _prune(self) -> None:
        for host in HOSTS:
            self._lab.docker(host, "volume", "create", "unused")
            self._lab.docker(host, "system", "prune", "-af", "--volumes")
            # Since Docker Engine 23, that command leaves named volumes. Earlier engines refuse the next command.
            self._lab.docker(host, "volume", "prune", "-af", check=False)
            assert "unused" not in self._lab.docker(host, "volume", "ls", "-q").stdout.split()

    def _row(self, ref: str) -> str:
        """Returns the row of a volume, or nothing if the volume is gone."""
        shown = self._lab.sh("h1", "pyswarm", "volume", "inspect", "-f", "{{.Mountpoint}}", ref, check=False)
        if shown.returncode != 0:
            return ""
        return self._lab.sh(
            ref.partition("/")[0], "cat", f"{shown.stdout.strip()}/row", check=False
        ).stdout.strip()

    def _check_set_aside_rows(self) -> None:
        for ref, (reason, _name) in self._set_aside.items():
            wait_until(
                lambda ref=ref, row=reason.value: self._row(ref) == row, SETTLE_S, f"{ref} has its row", 1.0
            )

    def _mount(self, ref: str) -> None:
        """Reads a replaced copy in a service that has no constraint, and so has to find the copy's host."""
        mount = f"source={ref.partition('/')[2]},target=/data,readonly"
        create = ("service", "create", "-d", "--no-resolve-image", "--stop-grace-period", "1s", "--name", "look")
        self._hosts.pyswarm(*create, "--mount", mount, "busybox", "sleep", "99999")
        try:
            running = ("service", "ps", "--filter", "desired-state=running", "--format", "{{.Node}}", "look")
            host = wait_until(lambda: self._hosts.pyswarm(*running), SETTLE_S, "the task gets a host")
            assert self._hosts.inside(host, "look", "cat /data/row") == "replaced"
        finally:
            self._hosts.pyswarm("service", "rm", "look")
        containers = ("ps", "-aq", "--filter", "label=com.docker.swarm.service.name=look")
        wait_until(lambda: not self._lab.docker(host, *containers).stdout, LIMIT_S, "the container is removed")

    def _take_projects_down(self) -> None:
        # Without containers, only the swarm's rules keep the volumes.
        self._hosts.docker_compose("forum", "down")
        self._lab.docker(SERVER, "rm", "-f", READER)
        for project in ("press", "forum", "store"):
            self._hosts.compose(project, "down", "-v")
        deleted = {f"{SERVER}/{name}" for name in ("store_rows", "store_wal", *self._old.replaced)}
        assert deleted.isdisjoint(self._hosts.volumes())
        rows = [self._row(ref) for ref in (*EXTERNAL, MOVED_OUT)]
        assert rows == ["external", "external", "moved-out"], rows
        self._check_set_aside_rows()
