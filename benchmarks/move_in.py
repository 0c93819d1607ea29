"""Measures the downtime of ``compose up --move-in`` with PostgreSQL, beside Docker Compose's own ``down`` and
``up`` of the same project. Needs root. ``SIZE_MIB`` and ``REPEAT`` change the defaults."""

import os
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from figures_page import publish_table, quantity  # noqa: E402 - the directories above are not packages
from support import debian_image, postgres  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.compose_server import SERVER, ComposeServer, files_of  # noqa: E402
from support.env import wait_until  # noqa: E402

SIZE_MIB, REPEAT = int(os.environ.get("SIZE_MIB", "1024")), int(os.environ.get("REPEAT", "3"))
#: What one unit of pgbench's scale takes.
_SCALE_MIB = 15
_PROBE_S = 0.02
_ENV = "export PATH=/usr/lib/postgresql/15/bin:$$PATH PGDATA=/data/pg PGHOST=/tmp PGUSER=postgres"
_AS_POSTGRES = "setpriv --reuid=postgres --regid=postgres --clear-groups"
_SERVE = f"""{_ENV}
if [ ! -d $$PGDATA ]; then
  chown postgres /data
  {_AS_POSTGRES} initdb --no-sync --locale=C
  echo "host all all all trust" >> $$PGDATA/pg_hba.conf
fi
exec {_AS_POSTGRES} postgres -k /tmp -c 'listen_addresses=*'
"""


def project(name: str, port: int) -> dict[str, Any]:
    """Returns a Compose project with PostgreSQL on a named volume, and the official image's stop signal."""
    db = {
        "image": debian_image.NAME,
        "command": ["sh", "-ec", _SERVE],
        "stop_signal": "SIGINT",
        "restart": "unless-stopped",
        "ports": [f"{port}:5432"],
        "volumes": ["data:/data"],
    }
    return {"name": name, "services": {"db": db}, "volumes": {"data": {}}}


def accepts(addr: str, port: int) -> bool:
    """Returns whether PostgreSQL answers a startup message with an authentication message."""
    startup = struct.pack("!I", 3 << 16) + b"user\0postgres\0\0"
    try:
        with socket.create_connection((addr, port), timeout=0.1) as sock:
            sock.settimeout(1.0)
            sock.sendall(struct.pack("!I", len(startup) + 4) + startup)
            return sock.recv(1) == b"R"
    except OSError:
        return False


def probe(addr: str, port: int) -> None:
    """Keeps connecting to PostgreSQL, and prints the time of each success, until it is killed."""
    while True:
        if accepts(addr, port):
            print(time.monotonic(), flush=True)
        time.sleep(_PROBE_S)


def downtime_s(server: ComposeServer, port: int, act: Callable[[], object]) -> float:
    """Calls ``act``, and returns the longest time in which a client on another host could not connect to
    PostgreSQL meanwhile.
    """
    with tempfile.NamedTemporaryFile("r") as log:
        command = f"exec {sys.executable} {__file__} {server.lab.ip(SERVER)} {port} > {log.name}"
        prober = server.lab.popen("h3", "sh", "-c", command)

        def times() -> list[float]:
            return [float(line) for line in Path(log.name).read_text().splitlines()]

        try:
            wait_until(times, 60, "PostgreSQL answers")
            act()
            ended_s = time.monotonic()
            wait_until(lambda: times()[-1] > ended_s, 60, "PostgreSQL answers again")
        finally:
            prober.kill()
            prober.communicate()
        return max(later - earlier for earlier, later in pairwise(times()))


def in_database(
    cluster: Cluster, container: str, script: str, *, check: bool = True
) -> subprocess.CompletedProcess[str]:
    """Runs a shell script in the PostgreSQL container."""
    argv = ("exec", container, "sh", "-ec", f"{_ENV.replace('$$', '$')}; {script}")
    return cluster.lab.docker(SERVER, *argv, check=check, timeout_s=1800)


def measure(cluster: Cluster, number: int, directory: Path) -> tuple[float, float]:
    """Creates a project with a filled database, and returns its downtimes in seconds: for Docker Compose's
    ``down`` and ``up``, and for ``up --move-in``.
    """
    name, port, scale = f"pg{number}", 15432 + number, max(1, SIZE_MIB // _SCALE_MIB)
    server, old = ComposeServer(cluster, name, directory / name), f"{name}-db-1"
    server.write(files_of(project(name, port)))
    server.docker_compose("up", "-d", "--pull", "never")
    wait_until(lambda: not in_database(cluster, old, "pg_isready", check=False).returncode, 120, "it is ready")
    in_database(cluster, old, f"pgbench --initialize --quiet --scale={scale}; psql -c checkpoint; sync")

    def restart() -> None:
        server.docker_compose("down")
        server.docker_compose("up", "-d", "--pull", "never")

    compose_s = downtime_s(server, port, restart)
    move_s = downtime_s(server, port, lambda: server.succeeds("up", "--move-in", "--yes", "--pull", "never"))
    (task,) = cluster.wait_running(f"{name}_db", 1)
    rows = int(in_database(cluster, task.container, "psql -Atc 'select count(*) from pgbench_accounts'").stdout)
    if rows != scale * 100_000:
        raise SystemExit(f"the database has {rows} rows after the move")
    server.succeeds("down", "-v")
    return compose_s, move_s


def main() -> None:
    """Measures on a lab of its own, with one manager and two workers."""
    with (
        tempfile.TemporaryDirectory() as name,
        Cluster.on_a_new_lab("bench", 3, 1, default_backups=False) as cluster,
    ):
        postgres.import_image(cluster, [SERVER])
        runs = [measure(cluster, number, Path(name)) for number in range(REPEAT)]
    compose_s, move_s = (statistics.median(each) for each in zip(*runs, strict=True))
    what = f"Downtime of PostgreSQL with {SIZE_MIB:,} MiB"
    rows = [
        ["", "`up --move-in`", "Docker Compose's `down` and `up`", "Ratio"],
        [what, quantity(move_s, "s"), quantity(compose_s, "s"), f"{move_s / compose_s:.2f}"],
    ]
    publish_table(
        "move-in", rows, rounds=REPEAT, samples=[{"compose_s": run[0], "move_in_s": run[1]} for run in runs]
    )


if __name__ == "__main__":
    if len(sys.argv) > 1:
        probe(sys.argv[1], int(sys.argv[2]))
    main()
