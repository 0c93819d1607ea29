"""The project of ``compose.yaml``, its user's work during a round, and the checks that all of it still works."""

import http.client
import io
import itertools
import tarfile
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from support.cluster import Cluster, RunningTask
from support.env import wait_until
from support.lab import LabFailure
from support.outside import Outside
from support.requester import TIMEOUT_S
from support.visitors import Clients, Visit
from support.volume_commands import pyswarm, wait_for_operations

PORT, PASSING_PORT, NEW_PORT = 8080, 8081, 8082
WEB, LEDGER, NETWORK = "books_web", "books_ledger", "books_default"
VOLUMES = ("books_plain", "books_sized")
WEB_REPLICAS = 3
_FILE = str(Path(__file__).with_name("compose.yaml"))
_SERVER = ("--init", "busybox:latest", "sh", "-c", "echo up | tee /index.html; exec httpd -f")
_REQUEST_INTERVAL_S = 0.3
#: The pause of each activity after a command, which leaves the processors to other tests.
_PAUSE_S = 12.0
#: A user would interrupt a command after this time.
_PATIENCE_S = 45
_STEP_TIMEOUT_S = 120.0


class Books:
    """A Compose project whose web servers store an ID for each request in two volumes."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._lab = cluster, cluster.lab
        self.clients = Clients(cluster, PORT, _REQUEST_INTERVAL_S)
        #: How many commands of each activity have succeeded and failed.
        self.commands = Counter[tuple[str, bool]]()
        self._releases = itertools.count()
        #: The IDs of the backups that have succeeded, with their volumes and the times at which they began.
        self._backups: dict[str, tuple[str, float]] = {}
        self._configs: list[str] = []

    def deploy(self) -> None:
        """Deploys a new release, and waits until its tasks have replaced the earlier ones."""
        self._lab.sh("h1", *self._up_command())

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Runs updates, changes of ports and backups side by side during the block. Their commands may fail."""
        stop = threading.Event()

        def repeat(activity: Callable[[int], None], pause_s: float) -> None:
            for number in itertools.count():
                activity(number)
                if stop.wait(pause_s):
                    return

        activities = (self._update, self._change_ports, self._back_up, self._store_and_read)
        with ThreadPoolExecutor(len(activities) + 1) as pool:
            running = [pool.submit(repeat, activity, _PAUSE_S) for activity in activities]
            running.append(pool.submit(repeat, self._ask_gateway, _REQUEST_INTERVAL_S))
            try:
                yield
            finally:
                stop.set()
        for activity in running:
            activity.result()

    def wait_served(self) -> None:
        """Waits until all tasks run, and the port of each host stores a request. It repairs nothing."""
        self._cluster.wait_running(LEDGER, 1, _STEP_TIMEOUT_S)
        self._cluster.wait_running(WEB, WEB_REPLICAS, _STEP_TIMEOUT_S)

        def all_answer() -> bool:
            last = self.clients.since(began_s)[-WEB_REPLICAS * len(self._cluster.hosts) :]
            return len(last) == WEB_REPLICAS * len(self._cluster.hosts) and all(map(_stored_id, last))

        began_s = time.monotonic()
        wait_until(all_answer, _STEP_TIMEOUT_S, "every host stores requests", interval_s=0.5)

    def check_new_service(self) -> None:
        """Checks the network, name, port, logs and exec of a new service on all hosts, and removes the service."""
        cluster, hosts = self._cluster, self._cluster.hosts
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
        # A backup goes on after its command was interrupted.
        wait_for_operations(self._cluster, _STEP_TIMEOUT_S)
        for volume in VOLUMES:
            began_s = time.monotonic()
            self._backups[pyswarm(self._cluster, "volume", "backup", volume).split()[-1]] = (volume, began_s)

    def check_data(self, most_backups: int) -> None:
        """Checks that the swarm has all that it has confirmed: the IDs in the volumes, the configs and the
        backups. Each of the last ``most_backups`` backups must have the IDs that were confirmed before it began.
        """
        cluster, confirmed = self._cluster, self._confirmed_before(time.monotonic())
        (task,) = cluster.running(LEDGER)
        for directory in ("plain", "sized"):
            stored = cluster.inside(task.node, task.container, "cat", f"/{directory}/ids").stdout.split()
            assert not confirmed - set(stored), f"the volume {directory} has lost IDs"
        assert not set(self._configs) - {config["Spec"]["Name"] for config in cluster.get("/configs")}
        listed = pyswarm(cluster, "backup", "ls", "--quiet").split()
        assert not self._backups.keys() - set(listed), "backups are gone"
        for backup, (volume, began_s) in list(self._backups.items())[-most_backups:]:
            lacking = self._confirmed_before(began_s) - self._ids_in(backup)
            assert not lacking, f"the backup {backup} of {volume} lacks {len(lacking)} IDs"

    def answers_since(self, moment_s: float) -> dict[str, bool]:
        """Returns whether each service has answered any request that has ended after this moment."""
        visits = [visit for visit in self.clients.since(moment_s - TIMEOUT_S) if visit.ended_s > moment_s]
        return {WEB: any(not visit.error for visit in visits), LEDGER: any(map(_stored_id, visits))}

    def requests(self) -> Counter[bool]:
        """Returns how many requests were stored, and how many have failed."""
        return Counter(bool(_stored_id(visit)) for visit in self.clients.since(0))

    def _confirmed_before(self, moment_s: float) -> set[str]:
        return {_stored_id(visit) for visit in self.clients.since(0) if visit.ended_s < moment_s} - {""}

    def _ids_in(self, backup: str) -> set[str]:
        with tempfile.TemporaryDirectory() as directory:
            pyswarm(self._cluster, "backup", "download", backup, "--output", f"{directory}/backup.tar")
            with tarfile.open(f"{directory}/backup.tar") as archive:
                (member,) = (member for member in archive if Path(member.name).name == "ids")
                return set((archive.extractfile(member) or io.BytesIO()).read().decode().split())

    def _reaches_peers(self, task: RunningTask) -> bool:
        peers = self._cluster.lookup(task, "tasks.new")
        pages = (self._cluster.fetch(task.node, task.container, target) for target in ("new", *peers))
        return len(peers) == len(self._cluster.hosts) and all(pages)

    def _answers(self, host: str, port: int) -> bool:
        return bool(Outside(self._lab).get(self._lab.ip(host), port))

    def _is_cleaned_up(self, host: str) -> bool:
        running = [found["Name"] for found in self._cluster.containers(host).values() if found["State"]["Running"]]
        has_ports = any(self._answers(host, port) for port in (PASSING_PORT, NEW_PORT))
        return not has_ports and all(name.startswith("/books_") for name in running)

    def _up_command(self) -> tuple[str, ...]:
        return (
            "env",
            f"RELEASE={next(self._releases)}",
            "pyswarm",
            "compose",
            "--file",
            _FILE,
            "up",
            "--pull=never",
        )

    def _try(self, activity: str, number: int, *argv: str) -> str | None:
        """Runs a command on the managers in turn. Returns its output, or None if it has failed."""
        host = self._cluster.managers[number % len(self._cluster.managers)]
        done = self._lab.sh(host, "timeout", str(_PATIENCE_S), *argv, check=False)
        if "Traceback" in done.stderr:
            raise LabFailure(f"the client has crashed: {argv}\n{done.stderr}")
        self.commands[activity, done.returncode == 0] += 1
        return done.stdout if done.returncode == 0 else None

    def _update(self, number: int) -> None:
        self._try("updates", number, *self._up_command())

    def _change_ports(self, number: int) -> None:
        if number % 2:
            self._try("ports", number, "pyswarm", "service", "rm", "passing")
        else:
            options = ("--name=passing", f"--network={NETWORK}", f"--publish={PASSING_PORT}:80")
            self._try(
                "ports", number, "pyswarm", "service", "create", "-d", "--no-resolve-image", *options, *_SERVER
            )

    def _back_up(self, number: int) -> None:
        volume, began_s = VOLUMES[number % len(VOLUMES)], time.monotonic()
        if output := self._try("backups", number, "pyswarm", "volume", "backup", volume):
            self._backups[output.split()[-1]] = (volume, began_s)

    def _ask_gateway(self, number: int) -> None:
        """Sends a request that a gateway passes on to its engine."""
        host, status = self._cluster.hosts[number % len(self._cluster.hosts)], 0
        with suppress(OSError, http.client.HTTPException):
            status, _ = self._cluster.request("GET", "/images/busybox/json", host=host)
        self.commands["API calls", status == http.client.OK] += 1

    def _store_and_read(self, number: int) -> None:
        if self._try("others", number, "pyswarm", "config", "create", f"note-{number}", _FILE):
            self._configs.append(f"note-{number}")
        reads = (("service", "logs", WEB), ("service", "exec", LEDGER, "true"), ("status",), ("ps",))
        self._try("others", number, "pyswarm", *reads[number % len(reads)])


def _stored_id(visit: Visit) -> str:
    """Returns the ID that a request has stored, or an empty text if it has failed."""
    return visit.page.removeprefix("stored ") if visit.page.startswith("stored ") else ""
