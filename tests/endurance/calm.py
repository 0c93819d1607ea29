"""The phases without faults, in which nothing may keep growing, and the status must never report an error."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from endurance import growth, samples
from endurance.activities import CRASHING, Users
from endurance.project import KEPT, Books
from endurance.repeating import repeating
from endurance.verdicts import observed
from support.cluster import Cluster
from support.env import wait_until
from support.laptop import Laptop, tls_access
from support.volume_commands import pyswarm

_SAMPLES = 30
_CA_ROTATIONS = 2
_CREATE = ("service", "create", "--detach", "--no-resolve-image")
#: Each wait is longer than a service may lack a task without an excuse.
_WAIT_S = 45
_TIMEOUT_S = 300.0
_HEALTH = ("--health-cmd=test -e /ready", "--health-interval=2s", "--health-start-period=5m")
#: The options and the script of each service. The shell of ``slow-stop`` is process 1, and so ignores SIGTERM.
_SERVICES = {
    "slow-start": (("--init", *_HEALTH), f"sleep {_WAIT_S + 25}; touch /ready; exec sleep 1d"),
    "slow-stop": ((f"--stop-grace-period={_WAIT_S}s",), "while sleep 1; do :; done"),
    "job": (("--mode=replicated-job",), f"sleep {_WAIT_S}"),
    "once": (("--restart-condition=none",), "sleep 1"),
    "periodic": ((f"--restart-delay={_WAIT_S}s",), "sleep 1"),
}


def check_growth(project: Books, seconds: float, hosts_tmpdir: Path, directory: Path) -> None:
    """Samples what the hosts use while users are at work. Fails if a figure keeps growing, a process has
    restarted, or an activity no longer succeeds.
    """
    swarm, laptop = project.cluster, Laptop(project.lab, directory)
    taken, pids, counts = [], [], []
    KEPT.mkdir(parents=True, exist_ok=True)
    with (
        tls_access(laptop, swarm, "--role=admin"),
        _dashboard(laptop) as (url, dashboard_pid),
        _crash_loop(swarm),
        repeating(Users(project, laptop, url).activities()) as done,
        (KEPT / "samples.jsonl").open("w") as file,
    ):
        # These come before the samples, because a manager restarts with its new certificate.
        for _ in range(_CA_ROTATIONS):
            pyswarm(swarm, "swarm", "ca", "--rotate")
        began_s = time.monotonic()
        while not growth.are_enough(taken) or time.monotonic() < began_s + seconds:
            time.sleep(max(0, began_s + len(taken) * seconds / _SAMPLES - time.monotonic()))
            taken.append(samples.take(swarm, hosts_tmpdir, dashboard_pid))
            pids.append(samples.pids(swarm))
            counts.append(dict(done))
            print(json.dumps({"done": counts[-1], "figures": taken[-1]}), file=file, flush=True)
    faults = [
        *growth.faults(taken),
        *(
            f"{process} has restarted"
            for process, pid in growth.settled(pids)[0].items()
            if pid != pids[-1][process]
        ),
        *(f"{activity}: none has succeeded in the last third" for activity in growth.stalled(counts)),
    ]
    assert not faults, "\n".join([*faults, f"the samples are in {file.name}"])


@contextmanager
def _dashboard(laptop: Laptop) -> Iterator[tuple[str, int]]:
    """Runs the dashboard on the laptop during the block, and yields its URL and its pid."""
    with laptop.start("pyswarm", "dashboard", "--no-open") as process:
        try:
            assert process.stdout
            yield process.stdout.readline().strip(), process.pid
        finally:
            process.terminate()


@contextmanager
def _crash_loop(swarm: Cluster) -> Iterator[None]:
    pyswarm(swarm, *_CREATE, *CRASHING)
    try:
        yield
    finally:
        pyswarm(swarm, "service", "rm", "crashing")


def check_status(project: Books) -> None:
    """Fails if the status has an error beside the project's updates and backups, and beside all that makes a
    service lack a ready task on purpose.
    """
    try:
        with observed(project, is_calm=True), project.in_use():
            _use_services(project.cluster)
    finally:
        project.lab.sh("h1", "pyswarm", "service", "rm", "passing", *_SERVICES, check=False)


def _use_services(swarm: Cluster) -> None:
    for name, (options, script) in _SERVICES.items():
        pyswarm(swarm, *_CREATE, f"--name={name}", *options, "busybox:latest", "sh", "-c", script)
    swarm.wait_running("slow-stop", 1, _TIMEOUT_S)
    pyswarm(swarm, "service", "update", "--detach", "--force", "slow-stop")
    awaited = {("starting", "slow-start"), ("updating", "slow-stop"), ("awaiting restart", "periodic")}
    awaited |= {("finished", "job"), ("finished", "once")}

    def has_shown_all() -> bool:
        conditions = swarm.get("/pyswarm/status")["Conditions"]
        shown = {(condition, name) for condition, names in conditions.items() for name in names}
        awaited.difference_update(shown)
        return not awaited and shown.isdisjoint({("starting", "slow-start"), ("updating", "slow-stop")})

    wait_until(has_shown_all, _TIMEOUT_S, "the status has shown each condition, and the waits have ended", 2.0)
