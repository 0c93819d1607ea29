"""A real manager and gateway on a lab host, with simulated nodes in one other process."""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

from servicebench.operations import must, spec_of
from storebench.figures import log
from support.cluster import Cluster
from support.dashboard import dashboard_of

REPLICAS = 10
SERVICES_PER_STACK = 10
#: At the usual rate, both ends of all heartbeats would take a large share of a small machine.
HEARTBEAT = "30s"
SETUP_LIMIT_S = 900.0
SETUP_POLL_S = 3.0


class LargeSwarm:
    """A swarm of one real manager and many simulated nodes, with as many services as nodes. The manager's own host
    has no tasks.
    """

    def __init__(self, cluster: Cluster, nodes: int, process: subprocess.Popen[str]) -> None:
        self.cluster = cluster
        self.services = [f"stack{number // SERVICES_PER_STACK}_app{number:04}" for number in range(nodes)]
        self.pids = cluster.processes(cluster.ask)
        self._process = process
        self._answer()

    def ask(self, what: str, **details: Any) -> Any:
        """Sends a request to the process of the simulated nodes, and returns the answer. ``BenchProcess`` is not
        used because it needs an event loop, and Playwright occupies the thread's.
        """
        print(json.dumps({"what": what, **details}), file=self._process.stdin, flush=True)
        return self._answer()

    def _answer(self) -> Any:
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise SystemExit("the process of the simulated nodes ended")
        return json.loads(line)

    def dashboard(self) -> AbstractContextManager[str]:
        """Starts a ``pyswarm dashboard``, and gives its URL."""
        return dashboard_of(self.cluster.lab, self.cluster.ask)

    @contextmanager
    def failing(self, per_s: float) -> Iterator[None]:
        """Makes ``per_s`` tasks fail each second during the block. The swarm restarts them."""
        lost_before = self.ask("keep failing", per_s=per_s)["lost"]
        yield
        if lost := self.ask("keep failing", per_s=0)["lost"] - lost_before:
            log(f"the machine is too busy: nodes have lost {lost} sessions")

    def fill(self) -> None:
        """Creates the services once all nodes are there, and waits until all tasks run."""
        count = len(self.services)
        _wait_for(count, "nodes", lambda: self.ask("look")["connected"])
        for name in self.services:
            spec = spec_of(name, REPLICAS, Labels={"com.docker.stack.namespace": name.partition("_")[0]})
            del spec["TaskTemplate"]["Networks"]
            must(self.cluster, "POST", "/services/create", spec)
        get = self.cluster.get
        _wait_for(count * REPLICAS, "tasks", lambda: get("/pyswarm/status")["Summary"]["Tasks"]["Running"])
        _wait_for(count, "services with usage", lambda: len(get("/pyswarm/usage")["Services"]))


def _wait_for(wanted: int, what: str, count: Callable[[], int]) -> None:
    began_s = time.monotonic()
    while (found := count()) < wanted:
        if time.monotonic() - began_s > SETUP_LIMIT_S:
            raise SystemExit(f"only {found} of {wanted} {what} within {SETUP_LIMIT_S:g} s")
        time.sleep(SETUP_POLL_S)
    log(f"{found} {what} after {time.monotonic() - began_s:.0f} s")


@contextmanager
def large_swarm(nodes: int) -> Iterator[LargeSwarm]:
    """Yields a swarm with ``nodes`` simulated nodes and running services on a new lab, and removes the lab
    afterwards.
    """
    with Cluster.on_a_new_lab("bmon", hosts=1, managers=1) as cluster:
        lab, host = cluster.lab, cluster.ask
        lab.sh(host, "pyswarm", "swarm", "update", f"--dispatcher-heartbeat={HEARTBEAT}")
        lab.sh(host, "pyswarm", "node", "update", "--availability=pause", host)
        token = lab.sh(host, "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
        root = next(lab.datadir.glob(f"{host}/**/certs/ca.crt"))
        script = Path(__file__).resolve().parents[1] / "monitoring.py"
        enter = ("nsenter", f"--net=/run/netns/{lab.netns(host)}", sys.executable)
        command = (*enter, script, "nodes", lab.ip(host), token, root, str(nodes))
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                swarm = LargeSwarm(cluster, nodes, process)
                swarm.fill()
                yield swarm
            finally:
                process.kill()
