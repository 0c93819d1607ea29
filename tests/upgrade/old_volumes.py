"""Makes a copy of data in each state, with an earlier release's own client.

The swarm needs the manager h1 and the workers h2 and h3. Each copy has one file, ``row``, that tells which it is.
"""

import json
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import conda_forge
from support.env import wait_until
from support.lab import Lab
from upgrade.releases import Release

LIMIT_S = 180.0
#: The host on which the data ends up, and the host that is lost and returns with unsent data.
SERVER, RETURNED = "h2", "h3"
#: The container that mounts a replaced copy at /data. The swarm does not manage the container.
READER = "reader"
#: What ``volume restore-unsent`` needs: all the data of the task of ``store_db``.
UNSENT = (f"{RETURNED}/store_rows-unsent", f"{RETURNED}/store_wal-unsent", f"{RETURNED}:/srv/store-log")
STORE_ROWS = "/rows/row /wal/row /log/row"

_SERVICE = "image: busybox, pull_policy: never, command: sleep 99999, stop_grace_period: 1s"
_ON_SERVER = f"deploy: {{placement: {{constraints: [node.hostname=={SERVER}]}}}}"
#: The project that fails over.
_STORE = f"""
services:
  db: {{{_SERVICE}, deploy: {{placement: {{constraints: [node.role==worker]}}}},
    volumes: ["rows:/rows", "wal:/wal", "/srv/store-log:/log"]}}
volumes:
  rows:
  wal: {{labels: {{pyswarm.size: 256M, pyswarm.standby: "1"}}}}
"""
#: The project whose data is replaced. A user has made ``shared``.
_PRESS = f"""
services:
  app: {{{_SERVICE}, {_ON_SERVER},
    volumes: ["pages:/pages", "files:/files", "notes:/notes", "archive:/archive", "shared:/shared"]}}
volumes:
  pages:
  files: {{labels: {{pyswarm.size: 256M}}}}
  notes:
  shared: {{external: true}}
  archive:
"""
#: Follows ``_PRESS`` in the second deployment, which declares a volume of the project external.
_ARCHIVE_IS_EXTERNAL = "    {external: true, name: press_archive}\n"
_ONE_VOLUME = f"""
services:
  app: {{{_SERVICE}, {_ON_SERVER}, volumes: ["data:/data"]}}
volumes:
  data:
"""


@dataclass(frozen=True)
class Hosts:
    """Runs commands on a lab's hosts with the client of one release."""

    lab: Lab
    client: str = "pyswarm"

    def pyswarm(self, *arguments: str) -> str:
        """Runs a command on the manager, and returns its output."""
        return self.lab.sh("h1", self.client, *arguments).stdout.strip()

    def file_of(self, project: str) -> Path:
        """Returns the path of a project's Compose file."""
        return self.lab.datadir / "projects" / project / "compose.yaml"

    def compose(self, project: str, *arguments: str) -> str:
        """Runs ``pyswarm compose`` for a project."""
        return self.pyswarm("compose", "-f", str(self.file_of(project)), *arguments)

    def up(self, project: str, text: str) -> None:
        """Writes a project's Compose file, and deploys it."""
        self.file_of(project).parent.mkdir(parents=True, exist_ok=True)
        self.file_of(project).write_text(text)
        self.compose(project, "up", "--wait")

    def docker_compose(self, project: str, *arguments: str) -> None:
        """Runs Docker Compose for a project, on the server's own engine."""
        program = (str(conda_forge.program("docker-compose")), "-f", str(self.file_of(project)))
        self.lab.sh(SERVER, "env", f"DOCKER_HOST=unix://{self.lab.engine(SERVER)}", *program, *arguments)

    def inside(self, host: str, service: str, script: str) -> str:
        """Waits until a service has a container on a host, and returns what a script prints in it."""
        listed = ("ps", "-q", "--filter", f"label=com.docker.swarm.service.name={service}")
        found = wait_until(lambda: self.lab.docker(host, *listed).stdout, LIMIT_S, f"{service} runs on {host}")
        return self.lab.docker(host, "exec", found.strip(), "sh", "-ec", script).stdout.strip()

    def write(self, host: str, service: str, text: str, files: str) -> None:
        """Writes a text into files of a service's container."""
        self.inside(host, service, f"echo {text} | tee {files}; sync {files}")

    def inspect(self, ref: str) -> Any:
        """Returns what ``volume inspect`` shows."""
        (volume,) = json.loads(self.pyswarm("volume", "inspect", ref))
        return volume

    def volumes(self) -> list[str]:
        """Returns all volumes of the swarm as ``NODE/NAME``."""
        return self.pyswarm("volume", "ls", "-q").split()

    def wait_for_node(self, host: str, state: str) -> None:
        """Waits until the manager shows a host in that state."""
        shown = ("h1", self.client, "node", "inspect", "-f", "{{.Status.State}}", host)
        wait_until(lambda: self.lab.sh(*shown, check=False).stdout.strip() == state, LIMIT_S, f"{host} is {state}")

    def wait_for_standby(self, ref: str) -> str:
        """Waits until a volume's standby has all that was written before this call. Returns the standby's host."""
        began_s = time.monotonic()

        def host() -> str:
            waited_s = time.monotonic() - began_s
            standby = self.inspect(ref)["Pyswarm"].get("Standby", {})
            return standby["Hostname"] if standby.get("Age", waited_s) < waited_s else ""

        return wait_until(host, LIMIT_S, f"the standby of {ref} gets a new copy", 1.0)


