"""What default backups cost: the pause of a busy database, and the surveys of idle volumes."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise

from servicebench.accounts import Accounts
from storebench.figures import log
from support.cluster import RunningTask
from support.env import wait_until

from volumebench import database
from volumebench.figure import Figure
from volumebench.rig import PLAIN, TIMEOUT_S, WORKERS, Rig

#: The shortest interval. A round costs the same whatever the interval is.
INTERVAL_S = 60
_LOG = "/tmp/transactions"  # noqa: S108 - in the container


def bench_pause(rig: Rig) -> list[Figure]:
    """Measures the longest time without a transaction while a plain volume is backed up, and without a backup.

    The backup is started by hand and copies as a default backup does. A default backup would give up at its limits
    of 5 s and 30 s, and so could not show how long the pause has to be.
    """
    task, paused, before = database.start(rig, PLAIN), [], []
    for number in range(rig.repeat):
        with _gaps(rig, task) as found:
            time.sleep(2 * database.WARM_UP_S)
        before.append(found[0])
        with _gaps(rig, task) as found:
            time.sleep(database.WARM_UP_S)
            rig.pyswarm("volume", "backup", "--max-pause", "10m", PLAIN)
        paused.append(found[0])
        log(f"round {number}: longest gap {paused[-1]:.2f} s, without a backup {before[-1]:.2f} s")
    return [Figure("pause of a default backup, s", paused, "no backup", before, "<= 2 s at 1 GB")]


def bench_sets(rig: Rig) -> list[Figure]:
    """Measures the longest time without a transaction while the default schedule backs up a database whose data
    and log are in two plain volumes, compared with the same database in one volume.
    """
    paused = {}
    for name, flags in (("one", ()), ("two", ("--mount=source=two-wal,target=/wal",))):
        task = database.start(rig, PLAIN, *flags, name=name)
        paused[name] = [_scheduled_pause_s(rig, task, name) for _ in range(rig.repeat)]
        log(f"{name}: longest gaps {', '.join(f'{each:.2f} s' for each in paused[name])}")
        rig.clear()
    return [Figure("pause for two volumes, s", paused["two"], "one volume", paused["one"], "<= 1.3")]


def _scheduled_pause_s(rig: Rig, task: RunningTask, volume: str) -> float:
    def count() -> int:
        return sum(each["Volume"] == volume for each in rig.cluster.get("/pyswarm/backups"))

    before = count()
    with _gaps(rig, task) as found:
        time.sleep(database.WARM_UP_S)
        rig.pyswarm("swarm", "update", "--volume-backup-every", f"{INTERVAL_S}s")
        wait_until(lambda: count() > before, TIMEOUT_S, f"{volume} is backed up", interval_s=1.0)
        rig.pyswarm("swarm", "update", "--volume-backup-every", "0")
    return found[0]


@contextmanager
def _gaps(rig: Rig, task: RunningTask) -> Iterator[list[float]]:
    """Runs pgbench during the block. Afterwards the list has the longest time between two transactions."""

    def inside(script: str, *options: str) -> str:
        argv = ("exec", "--user=postgres", *options, task.container, "sh", "-c", script)
        return rig.cluster.lab.docker(task.node, *argv, timeout_s=TIMEOUT_S).stdout

    rate = f"--rate={database.TRANSACTIONS_PER_S}"
    load = " ".join(database.pgbench_argv(int(TIMEOUT_S), rate, "--log", f"--log-prefix={_LOG}"))
    inside(f"echo $$ > /tmp/pid; exec {load}", "--detach")
    found: list[float] = []
    yield found
    # SIGALRM is how pgbench learns that its time is up, so it writes all of its log.
    lines = inside(
        "read pid < /tmp/pid; kill -ALRM $pid; while [ -s /proc/$pid/exe ]; do sleep 0.1; done; "
        f"cat {_LOG}.*; rm {_LOG}.*"
    ).splitlines()
    ended_s = sorted(int(fields[4]) + int(fields[5]) / 1e6 for fields in map(str.split, lines))
    found.append(max(later - earlier for earlier, later in pairwise(ended_s)))


def bench_idle(rig: Rig) -> list[Figure]:
    """Measures the processor time of all hosts in one backup interval in which every volume is unchanged, and in
    the same swarm without a schedule.
    """
    for number, host in enumerate(WORKERS):
        names = [f"idle{each}" for each in range(number, rig.volumes, len(WORKERS))]
        mounts = [f"--mount=source={name},target=/data/{name}" for name in names]
        script = 'for each in /data/*; do (cd "$each"; touch $(seq 100)); done; exec sleep 1d'
        options = ("--no-resolve-image", f"--name=idle-{host}", f"--constraint=node.hostname=={host}", *mounts)
        rig.pyswarm("service", "create", "--detach", *options, "busybox:latest", "sh", "-c", script)
        rig.task(f"idle-{host}")
    rig.pyswarm("swarm", "update", "--volume-backup-every", f"{INTERVAL_S}s")

    def backups() -> list[str]:
        return [
            each["Volume"] for each in rig.cluster.get("/pyswarm/backups") if each["Volume"].startswith("idle")
        ]

    def is_settled() -> bool:
        running = (op for op in rig.cluster.get("/pyswarm/operations") if op["State"] == "running")
        return len(set(backups())) == rig.volumes and not any(running)

    wait_until(is_settled, TIMEOUT_S + 10 * rig.volumes, "every volume has a backup", interval_s=2.0)
    count = len(backups())
    scheduled = [_processor_s(rig, "with the schedule") for _ in range(rig.repeat)]
    assert len(backups()) == count, "an unchanged volume was backed up again"
    rig.pyswarm("swarm", "update", "--volume-backup-every", "0")
    unscheduled = [_processor_s(rig, "without") for _ in range(rig.repeat)]
    return [
        Figure(f"a round of {rig.volumes} unchanged volumes, processor s", scheduled, "no schedule", unscheduled)
    ]


def _processor_s(rig: Rig, what: str) -> float:
    accounts = Accounts(rig.cluster.lab.prefix)
    time.sleep(INTERVAL_S)
    log(f"{INTERVAL_S} s {what}: {(spent := accounts.read())}")
    return spent["together"]
