"""PostgreSQL keeps its rows from its first start to its second creation, however its service is created and
its data is mounted.
"""

import enum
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
from support.env import wait_until
from support.volume_commands import pyswarm

from pyswarm.common.volumes.names import on_host

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

_TIMEOUT_S = 400.0
#: Like the official image, it declares its data directory as a ``VOLUME``.
IMAGE = "postgres-like:15"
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


class Storage(enum.Enum):
    """How the data directory is mounted."""

    VOLUME = "volume"
    IMAGE = "image"
    BIND = "bind"


class Database(ABC):
    """The service ``NAME_db``, which runs on a worker. A subclass creates it in its own way."""

    #: Whether a ``VOLUME`` of the image still has its data after the service was removed and created again.
    keeps_image_volume = False

    def __init__(self, cluster: Cluster, directory: Path, storage: Storage) -> None:
        self.cluster, self.file, self.storage = cluster, directory / "compose.yaml", storage
        self.name = f"{type(self).__name__.lower()}-{storage.value}"
        self.service = f"{self.name}_db"
        #: The name of the volume or the host's path that has the data. The swarm names the volume of an image.
        self.source = {Storage.VOLUME: f"{self.name}_data", Storage.BIND: f"/srv/{self.name}"}.get(storage, "")
        #: The rows that the database has to have.
        self.rows = ["before"]

    @abstractmethod
    def deploy(self, release: str) -> Done:
        """Creates or updates the service, and waits for the result."""

    @abstractmethod
    def remove(self) -> Done: ...

    def run(self, *argv: str) -> Done:
        return self.cluster.lab.sh(self.cluster.ask, "pyswarm", *argv, check=False, timeout_s=_TIMEOUT_S)

    def write_file(self, release: str, **keys: Any) -> str:
        service = {
            "image": IMAGE,
            "command": ["sh", "-ec", SERVE.replace("$", "$$")],
            "environment": {"RELEASE": release},
            "stop_signal": "SIGINT",
            "deploy": {"placement": {"constraints": ["node.role==worker"]}},
        }
        if self.storage is not Storage.IMAGE:
            keys["volumes"] = [f"{'data' if self.storage is Storage.VOLUME else self.source}:{PGDATA}"]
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
        options = [f"--env=RELEASE={release}", "--stop-signal=SIGINT", "--constraint=node.role==worker"]
        if self.storage is not Storage.IMAGE:
            options.append(f"--mount=type={self.storage.value},source={self.source},target={PGDATA}")
        return self.run(*create, *options, IMAGE, "sh", "-ec", SERVE)

    def remove(self) -> Done:
        return self.run("service", "rm", self.service)


class Stack(Database):
    def deploy(self, release: str) -> Done:
        file = self.write_file(release)
        return self.run("stack", "deploy", "--detach=false", "--resolve-image=never", "-c", file, self.name)

    def remove(self) -> Done:
        return self.run("stack", "rm", self.name)


class Project(Database):
    keeps_image_volume = True

    def deploy(self, release: str) -> Done:
        file = self.write_file(release, restart="always")
        return self.run("compose", "-p", self.name, "-f", file, "up", "--wait", "--pull=never")

    def remove(self) -> Done:
        return self.run("compose", "-p", self.name, "-f", str(self.file), "down")


def succeeded(done: Done) -> str:
    """Asserts that a command has succeeded, and returns all its output."""
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def first_start(database: Database) -> None:
    """Starts the database on h3. A named volume or a path has the first row already. The other hosts have an empty
    directory at the path, in which a database would start without an error.
    """
    lab = database.cluster.lab
    if database.storage is Storage.BIND:
        for host in database.cluster.hosts:
            lab.sh(host, "mkdir", database.source)
    if database.storage is not Storage.IMAGE:
        run = ("run", "--rm", "--network=none", f"--volume={database.source}:{PGDATA}", IMAGE)
        lab.docker("h3", *run, "sh", "-ec", FILL, timeout_s=_TIMEOUT_S)
    if database.storage is not Storage.VOLUME:
        succeeded(database.run("node", "update", "--availability=pause", "h2"))
    succeeded(database.deploy("1"))
    succeeded(database.run("node", "update", "--availability=active", "h2"))
    if database.storage is Storage.IMAGE:
        database.query(FIRST_ROW)
        task = database.task()
        mounts = json.loads(lab.docker(task.node, "inspect", "--format={{json .Mounts}}", task.container).stdout)
        (database.source,) = (mount["Name"] for mount in mounts if mount["Destination"] == PGDATA)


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
    assert re.search(rf"{database.service}\.1 runs nowhere: .*volume {database.source} .*is on h3", said), said
    assert not database.cluster.running(database.service)
    succeeded(database.run("node", "update", "--availability=active", "h3"))


