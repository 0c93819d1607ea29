"""Measures what a short command costs: the pyswarm command beside the stock client, on the same socket."""

import os
import resource
import statistics
import subprocess
import sys
import sysconfig
import tempfile
import time
import venv
from pathlib import Path
from typing import Any

from support.cluster import Cluster

SERVICES = 20
ROOT = Path(__file__).resolve().parent.parent


def environment(host: str) -> dict[str, str]:
    """Returns the environment for a client of ``host``, without settings of the person who runs this."""
    variables = {k: v for k, v in os.environ.items() if not k.startswith(("DOCKER_", "PYSWARM_"))}
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return {**variables, "PATH": path, "DOCKER_HOST": host, "PYSWARM_HOST": host, "DOCKER_CONFIG": "/nonexistent"}


def installed_client(folder: Path) -> list[str]:
    """Returns the command of a client that starts like an installed one. The checkout's own first loads the import
    hook of an editable installation, which users do not have."""
    venv.create(folder, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    (packages / "pyswarm.pth").write_text(f"{ROOT / '.links'}\n{sysconfig.get_path('purelib')}\n")
    return [str(folder / "bin" / "python"), str(Path(sys.executable).with_name("pyswarm"))]


def bench_clients(cluster: Cluster, repeat: int) -> dict[str, Any]:
    """Measures wall and processor time of ``service ls`` with some services, for both clients in turn."""
    with tempfile.TemporaryDirectory() as folder:
        return _compare(cluster, repeat, {"pyswarm": installed_client(Path(folder)), "docker": ["docker"]})


def _compare(cluster: Cluster, repeat: int, commands: dict[str, list[str]]) -> dict[str, Any]:
    for number in range(SERVICES):
        spec = {
            "Name": f"listed{number}",
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest"}},
            "Mode": {"Replicated": {"Replicas": 0}},
        }
        cluster.request("POST", "/services/create", spec)
    variables = environment(f"unix://{cluster.lab.socket(cluster.ask)}")
    took: dict[str, list[float]] = {"pyswarm": [], "docker": []}
    cpu: dict[str, list[float]] = {"pyswarm": [], "docker": []}
    for _ in range(10 * repeat):
        for program, samples in took.items():
            started, spent = time.monotonic(), _children_cpu_s()
            done = subprocess.run(
                [*commands[program], "service", "ls"], capture_output=True, text=True, check=True, env=variables
            )
            samples.append(time.monotonic() - started)
            cpu[program].append(_children_cpu_s() - spent)
            if done.stdout.count("listed") != SERVICES:
                raise SystemExit(f"{program} service ls: {done.stdout}")
    for number in range(SERVICES):
        cluster.request("DELETE", f"/services/listed{number}")
    medians = {program: statistics.median(samples) for program, samples in took.items()}
    return {
        "pyswarm_ms": round(1000 * medians["pyswarm"]),
        "docker_ms": round(1000 * medians["docker"]),
        "ratio": round(medians["pyswarm"] / medians["docker"], 2),
        "pyswarm_cpu_ms": round(1000 * statistics.median(cpu["pyswarm"])),
        "docker_cpu_ms": round(1000 * statistics.median(cpu["docker"])),
    }


def _children_cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
