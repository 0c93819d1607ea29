"""What users and their applications do to a swarm in a month, each as one step that is repeated."""

import http.client
import json
import secrets
import ssl
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from endurance.project import Books
from endurance.repeating import Activity
from support.laptop import Laptop
from support.volume_commands import pyswarm

from pyswarm.overlay.linux.netns import entered

DOMAIN = "books.example.org"
CRASHING = ("--name=crashing", "--restart-delay=2s", "busybox:latest", "sh", "-c", "echo failed; sleep 3; exit 3")
#: A project that has a new name each time, and one of everything that the swarm keeps something for.
_PREVIEW = """
services:
  web:
    image: busybox:latest
    command: [sh, -c, "trap exit TERM; httpd -f -h /www & wait"]
    ports: ["{port}:80"]
    secrets: [key]
    configs: [settings]
    volumes: ["data:/data"]
    deploy: {{labels: {{pyswarm.domain: {name}.test, pyswarm.domain.port: "80"}}}}
volumes:
  data: {{labels: {{pyswarm.size: 256M, pyswarm.backup-every: "0"}}}} # its backups would stay for a week
secrets:
  key: {{file: ./compose.yaml}}
configs:
  settings: {{file: ./compose.yaml}}
"""
_VIEWS = (
    *("session", "changes", "nodes", "services", "tasks", "history", "audit?since=1m"),
    *(f"pyswarm/{view}" for view in ("status", "usage", "volumes", "backups", "operations", "domains")),
)
#: Only ends what hangs, so it is long enough for a busy machine.
_TIMEOUT_S = 120.0


