"""A Compose project whose PostgreSQL keeps its data in a path of its host or in a volume, under pgbench."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml

from support import debian_image, postgres
from support.cluster import Cluster, RunningTask
from support.env import wait_until

_TIMEOUT_S = 600.0
#: Like the entrypoint of the official image, it gives every file in the data directory to its user at each start.
_SERVE = f"""{postgres.ENV} PGDATA=/data
find /data ! -user postgres -exec chown postgres {{}} +
chmod 700 /data
if [ ! -s /data/PG_VERSION ]; then
  {postgres.AS_POSTGRES} initdb --no-sync --locale=C --data-checksums --wal-segsize=1
  printf '%s\\n' max_wal_size=8MB min_wal_size=2MB "unix_socket_directories='/tmp'" >> /data/postgresql.conf
  {postgres.AS_POSTGRES} pg_ctl -o '-c listen_addresses= -c fsync=off' start
  pgbench --initialize --quiet --scale=1
  psql -c 'create table marks (name text)'
  {postgres.AS_POSTGRES} pg_ctl stop
fi
rm -f /data/postmaster.pid
exec {postgres.AS_POSTGRES} postgres
"""


class PostgresProject:
    """Deploys and checks a Compose project whose service ``NAME_db`` runs PostgreSQL on a host path, or on the
    volume ``path`` once ``volumes`` declares that.

    Marks are rows by which a test tells one state of the data from another. ``hosts`` are the hosts that have
    imported the image.
    """

    def __init__(self, cluster: Cluster, directory: Path, name: str, path: str, hosts: Sequence[str]) -> None:
        self._hosts = hosts
        self.cluster, self.name, self.path = cluster, name, path
        self.volumes: dict[str, Any] = {}
        self._file = directory / "compose.yaml"

    def compose(self, *argv: str) -> str:
        """Runs ``pyswarm compose`` on the project, which must succeed, and returns all its output."""
        command = ("pyswarm", "compose", "-p", self.name, "-f", str(self._file), *argv)
        done = self.cluster.lab.sh(self.cluster.ask, *command, timeout_s=_TIMEOUT_S)
        return done.stdout + done.stderr

    def up(self, release: int) -> str:
        """Deploys a release, and begins the load. Each release has an image of its own."""
        image = f"{self.name}:{release}"
        for host in self._hosts:
            self.cluster.lab.docker(host, "tag", debian_image.NAME, image)
        service: dict[str, Any] = {
            "image": image,
            "command": ["sh", "-ec", _SERVE.replace("$", "$$")],
            "restart": "always",
            "stop_signal": "SIGINT",
            "volumes": [f"{self.path}:/data"],
        }
        if self.path not in self.volumes:
            service["labels"] = {"pyswarm.path./data": "backup-every=1d backup-max-pause=60s"}
        self._file.write_text(yaml.safe_dump({"services": {"db": service}, "volumes": self.volumes}))
        said = self.compose("up", "--wait")
        self.check_and_load()
        return said

    def task(self) -> RunningTask:
        """Waits until the database accepts connections, and returns its task."""
        return postgres.wait_ready(self.cluster, f"{self.name}_db")

    def query(self, statement: str) -> str:
        task = self.task()
        script = f'{postgres.ENV}; psql -Atc "$0"'
        argv = ("exec", task.container, "sh", "-ec", script, statement)
        return self.cluster.lab.docker(task.node, *argv, timeout_s=_TIMEOUT_S).stdout

    def mark(self, name: str) -> None:
        self.query(f"insert into marks values ('{name}')")  # noqa: S608 - the test's own text

    def check_and_load(self) -> list[str]:
        """Runs ``pg_amcheck`` on a database that has just started, puts it under load, and returns its marks."""
        task = self.task()
        transactions = postgres.check(self.cluster, task)
        postgres.begin_load(self.cluster, task)
        count = "select count(*) from pgbench_history"
        wait_until(lambda: int(self.query(count)) > transactions + 20, 60, "pgbench writes", interval_s=0.5)
        return self.query("select name from marks order by ctid").split()
