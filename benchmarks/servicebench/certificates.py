"""Measures how long many nodes take to join at once, and to follow when the root certificate is replaced."""

import asyncio
import time

from storebench.child import BenchProcess
from storebench.figures import cpu_s
from support.cluster import Cluster
from support.lab import Lab

from servicebench.heartbeats import until_all_are_heard
from servicebench.table import SampleTable

ROTATION_LIMIT_S = 300.0


async def bench_certificates(count: int) -> SampleTable:
    """Measures how long ``count`` simulated nodes take to join one manager at once, and to follow a rotation of
    the root certificate. Makes and removes its own lab.
    """
    with Lab("bcert") as lab:
        await asyncio.to_thread(lab.down)
        await asyncio.to_thread(lab.up, 1)
        cluster = Cluster(lab, hosts=1, managers=1)
        await asyncio.to_thread(cluster.form)
        return await _measure(cluster, count)


async def _measure(cluster: Cluster, count: int) -> SampleTable:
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
    measured = SampleTable()
    measured.add(f"Joining {seen['connected']} nodes at once", "pyswarm", seen["joined_in_s"], "s")
    measured.add(f"Rotating the root certificate of {shown.count('Ready')} nodes", "pyswarm", rotated_in_s, "s")
    measured.add("Processor time of the simulated nodes for the rotation", "pyswarm", client_s, "s")
    return measured
