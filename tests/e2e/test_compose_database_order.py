"""PostgreSQL under load loses no committed row in updates and a rollback with the order ``start-first``."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import debian_image, postgres
from support.cluster import Cluster
from support.env import wait_until
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

DATA = "/var/lib/postgresql/data"
ROWS_PER_STEP = 200
#: As in the official image, the server is process 1. So it takes another container's lock file for a stale one.
_SERVE = f"""export PATH=/usr/lib/postgresql/15/bin:$$PATH PGDATA={DATA}
if [ ! -f {DATA}/PG_VERSION ]; then
  chown postgres {DATA}
  {postgres.AS_POSTGRES} initdb --no-sync --auth=trust --locale=C
  echo 'host all all all trust' >> {DATA}/pg_hba.conf
  echo 'create table orders (number int)' | {postgres.AS_POSTGRES} postgres --single postgres
fi
exec {postgres.AS_POSTGRES} postgres -c listen_addresses='*' -c unix_socket_directories=/tmp
"""
#: Notes the number of each row whose commit the server has confirmed. Its connection lasts as long as the server.
_WRITE = """
import itertools, psycopg2, time
connection = None
for number in itertools.count():
    try:
        connection = connection or psycopg2.connect(host="db", user="postgres", connect_timeout=2)
        connection.cursor().execute("insert into orders values (%s)", (number,))
        connection.commit()
    except psycopg2.Error:
        connection = None
        time.sleep(0.2)
    else:
        with open("/tmp/committed", "a") as noted:
            print(number, file=noted)
        time.sleep(0.01)
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("order", hosts=1, managers=1, default_backups=False) as cluster:
        postgres.import_image(cluster, ["h1"])
        yield cluster


def deploy(cluster: Cluster, file: Path, release: int) -> str:
    """Runs ``compose up`` for a release of the database, and returns what it has printed."""
    order = {"order": "start-first"}
    db = {
        "image": debian_image.NAME,
        "command": ["sh", "-ec", _SERVE],
        "environment": {"RELEASE": str(release)},
        "stop_signal": "SIGINT",
        "stop_grace_period": "2m",
        "volumes": [f"data:{DATA}"],
        "healthcheck": {"test": "pg_isready --host=127.0.0.1", "interval": "3s", "retries": 40},
        "deploy": {"update_config": order, "rollback_config": order},
    }
    app = {"image": debian_image.NAME, "init": True, "command": ["python3", "-c", _WRITE]}
    file.write_text(json.dumps({"name": "shop", "services": {"db": db, "app": app}, "volumes": {"data": {}}}))
    done = cluster.lab.sh("h1", "pyswarm", "compose", "-f", str(file), "up", "--pull=never", timeout_s=600)
    return done.stdout + done.stderr


def numbers(cluster: Cluster, service: str, *argv: str) -> set[int]:
    """Returns the numbers that a command prints in the service's task."""
    (task,) = cluster.wait_running(service, 1)
    return set(map(int, cluster.lab.docker(task.node, "exec", task.container, *argv).stdout.split()))


def more_commits(cluster: Cluster) -> set[int]:
    """Waits until further rows were committed, and returns the numbers of all committed rows."""

    def committed() -> set[int]:
        return numbers(cluster, "shop_app", "sh", "-c", "touch /tmp/committed; cat /tmp/committed")

    goal = len(committed()) + ROWS_PER_STEP
    return wait_until(lambda: len(found := committed()) >= goal and found, 120, "rows are committed", 1.0)


def test_no_committed_row_is_lost(cluster: Cluster, tmp_path: Path) -> None:
    for release in (1, 2, 3):
        said = deploy(cluster, tmp_path / "compose.yaml", release)
        more_commits(cluster)
    pyswarm(cluster, "service", "rollback", "shop_db")
    committed = more_commits(cluster)
    select = ("psql", "--host=127.0.0.1", "--username=postgres", "-Atc", "select number from orders")
    lost = committed - numbers(cluster, "shop_db", *select)
    print(f"{len(lost)} of {len(committed)} committed rows are lost")
    assert not lost
    assert "its old task stops first" in " ".join(said.split())