class Users:
    """The customers, developers and operators of a project that has a domain."""

    def __init__(self, project: Books, laptop: Laptop, dashboard_url: str) -> None:
        assert project.https
        self._project, self._cluster, self._https, self._laptop = project, project.cluster, project.https, laptop
        self._dashboard = urlsplit(dashboard_url)
        self._previews = 0
        self._told_crashes = 0
        self._seen: set[str] = set()
        certificates = Path(laptop.env["DOCKER_CERT_PATH"])
        self._tls = ssl.create_default_context(cafile=certificates / "ca.pem")
        self._tls.load_cert_chain(certificates / "cert.pem", certificates / "key.pem")

    def activities(self) -> list[Activity]:
        """The pauses keep the load of the whole lab near one processor."""
        return [
            Activity("HTTPS requests", 0.1, self._visit),
            Activity("builds with a rolling update", 10, lambda _: self._project.deploy()),
            Activity("projects deployed and removed", 8, self._preview),
            Activity("crashed tasks", 10, lambda _: self._new_tasks("crashing", "failed")),
            Activity("saved logs read", 15, self._read_saved_logs),
            Activity("crashes counted in the timeline", 15, self._count_told_crashes),
            Activity("scheduled jobs", 15, lambda _: self._new_tasks("books_report", "complete")),
            Activity("scheduled backups", 15, lambda _: self._count_new(self._backups("schedule"))),
            Activity("backups made and removed", 25, self._back_up),
            Activity("renewals of the domain's certificate", 10, self._renew_domain),
            Activity("dashboard sessions", 4, self._open_dashboard),
            Activity("API connections over TLS", 0.2, self._call_api),
            Activity("event and log streams dropped", 1.5, self._drop_streams),
            Activity("commands in containers", 7, self._exec),
        ]

    def _pyswarm(self, *argv: str) -> str:
        return pyswarm(self._cluster, *argv)

    def _visit(self, number: int) -> None:
        reply = self._https.get(self._cluster.hosts[number % len(self._cluster.hosts)], f"/content?visit={number}")
        assert reply.status == http.client.OK, f"status {reply.status}"

    def _preview(self, _number: int) -> None:
        """The name changes only after a removal, so that a failed step leaves nothing that looks like a leak."""
        name, file = f"preview{self._previews}", self._laptop.home / "compose.yaml"
        file.write_text(_PREVIEW.format(name=name, port=10000 + self._previews % 10000))
        compose = ("compose", f"--project-name={name}", f"--file={file}")
        try:
            self._pyswarm(*compose, "up")
        finally:
            self._pyswarm(*compose, "down", "--volumes")
            self._previews += 1

    def _count_new(self, ids: Iterable[str]) -> int:
        new = set(ids) - self._seen
        self._seen |= new
        return len(new)

    def _new_tasks(self, service: str, state: str) -> int:
        return self._count_new(task.id for task in self._cluster.tasks(service) if task.state == state)

    def _read_saved_logs(self, _number: int) -> int:
        """Counts the crashes whose logs only ``--since`` shows."""
        logs = ("service", "logs", "--raw")
        with_saved = self._pyswarm(*logs, "--since=1h", "crashing").count("failed")
        return max(with_saved - self._pyswarm(*logs, "crashing").count("failed"), 0)

    def _count_told_crashes(self, _number: int) -> int:
        lines = map(str.split, self._pyswarm("timeline", "--format={{.Kind}} {{.Count}}", "crashing").splitlines())
        before, self._told_crashes = self._told_crashes, sum(int(n) for kind, n in lines if kind == "crash")
        return self._told_crashes - before

    def _backups(self, trigger: str) -> list[str]:
        listed = self._pyswarm("backup", "ls", "--format={{.ID}} {{.Trigger}}", "books_sized").splitlines()
        return [line.split()[0] for line in listed if trigger in line]

    def _back_up(self, _number: int) -> None:
        self._pyswarm("volume", "backup", "books_sized")
        self._pyswarm("backup", "rm", *self._backups("manual"))

    def _renew_domain(self, _number: int) -> None:
        before = self._https.get("h1", "/content").certificate
        self._pyswarm("domain", "renew", DOMAIN)
        self._https.wait_served(self._cluster.hosts, "/content", other_than=before)

    def _open_dashboard(self, _number: int) -> None:
        """Asks for what the page's views show, then leaves a log and a shell open as a closed tab does."""
        headers = {"Authorization": f"Bearer {self._dashboard.fragment.removeprefix('token=')}"}

        def connect() -> closing[http.client.HTTPConnection]:
            return self._connect(http.client.HTTPConnection(self._dashboard.netloc, timeout=_TIMEOUT_S))

        with connect() as connection:
            for path in ("/", *(f"/api/{view}" for view in _VIEWS)):
                _ask(connection, "GET", path, headers=headers).read()
        shell = json.dumps({"Target": "books_ledger", "Command": "sh"})
        for method, path, body in (("GET", "/api/logs?stack=books", None), ("POST", "/api/shell", shell)):
            with connect() as connection, _ask(connection, method, path, body=body, headers=headers) as response:
                assert response.readline()

    def _connect_to_api(self) -> closing[http.client.HTTPConnection]:
        address = urlsplit(self._laptop.env["DOCKER_HOST"]).netloc
        return self._connect(http.client.HTTPSConnection(address, timeout=_TIMEOUT_S, context=self._tls))

    def _connect(self, connection: http.client.HTTPConnection) -> closing[http.client.HTTPConnection]:
        """Connects from the laptop."""
        with entered(f"/run/netns/{self._cluster.lab.netns('sw')}"):
            connection.connect()
        return closing(connection)

    def _call_api(self, _number: int) -> None:
        with self._connect_to_api() as connection:
            _ask(connection, "GET", secrets.choice(("/services", "/nodes", "/networks", "/info"))).read()

    def _drop_streams(self, _number: int) -> int:
        paths = ("/events", "/services/books_web/logs?follow=1&stdout=1&stderr=1&tail=1")
        for path in paths:
            with self._connect_to_api() as connection:
                _ask(connection, "GET", path).close()
        return len(paths)

    def _exec(self, _number: int) -> None:
        self._laptop.run("pyswarm", "service", "exec", "books_ledger", "true")


def _ask(connection: http.client.HTTPConnection, method: str, path: str, **parts: Any) -> http.client.HTTPResponse:
    connection.request(method, path, **parts)
    response = connection.getresponse()
    assert response.status == http.client.OK, f"{path}: status {response.status}: {response.read(200)!r}"
    return response
