"""Measures commits over RPC, for pyswarm and etcd in turn, and failover after the leader's end."""

import asyncio
import os
import signal
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

from storebench.child import BenchProcess, in_turn
from storebench.clusters import Etcd, Identities, Managers, described
from storebench.figures import log, medians

OUTSTANDING = (1, 32, 256)
SECONDS = 3.0
#: The aimed ratio of pyswarm's throughput to etcd's, by the number of writers.
AIMS = {1: 1.0, 256: 1.5}
SETTLE_S = 1.0


async def bench_commits(disk: Path, repeat: int) -> dict[str, Any]:
    """Measures write throughput and latency of etcd and of pyswarm's store, with and without RPC. They take turns,
    so that noise affects all alike.
    """
    with tempfile.TemporaryDirectory(dir=disk) as made:
        folder, identities = Path(made), Identities()
        managers, etcd = Managers(folder, identities), Etcd(folder, identities)
        identities.save(folder / "client")
        client = BenchProcess("client", str(folder / "client"))
        try:
            await managers.start()
            await etcd.start()
            await client.start()
            return await _compare(managers, etcd, client, repeat)
        finally:
            await client.kill()
            await etcd.stop()
            await managers.stop()


async def _compare(managers: Managers, etcd: Etcd, client: BenchProcess, repeat: int) -> dict[str, Any]:
    result: dict[str, Any] = {"setup": described()}
    leader, their_addr = await managers.leader(), await etcd.leader(client)
    our_addr = managers.addrs[leader]
    for outstanding in OUTSTANDING:
        ways = {
            "etcd": (client, {"addr": their_addr, "through": "etcd"}),
            "ours": (client, {"addr": our_addr, "through": "store", "stream": True}),
            "ours_unary": (client, {"addr": our_addr, "through": "store", "stream": False}),
            "rpc_without_work": (client, {"addr": our_addr, "through": "nothing", "stream": True}),
            "rpc_without_work_unary": (client, {"addr": our_addr, "through": "nothing", "stream": False}),
            "ours_in_process": (leader, {"through": "store"}),
            "ours_in_process_log_only": (leader, {"through": "raft"}),
        }
        rounds = await in_turn(ways, repeat, outstanding, SECONDS, f"{outstanding} outstanding")
        found: dict[str, Any] = {way: medians(figures) for way, figures in rounds.items()}
        pairs = zip(rounds["ours"], rounds["etcd"], strict=True)
        found["ratio"] = round(statistics.median(a["ops_per_s"] / b["ops_per_s"] for a, b in pairs), 2)
        if outstanding in AIMS:
            found["aim"] = AIMS[outstanding]
        result[f"outstanding_{outstanding}"] = found
    return result


async def bench_failover(disk: Path, repeat: int) -> dict[str, Any]:
    """Measures the time from the leader's end to the next acknowledged write at another member.

    The leader is killed, so that its address refuses connections, or frozen, so that it is silent like a host
    without power.
    """
    with tempfile.TemporaryDirectory(dir=disk) as made:
        managers = Managers(Path(made), Identities())
        found: dict[str, Any] = {"rounds": repeat, "aim_s": 1.0}
        try:
            await managers.start()
            for how, end in (("killed", signal.SIGKILL), ("silent", signal.SIGSTOP)):
                gaps_s = [await _failover_s(managers, end) for _ in range(repeat)]
                log(f"{how}: {' '.join(f'{gap_s:.2f}' for gap_s in gaps_s)} s")
                found[how] = {"median_s": round(statistics.median(gaps_s), 3), "max_s": round(max(gaps_s), 3)}
        finally:
            await managers.stop()
    return found


async def _failover_s(managers: Managers, end: signal.Signals) -> float:
    """Ends the leader and starts it again. Returns for how long nobody could write."""
    await managers.leader()
    # Two members elect a leader before the third is connected, and one member alone cannot replace it.
    await asyncio.sleep(SETTLE_S)
    leader = await managers.leader()
    asked = [asyncio.ensure_future(member.ask("write")) for member in managers.members if member is not leader]
    began = time.time()
    os.kill(leader.pid, end)
    written_at = min(float(answer["at"]) for answer in await asyncio.gather(*asked) if answer)
    await leader.kill()
    await leader.start()
    return written_at - began
