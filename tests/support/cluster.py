"""A pyswarm cluster on a lab, as tests and benchmarks drive it."""

import http.client
import json
import re
import subprocess
import urllib.parse
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import pytest
from lab import api

from pyswarm.cli.provision.plan import ProvisionOptions, init_request
from support.env import require_binary, require_root, wait_until
from support.lab import VERB_LIMIT_S, Lab, LabFailure

#: The option of ``swarm init`` for a test whose subject the default schedule of backups would disturb.
NO_DEFAULT_BACKUPS = "--volume-backup-every=0"


@dataclass(frozen=True)
class RunningTask:
    """A task as Docker's API shows it."""

    id: str
    name: str
    node: str
    state: str
    desired: str
    addr: str
    container: str
    err: str


class Cluster:
    """Forms and queries a pyswarm cluster on a lab's hosts. The first ``managers`` hosts are managers, the others
    workers.

    Requests go to the host named in ``ask``, at first h1.
    """

    def __init__(self, lab: Lab, hosts: int, managers: int) -> None:
        self.lab = lab
        self.hosts = [f"h{i}" for i in range(1, hosts + 1)]
        self.managers = self.hosts[:managers]
        self.ask = "h1"
        self._sockets: dict[str, str] = {}
        self._hostnames: dict[str, str] = {}

    @classmethod
    @contextmanager
    def on_a_new_lab(
        cls, prefix: str, hosts: int, managers: int, *, options: Sequence[str] = (), default_backups: bool = True
    ) -> Iterator[Self]:
        """Makes a lab with a cluster, and takes it down afterwards. ``options`` are options of ``lab up``."""
        require_root()
        require_binary("docker", "dockerd", "etcd", "nft")
        with Lab(prefix) as lab:
            lab.down()
            lab.up(hosts, *options)
            cluster = cls(lab, hosts, managers)
            cluster.form(*(() if default_backups else (NO_DEFAULT_BACKUPS,)))
            yield cluster

    def form(self, *init_options: str) -> None:
        """Runs ``swarm init`` on h1 and ``swarm join`` on the others."""
        lab = self.lab
        lab.sh("h1", "pyswarm", "swarm", "init", "--advertise-addr", lab.ip("h1"), *init_options)
        self._join_others()

    def create(self, *, encrypted: bool | None = None) -> None:
        """Forms the swarm with the request that ``swarm create`` sends when it is given no option but perhaps
        ``--encrypted``.
        """
        body = init_request(ProvisionOptions(managers=len(self.managers), encrypted=encrypted), self.lab.ip("h1"))
        status, answer = api.request(self.socket("h1"), "POST", "/swarm/init", body, VERB_LIMIT_S)
        assert status == http.client.OK, answer
        self._join_others()

    def _join_others(self) -> None:
        lab = self.lab
        for host in self.hosts[1:]:
            role = "manager" if host in self.managers else "worker"
            token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", role).stdout.strip()
            lab.sh(host, "pyswarm", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
        self.wait_ready()

    def wait_ready(self) -> None:
        """Waits until every host is a node, and ready."""
        wait_until(
            lambda: [n["Status"]["State"] for n in self.nodes()] == ["ready"] * len(self.hosts),
            30,
            "every node is ready",
        )

    def metrics(self, host: str) -> str:
        """Returns a host's metrics, as Prometheus reads them."""
        return self.lab.sh(host, "curl", "-sf", "-m", "5", "http://127.0.0.1:9323/metrics").stdout

    def has_session(self, host: str) -> bool:
        """Returns whether a host's agent has a session with the leader. A new leader calls nodes ready before
        that.
        """
        return "pyswarm_agent_session_connected 1.0\n" in self.metrics(host)

    def etcdctl(self, *argv: str) -> str:
        """Runs etcdctl on h1's member, with h1's certificate."""
        certs = self.lab.datadir / "h1" / "pyswarm" / "certs"
        tls = (f"--cacert={certs}/ca.crt", f"--cert={certs}/node.crt", f"--key={certs}/node.key")
        endpoint = f"--endpoints=https://{self.lab.ip('h1')}:2379"
        return self.lab.sh("h1", "etcdctl", endpoint, *tls, *argv).stdout

    def wait_etcd(self) -> None:
        """Waits until every manager's member of the swarm's etcd votes, some seconds after the swarm is formed.

        Before that, the loss of a host may stop etcd.
        """
        voting = f"pyswarm_etcd_members {float(len(self.managers))}\n"
        wait_until(
            lambda: voting in self.metrics(self.leader() or self.ask), 60, "every manager's etcd votes", 0.3
        )

    def socket(self, host: str) -> str:
        """Returns the socket on which a host serves the cluster's API.

        Asks the lab only once, as that starts a process.
        """
        if host not in self._sockets:
            self._sockets[host] = self.socket_of(host)
        return self._sockets[host]

    def socket_of(self, host: str) -> str:
        """Returns the path of a host's API socket, without caching. A subclass overrides it to use another
        socket.
        """
        return self.lab.socket(host)

    def processes(self, host: str) -> dict[str, int]:
        """Returns the pids of pyswarm's processes on a host, by name."""
        run = Path(self.lab.socket(host)).parent
        found = {}
        for name in ("pyswarmd", "gateway", "manager", "etcd"):
            with suppress(FileNotFoundError, ValueError):  # the file is empty for a moment when a process starts
                found[name] = int((run / f"{name}.pid").read_text())
        return found

    def get(self, path: str, host: str = "") -> Any:
        """Sends a GET to a host's socket. Raises AssertionError for any status but 200."""
        status, answer = api.request(self.socket(host or self.ask), "GET", path)
        assert status == http.client.OK, f"GET {path}: {status} {answer}"
        return answer

    def request(self, method: str, path: str, body: object = None, host: str = "") -> tuple[int, Any]:
        """Sends a request to a host's socket."""
        return api.request(self.socket(host or self.ask), method, path, body)

    def nodes(self) -> list[dict[str, Any]]:
        found = list(self.get("/nodes"))
        self._hostnames = {node["ID"]: node["Description"]["Hostname"] for node in found}
        return found

    def node_state(self, host: str) -> str:
        """Returns the state of a host, such as ``ready`` or ``down``."""
        return next(str(n["Status"]["State"]) for n in self.nodes() if n["Description"]["Hostname"] == host)

    def leader(self) -> str:
        """Returns the host whose manager leads, or an empty text while there is none."""
        try:
            for node in self.nodes():
                if node.get("ManagerStatus", {}).get("Leader"):
                    return str(node["Description"]["Hostname"])
        except (AssertionError, OSError):
            pass
        return ""

    def have_lead(self, host: str) -> None:
        """Makes a host's manager the leader, by killing other leaders until it is elected. The founder usually
        leads, but another manager may have been elected while the machine was busy.
        """

        def leads() -> bool:
            leader = self.leader()
            if leader not in ("", host):
                self.lab.kill(leader, "manager")
            return leader == host

        wait_until(leads, 60, f"{host} leads", interval_s=1.0)

    def tasks(self, service: str, **filters: str) -> list[RunningTask]:
        """Returns the tasks of a service that match the filters."""
        wanted = {"service": [service], **{k.replace("_", "-"): [v] for k, v in filters.items()}}
        listed = self.get(f"/tasks?filters={urllib.parse.quote(json.dumps(wanted))}")
        if any(t.get("NodeID") and not self._hostnames.get(t["NodeID"]) for t in listed):
            self.nodes()
        return [
            RunningTask(
                id=t["ID"],
                name=f"{service}.{t.get('Slot', 0)}",
                node=self._hostnames.get(t.get("NodeID", ""), ""),
                state=t["Status"]["State"],
                desired=t["DesiredState"],
                addr=_address(t),
                container=t["Status"].get("ContainerStatus", {}).get("ContainerID", ""),
                err=t["Status"].get("Err", ""),
            )
            for t in listed
        ]

    def running(self, service: str) -> list[RunningTask]:
        """Returns the tasks that should run and do."""
        return [t for t in self.tasks(service, desired_state="running") if t.state == "running"]

    def wait_running(self, service: str, count: int, timeout_s: float = 60) -> list[RunningTask]:
        """Waits until exactly ``count`` tasks should run and do."""

        def settled() -> list[RunningTask]:
            tasks = self.tasks(service, desired_state="running")
            return tasks if len(tasks) == count and all(t.state == "running" for t in tasks) else []

        if count == 0:
            wait_until(
                lambda: not self.tasks(service, desired_state="running"), timeout_s, f"no task of {service}"
            )
            return []
        try:
            return wait_until(settled, timeout_s, f"{count} running tasks of {service}")
        except pytest.fail.Exception:
            for command in (("ps", "--no-trunc"), ("why",)):
                print(self.lab.sh(self.ask, "pyswarm", "service", *command, service, check=False).stdout)
            raise

    def fetch(self, host: str, container: str, addr: str, timeout_s: int = 3) -> str:
        """Sends an HTTP request from inside a container, through the overlay.

        Returns an empty text when it fails.
        """
        done = self.inside(host, container, "timeout", str(timeout_s), "wget", "-q", "-O-", f"http://{addr}/")
        return done.stdout if done.returncode == 0 else ""

    def lookup(self, task: RunningTask, name: str) -> set[str]:
        """Returns the addresses that a name has inside a task's container; none when the name is unknown."""
        done = self.inside(task.node, task.container, "timeout", "10", "nslookup", name)
        answer = done.stdout.partition("Name:")[2]
        return set(re.findall(r"Address(?: \d+)?:\s*(\d+\.\d+\.\d+\.\d+)", answer))

    def inside(self, host: str, container: str, *argv: str) -> subprocess.CompletedProcess[str]:
        """Runs a command in a container's namespaces, at a fraction of the cost of ``docker exec``.

        Fails if the container does not run.
        """
        found = self._engine_says(host, f"/containers/{container}/json")
        pid = found["State"]["Pid"] if found else 0
        if not pid:
            return subprocess.CompletedProcess(argv, 1, "", f"{container} does not run on {host}")
        enter = ("nsenter", "-t", str(pid), "-m", "-u", "-i", "-n", "-p", "--", *argv)
        return subprocess.run(enter, capture_output=True, text=True, timeout=60, check=False)

    def containers(self, host: str) -> dict[str, dict[str, Any]]:
        """Returns the task containers on an engine, running or not, by id."""
        chosen = urllib.parse.quote(json.dumps({"label": ["com.docker.swarm.task.id"]}))
        listed = self._engine_says(host, f"/containers/json?all=1&filters={chosen}")
        # Other containers inherit the label from an image that was committed from a task's container.
        of_tasks = [row for row in listed if f"/{row['Labels'].get('com.docker.swarm.task.name')}" in row["Names"]]
        found = [self._engine_says(host, f"/containers/{row['Id']}/json") for row in of_tasks]
        return {container["Id"]: container for container in found if container}

    def _engine_says(self, host: str, path: str) -> Any:
        """Sends a GET to a host's own engine.

        Returns None for what is gone, such as a container removed since it was listed.
        """
        try:
            status, answer = api.request(self.lab.engine(host), "GET", path)
        except OSError as exc:
            raise LabFailure(f"the engine of {host} does not answer: {exc}") from exc
        assert status in (http.client.OK, http.client.NOT_FOUND), f"GET {path}: {status} {answer}"
        return answer if status == http.client.OK else None

    def starts_of(self, service: str) -> dict[str, str]:
        """Returns when each container of a service was started.

        Containers of other services may still be stopping.
        """
        starts = {c: at for host in self.hosts for c, at in self.started_at(host).items()}
        return {task.container: starts[task.container] for task in self.running(service)}

    def started_at(self, host: str) -> dict[str, str]:
        """Returns when each running task container was started. If that is unchanged, nothing restarted it."""
        return {i: c["State"]["StartedAt"] for i, c in self.containers(host).items() if c["State"]["Running"]}


def _address(task: dict[str, Any]) -> str:
    attachments = task.get("NetworksAttachments") or []
    return attachments[0]["Addresses"][0].partition("/")[0] if attachments else ""
