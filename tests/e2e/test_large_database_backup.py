"""PostgreSQL under load survives its host by the file and the commands of ``docs/guides/large-database.md``."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import debian_image, pages, postgres
from support.cluster import Cluster
from support.env import wait_until
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

PAGE = pages.ROOT / "docs/guides/large-database.md"
IMAGE = "postgres:17"
_TIMEOUT_S = 600.0
#: Like the entrypoint of the official image, it takes over the data directory, and trusts the local socket. The
#: write-ahead log is so short that it is reused while the database is copied.
_SERVE = f"""chown -R postgres $PGDATA /var/run/postgresql
chmod 700 $PGDATA
if [ ! -s $PGDATA/PG_VERSION ]; then
  {postgres.AS_POSTGRES} initdb --no-sync --locale=C --data-checksums --wal-segsize=1
  printf '%s\\n' max_wal_size=8MB min_wal_size=2MB >> $PGDATA/postgresql.conf
  echo "unix_socket_directories='/var/run/postgresql,/tmp'" >> $PGDATA/postgresql.conf
  {postgres.AS_POSTGRES} pg_ctl -o '-c listen_addresses= -c fsync=off' start
  pgbench --username=postgres --initialize --quiet --scale=5 postgres
  {postgres.AS_POSTGRES} pg_ctl stop
fi
exec {postgres.AS_POSTGRES} postgres
"""
_IMAGE_SETTINGS = (
    "ENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin PGDATA=/var/lib/postgresql/data",
    "VOLUME /var/lib/postgresql/data",
    f"CMD {json.dumps(['sh', '-ec', _SERVE])}",
)


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    """A manager and a worker, which have Debian's PostgreSQL under the name of the official image."""
    archive = str(debian_image.root_file_system())
    with Cluster.on_a_new_lab("pgb", hosts=2, managers=1, default_backups=False) as cluster:
        for host in ("h1", "h2"):
            changes = (f"--change={setting}" for setting in _IMAGE_SETTINGS)
            cluster.lab.docker(host, "import", *changes, archive, IMAGE, timeout_s=_TIMEOUT_S)
        yield cluster


def follow(cluster: Cluster, directory: Path, commands: str, backup_id: str = "") -> None:
    """Runs a block of the page's commands in the project's directory."""
    for line in commands.replace("BACKUP", backup_id).splitlines():
        script = f"cd {shlex.quote(str(directory))} && {line} </dev/null"
        cluster.lab.sh("h1", "sh", "-c", script, timeout_s=_TIMEOUT_S)


def test_postgresql_starts_from_the_backup_of_its_base_backup(swarm: Cluster, tmp_path: Path) -> None:
    (file,) = pages.blocks(PAGE.read_text(), "yaml")
    set_up, restore = pages.blocks(PAGE.read_text(), "")
    up, _, back_up = set_up.partition("\n")
    (tmp_path / "compose.yaml").write_text(file)
    pyswarm(swarm, "node", "update", "--availability=pause", "h1")
    follow(swarm, tmp_path, up)
    pyswarm(swarm, "node", "update", "--availability=active", "h1")
    task = postgres.wait_ready(swarm, "shop_db")
    postgres.begin_load(swarm, task)

    # The second run replaces the copy of the first.
    follow(swarm, tmp_path, back_up)
    committed = postgres.check(swarm, task)
    assert committed > 0
    follow(swarm, tmp_path, back_up)
    assert json.loads(pyswarm(swarm, "status", "--format=json"))["Problems"] == []
    backup_id = pyswarm(swarm, "backup", "ls", "--quiet", "shop_basebackup").split()[0]

    swarm.lab.off("h2")
    wait_until(lambda: swarm.node_state("h2") == "down", 120, "h2 is down", interval_s=1.0)
    follow(swarm, tmp_path, restore, backup_id)
    task = postgres.wait_ready(swarm, "shop_db")
    assert task.node == "h1"
    assert postgres.check(swarm, task) >= committed
