"""The project of ``compose.yaml``, its user's everyday work, and the checks that all of it still works."""

import itertools
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from endurance.ledger import LEDGER, Ledger, stored_id
from endurance.repeating import Activity, repeating
from injection.injector import InjectedSwarm
from support.cluster import RunningTask
from support.env import wait_until
from support.https import HttpsClient
from support.outside import Outside
from support.repository import ROOT
from support.requester import TIMEOUT_S
from support.visitors import Clients
from support.volume_commands import pyswarm

from pyswarm.common.types.operation import OperationState

PORT, PASSING_PORT, NEW_PORT = 8080, 8081, 8082
WEB, NETWORK = "books_web", "books_default"
VOLUMES = ("books_plain", "books_sized")
WEB_REPLICAS = 3
#: Where the samples of the calm phase are kept, and the logs of a phase that has failed.
KEPT = ROOT / ".lab" / "endurance"
_HERE = Path(__file__).parent
_SERVER = ("--init", "busybox:latest", "sh", "-c", "echo up | tee /index.html; exec httpd -f")
_REQUEST_INTERVAL_S = 0.3
#: The pause of each activity after a command, which leaves the processors to other tests.
_PAUSE_S = 12.0
#: A user would interrupt a command after this time.
_PATIENCE_S = 45
_STEP_TIMEOUT_S = 120.0
#: This only ends a hang, so it is long enough for a busy machine.
_DEPLOY_TIMEOUT_S = 600.0