def drain_with_data(database: Database) -> None:
    succeeded(database.run("node", "update", "--availability=drain", "--move-data", "h3"))
    assert database.task().node != "h3"
    succeeded(database.run("node", "update", "--availability=active", "h3"))


def loss_of_host(database: Database) -> None:
    """Cuts the power of the database's host, and continues from a backup. The host returns with its old data."""
    cluster, lost = database.cluster, database.task().node
    ref = on_host(lost, database.source)
    (volume,) = json.loads(database.run("volume", "inspect", ref).stdout)
    assert volume["Pyswarm"]["Protection"].get("BackupEvery"), "the swarm's default schedule covers the data"
    succeeded(database.run("volume", "backup", ref))
    cluster.lab.off(lost)
    wait_until(lambda: cluster.node_state(lost) == "down", 120, f"{lost} is down", interval_s=1.0)
    succeeded(database.run("node", "failover", "--force", lost))
    assert database.task().node != lost
    cluster.lab.up(len(cluster.hosts))
    cluster.wait_ready()


def removal_and_creation(database: Database) -> None:
    succeeded(database.remove())
    succeeded(database.deploy("3"))
    assert database.inside("echo $RELEASE") == "3"
    if database.storage is Storage.IMAGE and not database.keeps_image_volume:
        database.query(FIRST_ROW)  # fails if the table exists
        database.rows = ["before"]
        trash = ("volume", "ls", "--deleted", "--quiet")
        wait_until(lambda: database.source in database.run(*trash).stdout, 120, "the trash has it", interval_s=1.0)


STEPS: tuple[Callable[[Database], None], ...] = (
    first_start,
    update,
    failed_update,
    drain,
    drain_with_data,
    loss_of_host,
    removal_and_creation,
)


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """Three hosts with the image, in a swarm of plain ``swarm init``. A busy h3 is the last host that the
    scheduler would choose by itself.
    """
    with Cluster.on_a_new_lab("life", hosts=3, managers=1) as cluster:
        for host in cluster.hosts:
            archive = str(debian_image.root_file_system())
            cluster.lab.docker(host, "import", f"--change=VOLUME {PGDATA}", archive, IMAGE, timeout_s=_TIMEOUT_S)
        create = ("service", "create", "-d", "--no-resolve-image", "--init", "--name=ballast", "--replicas=2")
        pyswarm(cluster, *create, "--constraint=node.hostname==h3", "busybox:latest", "sleep", "1d")
        yield cluster


@pytest.mark.parametrize("storage", Storage, ids=lambda storage: storage.value)
@pytest.mark.parametrize("kind", [Plain, Stack, Project])
def test_a_database_has_its_rows_after_each_step(
    swarm: Cluster, tmp_path: Path, kind: Callable[[Cluster, Path, Storage], Database], storage: Storage
) -> None:
    database = kind(swarm, tmp_path, storage)
    swarm.wait_running("ballast", 2)
    try:
        for step in STEPS:
            step(database)
            assert database.query("select name from steps order by id") == database.rows, f"after {step.__name__}"
            database.query(f"insert into steps (name) values ('{step.__name__}')")  # noqa: S608
            database.rows.append(step.__name__)
    finally:
        database.remove()
        for host in ("h2", "h3"):
            database.run("node", "update", "--availability=active", host)
