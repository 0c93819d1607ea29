"""Measures how long many nodes take to join at once, and to follow when the root certificate is replaced."""

import asyncio
import time
from typing import Any

from storebench.child import BenchProcess
from storebench.figures import cpu_s
from support.cluster import Cluster
from support.lab import Lab

from servicebench.heartbeats import until_all_are_heard

ROTATION_LIMIT_S = 300.0


async def bench_certificates(count: int) -> dict[str, Any]:
    """Measures how long ``count`` simulated nodes take to join one manager at once, and to follow a rotation of
    the root certificate. Makes and removes its own lab.
    """
    with Lab("bcert") as lab:
        await asyncio.to_thread(lab.down)
        await asyncio.to_thread(lab.up, 1)
        cluster = Cluster(lab, hosts=1, managers=1)
        await asyncio.to_thread(cluster.form)
        return await _measure(cluster, count)


def line(found: dict[str, Any]) -> str:
    """Returns the result as a line for people."""
    return (
        f"certificates: {found['agents']} nodes join at once in {found['joined_in_s']} s, and have a new root "
        f"{found['rotated_in_s']} s after 'swarm ca --rotate'"
    )


async def _measure(cluster: Cluster, count: int) -> dict[str, Any]:
    lab, host = cluster.lab, cluster.ask
    token = lab.sh(host, "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    root = next(iter(lab.datadir.glob(f"{host}/**/certs/ca.crt")))
    agents = BenchProcess("agents", lab.ip(host), token, str(root), netns=lab.netns(host), program="services.py")
    try:
        await agents.start()
        await agents.ask("open", count=count, at_once=True)
        await until_all_are_heard(agents, count)
        client_s, began_s = cpu_s(agents.pid), time.monotonic()
        rotate = ("pyswarm", "swarm", "ca", "--rotate", "--quiet")
        await asyncio.to_thread(lab.sh, host, *rotate, timeout_s=ROTATION_LIMIT_S)
        rotated_in_s = round(time.monotonic() - began_s, 1)
        client_s = round(cpu_s(agents.pid) - client_s, 1)
        shown = lab.sh(host, "pyswarm", "node", "ls", "--format", "{{.TLSStatus}}").stdout.split("\n")
        seen = await agents.ask("look")
    finally:
        await agents.kill()
    return {
        "agents": seen["connected"],
        "joined_in_s": seen["joined_in_s"],
        "rotated_in_s": rotated_in_s,
        "nodes_with_the_new_root": shown.count("Ready"),
        "processor_s_of_all_agents": client_s,
    }
