"""PostgreSQL keeps its rows from its first start to its second creation, however its service is created."""

import json
import re
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support import debian_image, postgres
from support.cluster import Cluster, RunningTask
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

_TIMEOUT_S = 400.0
#: The data directory of the official image, in which pyswarm recognizes a database.
PGDATA = "/var/lib/postgresql/data"
ENV = f"{postgres.ENV} PGDATA={PGDATA}"
#: Like the official image, it makes a new database in an empty volume, so a start without the data looks healthy.
PREPARE = f"""{ENV}
chown postgres $PGDATA
if [ ! -s $PGDATA/PG_VERSION ]; then
  {postgres.AS_POSTGRES} initdb --no-sync --locale=C --wal-segsize=1
  echo "unix_socket_directories='/tmp'" >> $PGDATA/postgresql.conf
fi
"""
SERVE = f'[ "$RELEASE" != broken ]\n{PREPARE}exec {postgres.AS_POSTGRES} postgres'
FIRST_ROW = "create table steps (id serial, name text); insert into steps (name) values ('before')"
FILL = f'{PREPARE}{postgres.AS_POSTGRES} pg_ctl start; psql -c "{FIRST_ROW}"; {postgres.AS_POSTGRES} pg_ctl stop'

Done = subprocess.CompletedProcess[str]


class Database(ABC):
    """The service ``NAME_db`` with the volume ``NAME_data``. A subclass creates it in its own way."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.file = cluster, directory / "compose.yaml"
        self.name = type(self).__name__.lower()
        self.service, self.volume = f"{self.name}_db", f"{self.name}_data"

    @abstractmethod
    def deploy(self, release: str) -> Done:
        """Creates or updates the service, and waits for the result."""

    @abstractmethod
    def remove(self) -> Done: ...

    def run(self, *argv: str) -> Done:
        return self.cluster.lab.sh(self.cluster.ask, "pyswarm", *argv, check=False, timeout_s=_TIMEOUT_S)

    def write_file(self, release: str, **keys: Any) -> str:
        service = {
            "image": debian_image.NAME,
            "command": ["sh", "-ec", SERVE.replace("$", "$$")],
            "environment": {"RELEASE": release},
            "stop_signal": "SIGINT",
            "volumes": [f"data:{PGDATA}"],
        }
        self.file.write_text(json.dumps({"services": {"db": service | keys}, "volumes": {"data": {}}}))
        return str(self.file)

    def task(self) -> RunningTask:
        """Waits until the database accepts connections, and returns its task."""
        return postgres.wait_ready(self.cluster, self.service)

    def inside(self, script: str, *arguments: str) -> str:
        task = self.task()
        argv = ("exec", task.container, "sh", "-ec", f"{ENV}; {script}", *arguments)
        return self.cluster.lab.docker(task.node, *argv, timeout_s=_TIMEOUT_S).stdout.strip()

    def query(self, statement: str) -> list[str]:
        return self.inside('psql -qAtc "$0"', statement).split()


class Plain(Database):
    def deploy(self, release: str) -> Done:
        if self.run("service", "inspect", self.service).returncode == 0:
            return self.run("service", "update", "-q", f"--env-add=RELEASE={release}", self.service)
        create = ("service", "create", "-q", "--no-resolve-image", f"--name={self.service}")
        mount = f"--mount=source={self.volume},target={PGDATA}"
        options = (mount, f"--env=RELEASE={release}", "--stop-signal=SIGINT")
        return self.run(*create, *options, debian_image.NAME, "sh", "-ec", SERVE)

    def remove(self) -> Done:
        return self.run("service", "rm", self.service)


class Stack(Database):
    def deploy(self, release: str) -> Done:
        file = self.write_file(release)
        return self.run("stack", "deploy", "--detach=false", "--resolve-image=never", "-c", file, self.name)

    def remove(self) -> Done:
        return self.run("stack", "rm", self.name)


class Project(Database):
    def deploy(self, release: str) -> Done:
        file = self.write_file(release, restart="always")
        return self.run("compose", "-p", self.name, "-f", file, "up", "--wait", "--pull=never")

    def remove(self) -> Done:
        return self.run("compose", "-p", self.name, "-f", str(self.file), "down")


def succeeded(done: Done) -> str:
    """Asserts that a command has succeeded, and returns all its output."""
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def start_on_existing_data(database: Database) -> None:
    run = ("run", "--rm", "--network=none", f"--volume={database.volume}:{PGDATA}", debian_image.NAME)
    database.cluster.lab.docker("h3", *run, "sh", "-ec", FILL, timeout_s=_TIMEOUT_S)
    succeeded(database.deploy("1"))


def update(database: Database) -> None:
    succeeded(database.deploy("2"))
    assert database.inside("echo $RELEASE") == "2"


def failed_update(database: Database) -> None:
    done = database.deploy("broken")
    assert done.returncode == 1, done.stdout + done.stderr
    succeeded(database.deploy("2"))


def drain(database: Database) -> None:
    """Drains the host without its data. The command has to say where the rows are, and the task has to wait."""
    said = succeeded(database.run("node", "update", "--availability=drain", "--wait", "h3"))
    assert re.search(rf"{database.service}\.1 runs nowhere: .*volume {database.volume} .*is on h3", said), said
    assert not database.cluster.running(database.service)
    succeeded(database.run("node", "update", "--availability=active", "h3"))


def drain_with_data(database: Database) -> None:
    succeeded(database.run("node", "update", "--availability=drain", "--move-data", "h3"))
    assert database.task().node != "h3"
    succeeded(database.run("node", "update", "--availability=active", "h3"))


def removal_and_creation(database: Database) -> None:
    succeeded(database.remove())
    succeeded(database.deploy("3"))
    assert database.inside("echo $RELEASE") == "3"


STEPS: tuple[Callable[[Database], None], ...] = (
    start_on_existing_data,
    update,
    failed_update,
    drain,
    drain_with_data,
    removal_and_creation,
)


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """Three hosts with the image. A busy h3 is the last host that the scheduler would choose by itself."""
    with Cluster.on_a_new_lab("life", hosts=3, managers=1) as cluster:
        postgres.import_image(cluster, cluster.hosts)
        create = ("service", "create", "-d", "--no-resolve-image", "--init", "--name=ballast", "--replicas=2")
        pyswarm(cluster, *create, "--constraint=node.hostname==h3", "busybox:latest", "sleep", "1d")
        yield cluster


@pytest.mark.parametrize("kind", [Plain, Stack, Project])
def test_a_database_has_its_rows_after_each_step(
    swarm: Cluster, tmp_path: Path, kind: Callable[[Cluster, Path], Database]
) -> None:
    database, rows = kind(swarm, tmp_path), ["before"]
    swarm.wait_running("ballast", 2)
    try:
        for step in STEPS:
            step(database)
            assert database.query("select name from steps order by id") == rows, f"after {step.__name__}"
            rows += database.query(f"insert into steps (name) values ('{step.__name__}') returning name")  # noqa: S608
        assert len(rows) == len(STEPS) + 1
    finally:
        database.remove()
        database.run("node", "update", "--availability=active", "h3")
