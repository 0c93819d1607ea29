"""PostgreSQL with its data and its write-ahead log in two volumes, under pgbench.

The log is so short that it is reused within seconds, so copies of different moments do not make a database.
"""

from collections.abc import Iterable

from support import debian_image
from support.cluster import Cluster, RunningTask
from support.env import wait_until
from support.volume_commands import pyswarm

_TIMEOUT_S = 600.0
ENV = "export PATH=/usr/lib/postgresql/15/bin:$PATH PGDATA=/data/pg PGHOST=/tmp PGUSER=postgres"
AS_POSTGRES = "setpriv --reuid=postgres --regid=postgres --clear-groups"
#: The log has to hold two segments. Only the server that stays listens on TCP.
SERVE = f"""{ENV}
if [ ! -d $PGDATA ]; then
  chown postgres /data /wal
  {AS_POSTGRES} initdb --no-sync --locale=C --data-checksums --wal-segsize=1 --waldir=/wal/pg
  printf '%s\\n' max_wal_size=8MB min_wal_size=2MB "unix_socket_directories='/tmp'" >> $PGDATA/postgresql.conf
  {AS_POSTGRES} pg_ctl -o '-c listen_addresses= -c fsync=off' start
  pgbench --initialize --quiet --scale=1
  {AS_POSTGRES} pg_ctl stop
fi
rm -f $PGDATA/postmaster.pid
exec {AS_POSTGRES} postgres
"""
#: An empty database in one volume, which other containers reach without a password.
SERVE_NETWORK = f"""{ENV}
if [ ! -d $PGDATA ]; then
  chown postgres /data
  {AS_POSTGRES} initdb --no-sync --locale=C --wal-segsize=1
  echo 'host all all all trust' >> $PGDATA/pg_hba.conf
fi
rm -f $PGDATA/postmaster.pid
exec {AS_POSTGRES} postgres -c listen_addresses='*' -k /tmp
"""
#: Each of pgbench's transactions adds the same amount to these four.
_SUMS = (
    "select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), "
    "(select sum(bbalance) from pgbench_branches), coalesce(sum(delta), 0), count(*) from pgbench_history"
)
_CHECK = f'pg_amcheck --install-missing --heapallindexed >&2; psql -AtF " " -c "{_SUMS}"'


def import_image(cluster: Cluster, hosts: Iterable[str]) -> None:
    """Imports the Debian image that has PostgreSQL into the engines of these hosts."""
    for host in hosts:
        archive = str(debian_image.root_file_system())
        cluster.lab.docker(host, "import", archive, debian_image.NAME, timeout_s=_TIMEOUT_S)


def start(cluster: Cluster, name: str, *flags: str, options: str = "") -> RunningTask:
    """Starts a service with the volumes ``NAME_data`` and ``NAME_wal``, whose mounts end with ``options``."""
    mounts = (f"--mount=source={name}_{each},target=/{each}{options}" for each in ("data", "wal"))
    create = ("service", "create", "--detach", "--no-resolve-image", "--stop-signal=SIGINT", f"--name={name}")
    pyswarm(cluster, *create, *mounts, *flags, debian_image.NAME, "sh", "-ec", SERVE)
    return wait_ready(cluster, name)


def wait_ready(cluster: Cluster, name: str) -> RunningTask:
    """Waits until the service's task accepts connections."""
    (task,) = cluster.wait_running(name, 1, _TIMEOUT_S)
    probe = (task.node, task.container, "sh", "-c", f"{ENV}; pg_isready --host=127.0.0.1")
    wait_until(lambda: cluster.inside(*probe).returncode == 0, 120, "PostgreSQL is ready", interval_s=1.0)
    return task


def begin_load(cluster: Cluster, task: RunningTask, transactions_per_s: int = 50) -> None:
    """Starts pgbench in the background in the task's container, where it runs until the task ends."""
    script = f"{ENV}; exec pgbench --no-vacuum --client=2 --time=86400 --rate={transactions_per_s}"
    cluster.lab.docker(task.node, "exec", "--detach", task.container, "sh", "-c", script)


def check(cluster: Cluster, task: RunningTask) -> int:
    """Asserts that the task's database is intact, and returns how many transactions it has."""
    argv = ("exec", task.container, "sh", "-ec", f"{ENV}; {_CHECK}")
    return _transactions(cluster.lab.docker(task.node, *argv, timeout_s=_TIMEOUT_S).stdout)


def check_volumes(cluster: Cluster, host: str, data: str, wal: str) -> int:
    """Starts a database on two unused volumes of a host, asserts that it is intact, and returns how many
    transactions it has.
    """
    script = f"{ENV}; rm -f $PGDATA/postmaster.pid; {AS_POSTGRES} pg_ctl --timeout=300 start >&2; {_CHECK}"
    run = ("run", "--rm", "--network=none", f"--volume={data}:/data", f"--volume={wal}:/wal", debian_image.NAME)
    return _transactions(cluster.lab.docker(host, *run, "sh", "-ec", script, timeout_s=_TIMEOUT_S).stdout)


def _transactions(output: str) -> int:
    *sums, count = map(int, output.split())
    assert len(set(sums)) == 1, f"the balances differ: {sums}"
    return count