class Books:
    """A Compose project whose web servers store an ID for each request in two volumes. ``overrides`` are the names
    of further Compose files, and ``https`` is a client of the domain that such a file gives to the project.
    """

    def __init__(self, cluster: InjectedSwarm, *overrides: str, https: HttpsClient | None = None) -> None:
        self.cluster, self.lab, self.https = cluster, cluster.lab, https
        self._clients = Clients(cluster, PORT, _REQUEST_INTERVAL_S)
        self.ledger = Ledger(cluster, self._clients)
        self._files = [f"--file={_HERE / name}" for name in ("compose.yaml", *overrides)]
        self._releases = itertools.count()

    def deploy(self) -> None:
        """Deploys a new release, and waits until its tasks have replaced the earlier ones."""
        self.lab.sh("h1", *self._up_command(), timeout_s=_DEPLOY_TIMEOUT_S)

    @contextmanager
    def phase(self, seed: int) -> Iterator[None]:
        """Sends requests to the project during the block. Afterwards the project must be served, and have all that
        the ledger lists. After a failure, the status is printed and the logs are kept.
        """
        print(f"ENDURANCE_SEED={seed}", flush=True)
        self.lab.mend(self.cluster.hosts)  # An earlier phase may have failed in the middle of a fault.
        try:
            with self._clients.running():
                self.wait_served()
                yield
                self.wait_served()
            self.ledger.check()
        except (Exception, pytest.fail.Exception):
            script = "timeout 20 pyswarm status; timeout 20 pyswarm stack ps --no-trunc books"
            print(self.lab.sh("h1", "sh", "-c", script, check=False).stdout)
            kept = KEPT / self.lab.prefix
            for host, files in self.cluster.files.items():
                shutil.copytree(files.directory, kept / host, dirs_exist_ok=True)
                shutil.copy(self.lab.datadir / host / "pyswarmd.log", kept / host)
            print(f"the logs of the daemons and of the faults are in {kept}", flush=True)
            raise

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Runs updates, changes of ports, backups, reads and writes side by side during the block."""
        activities = [
            Activity("updates", _PAUSE_S, self._update),
            Activity("changes of ports", _PAUSE_S, self._change_ports),
            Activity("backups", _PAUSE_S, self._back_up),
            Activity("reads", _PAUSE_S, self._read),
            Activity("calls of the engine's API", _REQUEST_INTERVAL_S, self._ask_gateway),
        ]
        with self.ledger.writing(len(self.cluster.managers), _PAUSE_S / 2), repeating(activities):
            yield

    def wait_served(self) -> None:
        """Waits until all tasks run, and the port of each host stores a request. It repairs nothing."""
        self.cluster.wait_running(LEDGER, 1, _STEP_TIMEOUT_S)
        self.cluster.wait_running(WEB, WEB_REPLICAS, _STEP_TIMEOUT_S)

        def all_answer() -> bool:
            last = self._clients.since(began_s)[-WEB_REPLICAS * len(self.cluster.hosts) :]
            return len(last) == WEB_REPLICAS * len(self.cluster.hosts) and all(map(stored_id, last))

        began_s = time.monotonic()
        wait_until(all_answer, _STEP_TIMEOUT_S, "every host stores requests", interval_s=0.5)
        if self.https:
            self.https.wait_served(self.cluster.hosts, "/content")

    def check_new_service(self) -> None:
        """Checks the network, name, port, logs and exec of a new service on all hosts, and removes the service."""
        cluster, hosts = self.cluster, self.cluster.hosts
        pyswarm(cluster, "network", "create", "--driver=overlay", "new")
        options = ("--name=new", "--mode=global", "--network=new", f"--publish={NEW_PORT}:80")
        pyswarm(cluster, "service", "create", "--detach", "--no-resolve-image", *options, *_SERVER)
        tasks = cluster.wait_running("new", len(hosts), _STEP_TIMEOUT_S)
        for task in tasks:
            wait_until(partial(self._reaches_peers, task), _STEP_TIMEOUT_S, f"{task.node} reaches all tasks")
            wait_until(partial(self._answers, task.node, NEW_PORT), _STEP_TIMEOUT_S, f"{task.node} has the port")
        assert pyswarm(cluster, "service", "logs", "--raw", "new").split() == ["up"] * len(hosts)
        assert pyswarm(cluster, "service", "exec", LEDGER, "echo", "inside") == "inside"
        passing = pyswarm(cluster, "service", "ls", "--quiet", "--filter=name=passing").split()
        pyswarm(cluster, "service", "rm", "new", *passing)
        for host in hosts:
            wait_until(partial(self._is_cleaned_up, host), _STEP_TIMEOUT_S, f"the services are gone from {host}")

    def back_up_all(self) -> None:
        """Backs up each volume, after the backups that were begun during the faults have ended."""
        # A backup goes on after its command was interrupted. Scheduled operations may leave no idle moment.
        begun = self._running_operations()
        wait_until(
            lambda: not begun & self._running_operations(), _STEP_TIMEOUT_S, "the operations have ended", 0.5
        )
        for volume in VOLUMES:
            wait_until(partial(self._is_backed_up, volume), _STEP_TIMEOUT_S, f"{volume} is free for a backup")

    def _running_operations(self) -> set[str]:
        return {
            op["ID"] for op in self.cluster.get("/pyswarm/operations") if not OperationState(op["State"]).ended
        }

    def _is_backed_up(self, volume: str) -> bool:
        """Backs up a volume. Returns False if another operation uses the volume, and raises any other failure."""
        began_s = time.monotonic()
        done = self.lab.sh("h1", "pyswarm", "volume", "backup", volume, check=False)
        if done.returncode == 0:
            self.ledger.backups[done.stdout.split()[-1]] = began_s
        assert done.returncode == 0 or "is in progress" in done.stderr, done.stderr
        return done.returncode == 0

    def answers_since(self, moment_s: float) -> dict[str, bool]:
        """Returns whether each service has answered any request that has ended after this moment."""
        visits = [visit for visit in self._clients.since(moment_s - TIMEOUT_S) if visit.ended_s > moment_s]
        return {WEB: any(not visit.error for visit in visits), LEDGER: any(map(stored_id, visits))}

    def _reaches_peers(self, task: RunningTask) -> bool:
        peers = self.cluster.lookup(task, "tasks.new")
        pages = (self.cluster.fetch(task.node, task.container, target) for target in ("new", *peers))
        return len(peers) == len(self.cluster.hosts) and all(pages)

    def _answers(self, host: str, port: int) -> bool:
        return bool(Outside(self.lab).get(self.lab.ip(host), port))

    def _is_cleaned_up(self, host: str) -> bool:
        running = [found["Name"] for found in self.cluster.containers(host).values() if found["State"]["Running"]]
        has_ports = any(self._answers(host, port) for port in (PASSING_PORT, NEW_PORT))
        return not has_ports and all(name.startswith("/books_") for name in running)

    def _up_command(self) -> tuple[str, ...]:
        return ("env", f"RELEASE={next(self._releases)}", "pyswarm", "compose", *self._files, "up", "--pull=never")

    def _run(self, number: int, *argv: str) -> str:
        """Runs a command on the managers in turn, and returns its output."""
        host = self.cluster.managers[number % len(self.cluster.managers)]
        return self.lab.sh(host, "timeout", str(_PATIENCE_S), *argv).stdout

    def _update(self, number: int) -> None:
        self._run(number, *self._up_command(), "--no-build", "web", "ledger")

    def _change_ports(self, number: int) -> None:
        if number % 2:
            self._run(number, "pyswarm", "service", "rm", "passing")
        else:
            options = ("--name=passing", f"--network={NETWORK}", f"--publish={PASSING_PORT}:80")
            self._run(number, "pyswarm", "service", "create", "-d", "--no-resolve-image", *options, *_SERVER)

    def _back_up(self, number: int) -> None:
        volume, began_s = VOLUMES[number % len(VOLUMES)], time.monotonic()
        self.ledger.backups[self._run(number, "pyswarm", "volume", "backup", volume).split()[-1]] = began_s

    def _ask_gateway(self, number: int) -> None:
        """Sends a request that a gateway passes on to its engine."""
        self.cluster.get("/images/busybox/json", self.cluster.hosts[number % len(self.cluster.hosts)])

    def _read(self, number: int) -> None:
        reads = (
            ("service", "logs", WEB),
            ("service", "exec", LEDGER, "true"),
            ("status",),
            ("stack", "ps", "books"),
        )
        self._run(number, "pyswarm", *reads[number % len(reads)])
