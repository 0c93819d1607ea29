"""The services that the chores disturb, and what it means that these services have recovered."""

import time
from itertools import product
from pathlib import Path

from support.cluster import Cluster, RunningTask
from support.env import wait_until
from support.outside import Outside
from support.visitors import Clients
from support.volume_commands import pyswarm

PORT = 8083
RECOVERY_TIMEOUT_S = 60.0
PAGE, CRASHER, REPORT = "books_page", "books_crasher", "books_report"
CRASHER_NETWORK = "books_lonely"


class Upkeep:
    """The project's web server and crashing task on each host, and its scheduled job."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab = cluster, cluster.lab
        self.clients = Clients(cluster, PORT)
        self.outside = Outside(cluster.lab)

    def begin_crashes(self) -> None:
        for host in self.cluster.hosts:
            (self._data(host) / "crash").touch()
        with self.clients.running():
            self.wait_recovered()

    def process_of(self, service: str, host: str) -> int:
        """Returns the pid of the service's running container on a host, or 0 if there is no such container."""
        for container in self.cluster.containers(host).values():
            if container["Name"].startswith(f"/{service}.") and container["State"]["Running"]:
                return int(container["State"]["Pid"])
        return 0

    def crasher_subnet(self) -> str:
        return str(self.cluster.get(f"/networks/{CRASHER_NETWORK}")["IPAM"]["Config"][0]["Subnet"])

    def run_job(self) -> RunningTask:
        """Runs the scheduled job as if its time had come, and returns its task once that has completed."""
        earlier = {task.id for task in self.cluster.tasks(REPORT)}
        pyswarm(self.cluster, "service", "update", "--detach", "--force", REPORT)

        def completed() -> list[RunningTask]:
            tasks = self.cluster.tasks(REPORT)
            return [task for task in tasks if task.state == "complete" and task.id not in earlier]

        return wait_until(completed, RECOVERY_TIMEOUT_S, "the scheduled job completes")[0]

    def wait_recovered(self) -> None:
        """Waits until all of the project works on all hosts. It only observes, and so repairs nothing."""
        hosts = self.cluster.hosts
        starts = {host: self.starts(host) for host in hosts}
        self.wait_served_by(hosts, time.monotonic())
        self.cluster.wait_ready()
        wait_until(self._replicas_reach_everything, RECOVERY_TIMEOUT_S, "page reaches its peers and the outside")
        for host in hosts:
            self.wait_for_start(host, starts[host])

    def wait_served_by(self, servers: list[str], since_s: float) -> None:
        """Waits until the port of every host has led to the replica on each of ``servers`` after ``since_s``."""
        ways = set(product(self.cluster.hosts, servers))
        wait_until(
            lambda: ways <= {(visit.host, visit.page) for visit in self.clients.since(since_s)},
            RECOVERY_TIMEOUT_S,
            f"every host leads to the replicas on {', '.join(servers)}",
        )

    def starts(self, host: str) -> int:
        """Returns how often the crashing task has started on a host. Fails if its volume has lost its data."""
        assert (self._data(host) / "crash").exists(), f"the volume on {host} has lost its data"
        return (self._data(host) / "starts").stat().st_size

    def wait_for_start(self, host: str, starts: int) -> None:
        """Waits until the crashing task has started on a host more often than ``starts`` times."""
        wait_until(lambda: self.starts(host) > starts, RECOVERY_TIMEOUT_S, f"the crashing task restarts on {host}")

    def _data(self, host: str) -> Path:
        return self.lab.datadir / host / "engine/volumes/books_data/_data"

    def _replicas_reach_everything(self) -> bool:
        tasks = self.cluster.running(PAGE)
        requests = [f"timeout 3 wget -qO- http://{name}/" for name in ("page", *(task.addr for task in tasks))]
        script = " && ".join([*requests, f"ping -c1 -W1 {self.outside.addr}"])
        codes = [self.cluster.inside(task.node, task.container, "sh", "-c", script).returncode for task in tasks]
        return codes == [0] * len(self.cluster.hosts)
