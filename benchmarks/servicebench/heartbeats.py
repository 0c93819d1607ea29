"""Measures what a manager does all day: many agents send heartbeats, and nothing else happens."""

import asyncio
import re
import time
from pathlib import Path

from lab import api
from storebench.child import BenchProcess
from storebench.figures import cpu_s, log, rss_mib
from support.cluster import Cluster
from support.lab import Lab

from servicebench.table import SampleTable

ALONE_S = 10.0
SETTLE_S = 10.0
OPEN_LIMIT_S = 180.0
POLL_S = 1.0
SECONDS = 30.0


async def bench_heartbeats(count: int) -> SampleTable:
    """Measures the processor use of a manager that gets heartbeats from ``count`` simulated agents. Makes and
    removes its own lab.
    """
    with Lab("bbeat") as lab:
        await asyncio.to_thread(lab.down)
        await asyncio.to_thread(lab.up, 1)
        cluster = Cluster(lab, hosts=1, managers=1)
        await asyncio.to_thread(cluster.form)
        return await _measure(cluster, count)


async def _measure(cluster: Cluster, count: int) -> SampleTable:
    lab, host = cluster.lab, cluster.ask
    token = lab.sh(host, "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    root = next(iter(lab.datadir.glob(f"{host}/**/certs/ca.crt")))
    await asyncio.sleep(SETTLE_S)
    alone = await _percent(cluster, ALONE_S)
    log(f"no agents but the host's own: {alone}")
    agents = BenchProcess("agents", lab.ip(host), token, str(root), netns=lab.netns(host), program="services.py")
    try:
        await agents.start()
        await agents.ask("open", count=count)
        await until_all_are_heard(agents, count)
        await asyncio.sleep(SETTLE_S)
        lost = (await agents.ask("look"))["lost"]
        before, client_s = _heartbeats(cluster), cpu_s(agents.pid)
        busy = await _percent(cluster, SECONDS)
        answered = _heartbeats(cluster) - before
        client = round(100 * (cpu_s(agents.pid) - client_s) / SECONDS, 1)
        seen = await agents.ask("look")
    finally:
        await agents.kill()
    log(f"percent of a core: {busy}, and {client} for all agents")
    measured = SampleTable()
    measured.add("Connected agents", "pyswarm", seen["connected"])
    measured.add("Sessions that were lost", "pyswarm", seen["lost"] - lost)
    measured.add("Heartbeats in a second", "pyswarm", answered / SECONDS)
    measured.add("Share of a core that the manager uses", "pyswarm", busy["manager"], "%")
    measured.add("The same without these agents", "pyswarm", alone["manager"], "%")
    measured.add("Resident memory of the manager", "pyswarm", rss_mib(cluster.processes(host)["manager"]), "MiB")
    return measured


async def until_all_are_heard(agents: BenchProcess, count: int) -> None:
    """Waits until ``count`` agents have sessions. On a busy machine some never do, so it gives up after
    ``OPEN_LIMIT_S``, and logs how many have.
    """
    until_s = time.monotonic() + OPEN_LIMIT_S
    seen = await agents.ask("look")
    while seen["connected"] < count and time.monotonic() < until_s:
        await asyncio.sleep(POLL_S)
        seen = await agents.ask("look")
    log(f"{seen['connected']} of {count} agents have sessions, {seen['lost']} sessions were lost")


async def _percent(cluster: Cluster, seconds: float) -> dict[str, float]:
    pids = cluster.processes(cluster.ask)
    before = {name: cpu_s(pid) for name, pid in pids.items()}
    await asyncio.sleep(seconds)
    return {name: round(100 * (cpu_s(pid) - before[name]) / seconds, 1) for name, pid in pids.items()}


def _heartbeats(cluster: Cluster) -> float:
    """Returns how many heartbeats the manager has answered since it started."""
    socket = next(iter(Path(cluster.socket(cluster.ask)).parent.glob("manager*.sock")))
    text = str(api.request(str(socket), "GET", "/metrics")[1])
    found = re.search(r"^pyswarm_dispatcher_heartbeats_total (\S+)", text, re.MULTILINE)
    return float(found.group(1)) if found else 0.0
