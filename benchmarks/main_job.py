"""Measures the main job, each figure over a floor from the same run. Prints one JSON document.

Timings on shared machines are noisy, so ratios within a run are compared, and medians of repetitions.
"""

import argparse
import json
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

import clients  # noqa: E402 - the folders above are not packages
import mesh  # noqa: E402
import names  # noqa: E402 - the folders above are not packages
import traffic  # noqa: E402
from servicebench.floor import DirectContainers  # noqa: E402
from servicebench.lost import lose_worker  # noqa: E402
from servicebench.operations import NETWORK, create_service, make_network, remove_service  # noqa: E402
from storebench.figures import cpu_s, log, median  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.lab import Lab  # noqa: E402

REPLICAS = 30


def bench_create(cluster: Cluster, repeat: int) -> dict[str, Any]:
    """Times the creation of a service, and that of as many containers made directly through the engines."""
    ours, floor = [], []
    for number in range(repeat):
        ours.append(create_service(cluster, "many", REPLICAS))
        remove_service(cluster, "many")
        directly = DirectContainers(cluster, "floor", REPLICAS, gateway=True)
        floor.append(directly.create())
        directly.remove()
        log(f"create {number}: service {ours[-1]:.2f} s, engines directly {floor[-1]:.2f} s")
    return {
        "service_s": median(ours),
        "floor_s": median(floor),
        "ratio": round(statistics.median(ours) / statistics.median(floor), 2),
    }


def bench_failover(cluster: Cluster, repeat: int) -> dict[str, Any]:
    """Kills the leader's manager, and measures the time to the next acknowledged write through another manager."""
    samples = []
    for number in range(repeat):
        leader = cluster.leader()
        writer = next(h for h in cluster.managers if h != leader)
        cluster.ask = writer
        pid = cluster.processes(leader)["manager"]
        started = time.monotonic()
        subprocess.run(["kill", "-KILL", str(pid)], check=True)
        attempt = 0
        while True:
            attempt += 1
            body = {"Name": f"f{number}x{attempt}", "Driver": "overlay", "CheckDuplicate": True}
            try:
                status, answer = cluster.request("POST", "/networks/create", body)
            except OSError:
                continue
            if status == 201:
                samples.append(time.monotonic() - started)
                cluster.request("DELETE", f"/networks/{answer['Id']}")
                break
        log(f"failover {number}: {samples[-1]:.2f} s")
        while not _whole(cluster):
            time.sleep(0.2)
    return {"seconds": median(samples), "all": [round(s, 2) for s in samples], "aim_s": 1.5}


def _whole(cluster: Cluster) -> bool:
    try:
        nodes = cluster.nodes()
    except (AssertionError, OSError):
        return False
    managers = [n for n in nodes if n.get("ManagerStatus")]
    return all(n["Status"]["State"] == "ready" for n in nodes) and all(
        n["ManagerStatus"]["Reachability"] == "reachable" for n in managers
    )


def bench_lost_worker(cluster: Cluster) -> dict[str, Any]:
    """Cuts off a worker, and measures the time until its tasks run elsewhere."""
    cluster.ask = "h1"
    took_s, moving = lose_worker(cluster)
    return {"seconds": round(took_s, 2), "tasks_on_the_lost_worker": moving, "aim_s": 8.0}


def bench_resources(cluster: Cluster, seconds: float = 20.0) -> dict[str, Any]:
    """Measures memory (PSS) and CPU of each kind of process on the leader's host while the cluster is idle."""
    host = cluster.leader()
    pids = cluster.processes(host)
    before = {name: cpu_s(pid) for name, pid in pids.items()}
    time.sleep(seconds)
    return {
        name: {
            "pss_mib": round(_pss_kib(pid) / 1024, 1),
            "idle_cpu_percent": round(100 * (cpu_s(pid) - before[name]) / seconds, 2),
        }
        for name, pid in pids.items()
    }


def _pss_kib(pid: int) -> int:
    found = re.search(r"^Pss:\s+(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)
    return int(found.group(1)) if found else 0


def main() -> None:
    """Measures everything on a lab of its own and prints it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument(
        "--only",
        choices=(
            "create",
            "network",
            "names",
            "vip",
            "mesh",
            "failover",
            "lost",
            "resources",
            "clients",
        ),
    )
    args = parser.parse_args()
    results: dict[str, Any] = {}
    with Lab("bench") as lab:
        lab.down()
        lab.up(4)
        cluster = Cluster(lab, hosts=4, managers=3)
        cluster.form()
        make_network(cluster)
        steps: dict[str, Callable[[], dict[str, Any]]] = {
            "resources": lambda: bench_resources(cluster),
            "create": lambda: bench_create(cluster, args.repeat),
            "network": lambda: traffic.bench_network(cluster, NETWORK, args.repeat),
            "names": lambda: names.bench_names(cluster, NETWORK, args.repeat),
            "vip": lambda: names.bench_vip(cluster, NETWORK, args.repeat),
            "mesh": lambda: mesh.bench_mesh(cluster, args.repeat),
            "clients": lambda: clients.bench_clients(cluster, args.repeat),
            "failover": lambda: bench_failover(cluster, args.repeat),
            "lost": lambda: bench_lost_worker(cluster),
        }
        for name, step in steps.items():
            if args.only in (None, name):
                log(f"measuring: {name}")
                results[name] = step()
    print(json.dumps(results, indent=2))


if __name__ == "__main__":
    main()