@dataclass(frozen=True)
class OldVolumes:
    """The copies whose names or hosts the earlier release has chosen."""

    #: The replaced copies as ``NODE/NAME``, by the volume that had their data.
    replaced: dict[str, str]
    #: The host of the standby of ``store_wal``.
    standby_host: str


def make_old_volumes(lab: Lab, release: Release) -> OldVolumes:
    """Leaves unsent, replaced, external, moved-out and removed volumes, and a standby."""
    hosts = Hosts(lab, release.program("pyswarm"))
    _fail_over(hosts)
    replaced = _replace(hosts)
    _move_out(hosts)
    _remove(hosts)
    return OldVolumes(replaced, hosts.wait_for_standby(f"{SERVER}/store_wal"))


def _fail_over(hosts: Hosts) -> None:
    hosts.pyswarm("node", "update", "--availability", "pause", SERVER)
    hosts.up("store", _STORE)
    hosts.pyswarm("node", "update", "--availability", "active", SERVER)
    hosts.write(RETURNED, "store_db", "sent", STORE_ROWS)
    hosts.compose("store", "backup")
    hosts.wait_for_standby(f"{RETURNED}/store_wal")
    hosts.lab.cut(RETURNED)
    hosts.write(RETURNED, "store_db", "unsent", STORE_ROWS)
    hosts.wait_for_node(RETURNED, "down")
    hosts.pyswarm("node", "failover", "--force", RETURNED)
    hosts.lab.heal(RETURNED)
    hosts.wait_for_node(RETURNED, "ready")
    wait_until(lambda: set(UNSENT[:2]) <= set(hosts.volumes()), LIMIT_S, "the unsent data is renamed", 1.0)
    # The backup gives this copy a record, which the other unsent copy lacks.
    hosts.pyswarm("volume", "backup", UNSENT[0])


def _replace(hosts: Hosts) -> dict[str, str]:
    hosts.lab.docker(SERVER, "volume", "create", "shared")
    hosts.up("press", _PRESS)
    hosts.write(SERVER, "press_app", "external", "/archive/row /shared/row")
    hosts.up("press", _PRESS + _ARCHIVE_IS_EXTERNAL)
    rows = "/pages/row /files/row /notes/row"
    hosts.write(SERVER, "press_app", "restored", rows)
    names = ("press_pages", "press_files", "press_notes")
    backups = {name: hosts.pyswarm("volume", "backup", name).split()[-1] for name in names}
    hosts.write(SERVER, "press_app", "replaced", rows)
    replaced = {}
    for name, backup in backups.items():
        replaced[name] = hosts.pyswarm("volume", "restore", "--replace", "--force", backup, name).split()[-1]
    mounted = replaced["press_notes"].partition("/")[2]
    hosts.lab.docker(SERVER, "run", "-d", "--name", READER, "-v", f"{mounted}:/data", "busybox", "sleep", "99999")
    return replaced


def _move_out(hosts: Hosts) -> None:
    hosts.up("forum", _ONE_VOLUME)
    hosts.write(SERVER, "forum_app", "moved-out", "/data/row")
    hosts.compose("forum", "down")
    hosts.docker_compose("forum", "up", "-d")
    wait_until(
        lambda: "Settings" not in hosts.inspect(f"{SERVER}/forum_data")["Pyswarm"],
        LIMIT_S,
        "the swarm gives up the volume",
        1.0,
    )


def _remove(hosts: Hosts) -> None:
    hosts.up("trial", _ONE_VOLUME)
    hosts.write(SERVER, "trial_app", "removed", "/data/row")
    hosts.compose("trial", "backup")
    hosts.compose("trial", "down", "-v")
