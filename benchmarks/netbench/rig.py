"""Two hosts made of namespaces, each with the overlay as the daemon runs it.

With them, more containers can be measured than a machine can run.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.overlay_net import Net, OverlayHost, Space, three_hosts

BENCHMARKS = Path(__file__).resolve().parents[1]
#: The addresses of the containers on the first and the second host.
A, B = "10.50.0.11", "10.50.0.12"


class TwoHosts:
    """Two hosts with a container each: ``a`` on ``one`` and ``b`` on ``two``. ``pid`` is a process in ``a``."""

    def __init__(self, net: Net, pid: int, a: Space, b: Space) -> None:
        self.net = net
        self.one, self.two, self.bare = net.hosts
        self.pid = pid
        self.a, self.b = a, b


@contextmanager
def rig() -> Iterator[TwoHosts]:
    """Yields two hosts with a container each and a third, bare host, and removes them afterwards."""
    with three_hosts() as net:
        a, b = net.container(net.hosts[0], A), net.container(net.hosts[1], B)
        process = subprocess.Popen(a.inside("sleep", "infinity"))
        try:
            yield TwoHosts(net, process.pid, a, b)
        finally:
            process.kill()
            process.wait()


def netns(space: Space) -> str:
    """Returns the file that stands for a namespace."""
    return f"/var/run/netns/{space.name}"


def run_in(host: OverlayHost, program: str, *arguments: str) -> str:
    """Runs a program of this folder in a host's namespace and returns what it prints."""
    path = str(Path(__file__).with_name(program))
    done = subprocess.run(
        host.inside(sys.executable, path, *arguments),
        env={**os.environ, "PYTHONPATH": str(BENCHMARKS)},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    return done.stdout
