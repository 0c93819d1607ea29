"""PostgreSQL under pgbench on each kind of volume: its rate, and its downtime in a move."""

import re
from datetime import datetime
from functools import cache
from pathlib import Path

from lab import api
from storebench.figures import log
from support import debian_image
from support.cluster import RunningTask
from support.env import wait_until

from volumebench.figure import Figure
from volumebench.rig import BTRFS, MIB, PLAIN, TIMEOUT_S, WORKERS, XFS, Rig, flush, other_worker

KINDS = (PLAIN, BTRFS, XFS)
CLIENTS = 4
ROUND_S = 4
#: The same load for every kind of volume, which leaves processor time for a move or a backup.
TRANSACTIONS_PER_S = 500
WARM_UP_S = 3
_BYTES_PER_SCALE = 15 * MIB
_WAL_BYTES = 1024 * MIB
_BIN = "/usr/lib/postgresql/15/bin"
_AS_POSTGRES = "setpriv --reuid=postgres --regid=postgres --clear-groups"
#: Without a write-ahead log of the load, so that the directory has the size of the data.
_INITIALISE = f"""
{_BIN}/initdb --no-sync --locale=C /template/pg
{_BIN}/pg_ctl -D /template/pg -o '-k /tmp -c wal_level=minimal -c max_wal_senders=0 -c fsync=off' start
{_BIN}/pgbench --host=/tmp --initialize --quiet --scale=$0
{_BIN}/pg_ctl -D /template/pg stop
"""
SERVE = f"""
[ -d /data/pg ] || cp -a /template/pg /data/
if [ -d /wal ] && [ ! -L /data/pg/pg_wal ]; then mv /data/pg/pg_wal /wal/; ln -s /wal/pg_wal /data/pg/; fi
exec {_AS_POSTGRES} {_BIN}/postgres -k /tmp -D /data/pg
"""


def bench_pgbench(rig: Rig) -> list[Figure]:
    """Runs pgbench on each kind of volume in turn."""
    tasks = {kind: start(rig, kind) for kind in KINDS}
    rates: dict[str, list[float]] = {kind: [] for kind in KINDS}
    for number in range(2 * rig.repeat):
        for kind in KINDS[:: -1 if number % 2 else 1]:
            rates[kind].append(_pgbench(rig, tasks[kind], ROUND_S))
        log(f"round {number}: " + ", ".join(f"{kind} {found[-1]:.0f}/s" for kind, found in rates.items()))
    return [
        Figure(f"pgbench on {kind}, transactions/s", rates[kind], "plain volume", rates[PLAIN], f">= {aim}")
        for kind, aim in ((BTRFS, 0.7), (XFS, 0.95))
    ]


def bench_downtime(rig: Rig) -> list[Figure]:
    """Measures PostgreSQL's downtime in a move of each kind of volume, compared with a restart on the same host.

    The time runs from the end of the old container to the start of the new one, which leaves out PostgreSQL's own
    stop and start.
    """
    figures = []
    for kind in rig.moved_kinds:
        moves_s, restarts_s = zip(*(_move_and_restart_s(rig, kind) for _ in range(rig.repeat)), strict=True)
        aim = "<= 3 s" if kind == BTRFS else "<= 10 s"
        figures.append(Figure(f"downtime of a move of {kind}, s", moves_s, "restart", restarts_s, aim))
    return figures


def _move_and_restart_s(rig: Rig, kind: str) -> tuple[float, float]:
    """Returns the downtime in seconds of one move under load and of one restart. Uses a new database, as a
    database that has been under load has a longer log.
    """
    first = start(rig, kind)
    rig.pyswarm("service", "update", "--detach", "--force", kind)
    restart_s, task = _gap_s(rig, kind, first)
    _pgbench(rig, task, WARM_UP_S, f"--rate={TRANSACTIONS_PER_S}")
    load = pgbench_argv(int(TIMEOUT_S), f"--rate={TRANSACTIONS_PER_S}")
    rig.cluster.lab.docker(task.node, "exec", "--detach", "--user=postgres", task.container, *load)
    operation_id = rig.begin_move(kind, task.node)
    move_s, moved = _gap_s(rig, kind, task)
    rig.pyswarm("operation", "wait", "--quiet", operation_id)
    assert moved.node == other_worker(task.node), moved
    log(f"{kind}: move {move_s:.2f} s, restart {restart_s:.2f} s")
    rig.clear()
    return move_s, restart_s


