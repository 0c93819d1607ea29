"""Measures the downtime of a stack in ``swarm create --move-in``, beside Docker Swarm's own ``stack rm`` and
``stack deploy``. Needs root. ``SERVICES`` and ``REPEAT`` change the defaults.

The steps reach the hosts without SSH, so the figure lacks the round trips from a laptop."""

import json
import os
import shlex
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from figures_page import publish_table, quantity  # noqa: E402 - the directories above are not packages
from support import takeover_lab  # noqa: E402
from support.docker_swarm import DockerSwarm  # noqa: E402
from support.env import wait_until  # noqa: E402
from support.lab import Lab, available_engine  # noqa: E402

SERVICES, REPEAT = int(os.environ.get("SERVICES", "10")), int(os.environ.get("REPEAT", "3"))
HOSTS = ("h1", "h2")
#: The host of the service that publishes each port.
HOMES = {8000 + number: HOSTS[number % len(HOSTS)] for number in range(SERVICES)}
_PROBE_S = 0.05


def stack() -> str:
    """Returns a stack file with web servers, each of which has a volume and a port."""
    services = {
        f"web{port}": {
            "image": "busybox",
            "command": ["sh", "-c", "trap exit TERM; httpd -f -h /data & wait"],
            "ports": [{"mode": "host", "published": port, "target": 80}],
            "volumes": [f"web{port}:/data"],
            "deploy": {"endpoint_mode": "dnsrr", "placement": {"constraints": [f"node.hostname=={host}"]}},
        }
        for port, host in HOMES.items()
    }
    return json.dumps({"version": "3.8", "services": services, "volumes": {name: {} for name in services}})


def probe(targets: Sequence[str]) -> None:
    """Prints each time at which all ``ADDRESS:PORT`` answer, until it is killed."""
    while True:
        time.sleep(_PROBE_S)
        try:
            for addr, _, port in (target.partition(":") for target in targets):
                with socket.create_connection((addr, int(port)), timeout=0.2) as sock:
                    sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    if not sock.recv(1):
                        raise ConnectionError
        except OSError:
            continue
        print(time.monotonic(), flush=True)


def downtime_s(lab: Lab, act: Callable[[], object]) -> float:
    """Calls ``act``, and returns the longest time in which some service did not answer meanwhile."""
    targets = " ".join(f"{lab.ip(host)}:{port}" for port, host in HOMES.items())
    with tempfile.NamedTemporaryFile("r") as log:
        prober = lab.popen("h1", "sh", "-c", f"exec {sys.executable} {__file__} {targets} > {log.name}")

        def times() -> list[float]:
            return [float(line) for line in Path(log.name).read_text().splitlines()]

        try:
            wait_until(times, 120, "all services answer")
            act()
            ended_s = time.monotonic()
            wait_until(lambda: times()[-1] > ended_s, 120, "all services answer again")
        finally:
            prober.kill()
            prober.communicate()
        return max(later - earlier for earlier, later in pairwise(times()))


def measure() -> tuple[float, float]:
    """Returns the downtimes in seconds: for ``stack rm`` and ``stack deploy``, and for the takeover."""
    with Lab("bench") as lab:
        lab.down()
        lab.up(len(HOSTS), "--stock", "--engine", available_engine("28"))
        DockerSwarm(lab, len(HOSTS), 1).form()

        def sh(script: str) -> None:
            lab.sh("h1", "sh", "-ec", f"export DOCKER_HOST=unix://{lab.engine('h1')}\n{script}")

        deploy = f"echo {shlex.quote(stack())} | docker stack deploy --resolve-image never -c - shop"
        # Docker Swarm cannot create the network again until it has gone.
        remove = "docker stack rm shop; while docker network inspect shop_default; do sleep 0.1; done"
        sh(deploy)
        docker_s = downtime_s(lab, lambda: sh(f"{remove}\n{deploy}"))
        machines = [takeover_lab.LabMachine(lab, host) for host in HOSTS]
        return docker_s, downtime_s(lab, lambda: takeover_lab.take_over(machines))


def main() -> None:
    """Measures with one manager and one worker."""
    runs = [measure() for _ in range(REPEAT)]
    docker_s, move_s = (statistics.median(each) for each in zip(*runs, strict=True))
    what = f"Downtime of {SERVICES} services"
    rows = [
        ["", "`swarm create --move-in`", "Docker Swarm's `stack rm` and `stack deploy`", "Ratio"],
        [what, quantity(move_s, "s"), quantity(docker_s, "s"), f"{move_s / docker_s:.2f}"],
    ]
    publish_table(
        "takeover", rows, rounds=REPEAT, samples=[{"docker_s": run[0], "takeover_s": run[1]} for run in runs]
    )


if __name__ == "__main__":
    if len(sys.argv) > 1:
        probe(sys.argv[1:])
    main()
