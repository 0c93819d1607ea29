"""Measures what a published port costs: the rate of connections from outside, compared with the rate to a server
on a host itself.
"""

import statistics
from typing import Any

from names import ACCEPTOR, connections_per_s, namespace_of, start_in
from support.cluster import Cluster
from support.env import wait_until

PORT, DIRECT = 7080, 7180


def bench_mesh(cluster: Cluster, repeat: int) -> dict[str, Any]:
    """Measures connections per second from outside: to a published port on the task's host, to that port on
    another host, and to a plain server on a host.

    The connections follow one another, so the time that each takes is compared.
    """
    lab = cluster.lab
    idle = ("sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")
    ports = [port for number in range(repeat) for port in (PORT + 2 * number, PORT + 2 * number + 1)]
    publish = [word for port in ports for word in ("-p", f"{port}:{port}")]
    lab.sh(
        cluster.ask, "pyswarm", "service", "create", "-d", "--name", "published", *publish, "busybox:latest", *idle
    )
    (task,) = cluster.wait_running("published", 1)
    behind = namespace_of(cluster, task)
    other = next(host for host in cluster.hosts if host != task.node)
    outside, beside = f"/run/netns/{lab.netns('sw')}", f"/run/netns/{lab.netns(other)}"
    rates: dict[str, list[float]] = {"direct": [], "local_task": [], "remote_task": []}
    for number in range(repeat):
        ways = (
            ("direct", beside, lab.ip(other), DIRECT + number),
            ("local_task", behind, lab.ip(task.node), PORT + 2 * number),
            ("remote_task", behind, lab.ip(other), PORT + 2 * number + 1),
        )
        for way, place, addr, port in ways:
            # Each round has a port of its own, as earlier connections leave ports behind that would slow the
            # search for a free one.
            server = start_in(place, ACCEPTOR, str(port))
            try:
                rates[way].append(connections_per_s(outside, addr, port))
            finally:
                server.kill()
                server.wait()
    cluster.request("DELETE", "/services/published")
    wait_until(lambda: not cluster.started_at(task.node), 30, "its task has ended")
    medians = {name: statistics.median(found) for name, found in rates.items()}
    return {
        **{f"{name}_per_s": round(rate) for name, rate in medians.items()},
        "local_ratio": round(medians["local_task"] / medians["direct"], 2),
        "remote_ratio": round(medians["remote_task"] / medians["direct"], 2),
    }