@cache
def template(rig: Rig) -> Path:
    """Gives the workers the image, and makes the database that each volume gets a copy of."""
    lab = rig.cluster.lab
    for host in WORKERS:
        lab.docker(host, "import", str(debian_image.root_file_system()), debian_image.NAME)
    directory = lab.datadir / "template"
    directory.mkdir()
    directory.chmod(0o777)
    run = ("run", "--rm", "--network=none", "--user=postgres", f"--volume={directory}:/template")
    scale = str(max(rig.size_bytes // _BYTES_PER_SCALE, 1))
    lab.docker(WORKERS[0], *run, debian_image.NAME, "sh", "-ec", _INITIALISE, scale, timeout_s=TIMEOUT_S)
    return directory


def start(rig: Rig, kind: str, *flags: str, name: str = "") -> RunningTask:
    """Starts a PostgreSQL service on a volume of this kind, and returns its task once it is ready. ``name``
    defaults to the kind. A volume at /wal gets the write-ahead log.
    """
    name = name or kind
    mount = f"--mount=type=bind,source={template(rig)},target=/template"
    options = (mount, "--stop-signal=SIGINT", f"--stop-grace-period={TIMEOUT_S:.0f}s", "--no-resolve-image")
    flags = (*flags, "--label=pyswarm.path./template=exclude")
    task = rig.start(
        name, kind, 2 * rig.size_bytes + _WAL_BYTES, *flags, *options, debian_image.NAME, "sh", "-ec", SERVE
    )
    wait_ready(rig, task)
    for directory in (rig.directory(name), rig.cluster.lab.datadir):
        flush(directory)
    return task


def wait_ready(rig: Rig, task: RunningTask) -> None:
    """Waits until PostgreSQL accepts connections."""
    probe = (task.node, task.container, f"{_BIN}/pg_isready", "--host=/tmp", "--username=postgres")
    wait_until(lambda: rig.cluster.inside(*probe).returncode == 0, TIMEOUT_S, "PostgreSQL is ready")


def pgbench_argv(seconds: int, *options: str) -> tuple[str, ...]:
    """Returns the command line of pgbench."""
    return (f"{_BIN}/pgbench", "--host=/tmp", "--no-vacuum", f"--client={CLIENTS}", f"--time={seconds}", *options)


def _pgbench(rig: Rig, task: RunningTask, seconds: int, *options: str) -> float:
    """Returns the transactions per second."""
    argv = ("exec", "--user=postgres", task.container, *pgbench_argv(seconds, *options))
    return float(re.findall(r"tps = ([\d.]+)", rig.cluster.lab.docker(task.node, *argv).stdout)[0])


def _gap_s(rig: Rig, name: str, old: RunningTask) -> tuple[float, RunningTask]:
    """Waits for the task that replaces ``old``, and returns for how long neither ran, by the engines' records."""
    engine = rig.cluster.lab.engine(old.node)
    api.request(engine, "POST", f"/containers/{old.container}/wait", timeout_s=TIMEOUT_S)
    ended_at = rig.cluster.containers(old.node)[old.container]["State"]["FinishedAt"]
    (new,) = wait_until(
        lambda: [task for task in rig.cluster.running(name) if task.id != old.id], TIMEOUT_S, "the next task", 0.5
    )
    started_at = rig.cluster.started_at(new.node)[new.container]
    wait_ready(rig, new)
    return (datetime.fromisoformat(started_at) - datetime.fromisoformat(ended_at)).total_seconds(), new
