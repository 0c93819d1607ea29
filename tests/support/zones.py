"""A lab's swarm with a DNS zone."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.bind import KEY, ZONE, Bind, bind
from support.cluster import Cluster
from support.env import wait_until
from support.outside import Outside


@contextmanager
def zone_at_bind(cluster: Cluster, directory: Path) -> Iterator[Bind]:
    """Runs BIND and lets the swarm manage its zone during the block, and yields the server. BIND runs on the lab's
    switch, where it outlives every host.
    """
    lab = cluster.lab
    with bind(directory / "bind", Outside(lab).addr, lab.netns("sw")) as server:
        (directory / "key").write_text(KEY)
        lab.sh(cluster.ask, "pyswarm", "secret", "create", "dns-key", str(directory / "key"))
        try:
            for host in cluster.hosts:
                lab.sh(
                    cluster.ask,
                    "pyswarm",
                    "node",
                    "update",
                    f"--label-add=pyswarm.public-addr={lab.ip(host)}",
                    host,
                )
            options = ("--provider=rfc2136", f"--server={server.server}", "--secret=dns-key")
            lab.sh(cluster.ask, "pyswarm", "domain", "zone", "add", ZONE, *options)
            yield server
        finally:
            undo = [("domain", "zone", "rm", ZONE), ("secret", "rm", "dns-key")]
            labels = ("--label-rm=pyswarm.public-addr", "--availability=active")
            for argv in (*undo, *(("node", "update", *labels, host) for host in cluster.hosts)):
                lab.sh(cluster.ask, "pyswarm", *argv, check=False)


def wait_named(cluster: Cluster, server: Bind, name: str, hosts: list[str], timeout_s: float = 30) -> None:
    addrs = set(map(cluster.lab.ip, hosts))
    wait_until(lambda: server.lookup(name) == addrs, timeout_s, f"{name} has the addresses of {hosts}")
