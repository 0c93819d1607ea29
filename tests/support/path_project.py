"""A Compose project that keeps its data in absolute paths below each host's own /srv."""

from pathlib import Path

from support.cluster import Cluster
from support.volume_commands import inside, pyswarm

#: A directory with a nested one, a single file, and the device of a volume with ``o: bind``.
PATHS = DIRECTORY, FILE, DEVICE = "/srv/notes/data", "/srv/notes/index", "/srv/notes/bound"
_COMPOSE = f"""
x-service: &service {{image: "busybox:latest", command: sleep 9999, restart: always, stop_signal: KILL}}
services:
  app:
    <<: *service
    volumes: ["{DIRECTORY}:/data", "{FILE}:/index", "bound:/bound"]
  logs:
    <<: *service
    volumes: ["{DIRECTORY}/logs:/logs"]
volumes:
  bound: {{driver_opts: {{type: none, o: bind, device: {DEVICE}}}}}
"""
_FILES = "/data/rows /data/logs/rows /index /bound/rows"
_MAKE = f"""
mkdir -p {DIRECTORY}/logs {DEVICE}; cd /srv/notes
echo first | tee index data/rows data/logs/rows bound/rows
chown -R 70:71 *; chmod 2750 data bound; chmod 600 index
"""


class PathProject:
    """The Compose project ``notes``, which keeps its data in host paths. The constructor creates that data on
    ``host``, as an earlier ``docker compose up`` would have.
    """

    def __init__(self, cluster: Cluster, directory: Path, host: str) -> None:
        self._cluster, self._file = cluster, directory / "compose.yaml"
        self._file.write_text(_COMPOSE)
        cluster.lab.sh(host, "sh", "-ec", _MAKE)

    def compose(self, *argv: str) -> str:
        return pyswarm(self._cluster, "compose", "-p", "notes", "-f", str(self._file), *argv)

    def hosts(self) -> set[str]:
        """Waits until the project's services run, and returns their hosts."""
        return {self._cluster.wait_running(f"notes_{name}", 1)[0].node for name in ("app", "logs")}

    def write(self, row: str) -> None:
        """Adds a row to a file in each path."""
        inside(self._cluster, "notes_app", f"echo {row} | tee -a {_FILES}")

    def contents(self) -> str:
        """Returns the contents, owners and modes of the data files, as the task of ``app`` sees them."""
        script = f"cat {_FILES}; stat -c '%n %u %g %a' /data /data/logs /bound {_FILES}"
        return inside(self._cluster, "notes_app", script)
