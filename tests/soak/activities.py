"""What users and their applications do to a swarm in a month, each as one step that is repeated."""

import http.client
import json
import math
import secrets
import ssl
from collections.abc import Callable, Iterable
from contextlib import closing
from itertools import count, cycle
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from support.https import HttpsClient
from support.laptop import Laptop
from support.shop import Shop

from pyswarm.overlay.linux.netns import entered

DOMAIN = "shop.example.org"
#: Added to the shop's own file. Its health checks are less frequent, as they would take most of a processor.
OVERRIDE = f"""
services:
  db: {{healthcheck: {{interval: 10s}}}}
  worker: {{healthcheck: {{interval: 10s}}}}
  web:
    healthcheck: {{interval: 10s}}
    deploy: {{labels: {{pyswarm.domain: {DOMAIN}}}}}
  report:
    image: busybox:latest
    command: [echo, done]
    labels: {{pyswarm.schedule: "* * * * *"}}
volumes:
  data:
    labels: {{pyswarm.backup-every: 1m, pyswarm.backup-keep: "3"}}
"""
CRASHING = ("--name=crashing", "--restart-delay=5s", "busybox:latest", "sh", "-c", "echo failed; sleep 5; exit 3")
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


class Activity(NamedTuple):
    """``step`` raises if it fails. It returns how often the thing has happened, or None for once."""

    name: str
    pause_s: float
    step: Callable[[], int | None]
    #: The share of the run after which it is no longer begun.
    until_share: float = math.inf


class Users:
    """The customers, developers and operators of a shop that runs."""

    def __init__(self, shop: Shop, https: HttpsClient, laptop: Laptop, dashboard_url: str) -> None:
        self._shop, self._https, self._laptop = shop, https, laptop
        self._cluster = shop.cluster
        self._dashboard = urlsplit(dashboard_url)
        self._hosts = cycle(shop.cluster.hosts)
        self._versions = count(2)
        self._previews = 0
        self._told_crashes = 0
        self._seen: set[str] = set()
        certificates = Path(laptop.env["DOCKER_CERT_PATH"])
        self._tls = ssl.create_default_context(cafile=certificates / "ca.pem")
        self._tls.load_cert_chain(certificates / "cert.pem", certificates / "key.pem")

    def activities(self) -> list[Activity]:
        """The pauses keep the load of the whole lab near one processor."""
        return [
            Activity("HTTPS requests", 0.3, self._visit),
            Activity("orders", 1, self._order),
            Activity("builds with a rolling update", 30, self._release),
            Activity("projects deployed and removed", 25, self._preview),
            Activity("crashed tasks", 15, lambda: self._new_tasks("crashing", "failed")),
            Activity("saved logs read", 30, self._read_saved_logs),
            Activity("crashes counted in the timeline", 30, self._count_told_crashes),
            Activity("scheduled jobs", 30, lambda: self._new_tasks("shop_report", "complete")),
            Activity("scheduled backups", 30, lambda: self._count_new(self._backups("schedule"))),
            Activity("backups made and removed", 70, self._back_up),
            Activity("renewals of the domain's certificate", 25, self._renew_domain),
            # Only early on: a manager restarts with its new certificate, which would hide its leaks.
            Activity("renewals of all nodes' certificates", 30, self._rotate_ca, until_share=0.1),
            Activity("dashboard sessions", 10, self._open_dashboard),
            Activity("API connections over TLS", 0.5, self._call_api),
            Activity("event and log streams dropped", 4, self._drop_streams),
            Activity("commands in containers", 20, self._exec),
        ]

    def _pyswarm(self, *argv: str) -> str:
        return self._shop.run("pyswarm", *argv)

    def _visit(self) -> None:
        reply = self._https.get(next(self._hosts), f"/?visit={secrets.token_hex(4)}")
        assert reply.status == http.client.OK, f"status {reply.status}"

    def _order(self) -> None:
        self._shop.request(next(self._hosts), "POST", "/orders", f"item={secrets.token_hex(8)}")

    def _release(self) -> None:
        self._shop.set_version(f"{next(self._versions)}.0")
        self._shop.compose("up")

    def _preview(self) -> None:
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

    def _read_saved_logs(self) -> int:
        """Counts the crashes whose logs only ``--since`` shows."""
        logs = ("service", "logs", "--raw")
        with_saved = self._pyswarm(*logs, "--since=1h", "crashing").count("failed")
        return max(with_saved - self._pyswarm(*logs, "crashing").count("failed"), 0)

    def _count_told_crashes(self) -> int:
        lines = map(str.split, self._pyswarm("timeline", "--format={{.Kind}} {{.Count}}", "crashing").splitlines())
        before, self._told_crashes = self._told_crashes, sum(int(n) for kind, n in lines if kind == "crash")
        return self._told_crashes - before

    def _backups(self, trigger: str) -> list[str]:
        listed = self._pyswarm("backup", "ls", "--format={{.ID}} {{.Trigger}}", "shop_data").splitlines()
        return [line.split()[0] for line in listed if trigger in line]

    def _back_up(self) -> None:
        self._pyswarm("volume", "backup", "shop_data")
        self._pyswarm("backup", "rm", *self._backups("manual"))

    def _renew_domain(self) -> None:
        before = self._https.get("h1", "/health").certificate
        self._pyswarm("domain", "renew", DOMAIN)
        self._https.wait_served(self._cluster.hosts, "/health", other_than=before)

    def _rotate_ca(self) -> None:
        self._pyswarm("swarm", "ca", "--rotate")

    def _open_dashboard(self) -> None:
        """Asks for what the page's views show, then leaves a log and a shell open as a closed tab does."""
        headers = {"Authorization": f"Bearer {self._dashboard.fragment.removeprefix('token=')}"}

        def connect() -> closing[http.client.HTTPConnection]:
            return closing(http.client.HTTPConnection(self._dashboard.netloc, timeout=_TIMEOUT_S))

        with connect() as connection:
            for path in ("/", *(f"/api/{view}" for view in _VIEWS)):
                _ask(connection, "GET", path, headers=headers).read()
        shell = json.dumps({"Target": "shop_db", "Command": "sh"})
        for method, path, body in (("GET", "/api/logs?stack=shop", None), ("POST", "/api/shell", shell)):
            with connect() as connection, _ask(connection, method, path, body=body, headers=headers) as response:
                assert response.readline()

    def _connect_to_api(self) -> closing[http.client.HTTPSConnection]:
        address = urlsplit(self._laptop.env["DOCKER_HOST"]).netloc
        connection = http.client.HTTPSConnection(address, timeout=_TIMEOUT_S, context=self._tls)
        with entered(f"/run/netns/{self._cluster.lab.netns('sw')}"):
            connection.connect()
        return closing(connection)

    def _call_api(self) -> None:
        with self._connect_to_api() as connection:
            _ask(connection, "GET", secrets.choice(("/services", "/nodes", "/networks", "/info"))).read()

    def _drop_streams(self) -> int:
        paths = ("/events", "/services/shop_web/logs?follow=1&stdout=1&stderr=1&tail=1")
        for path in paths:
            with self._connect_to_api() as connection:
                _ask(connection, "GET", path).close()
        return len(paths)

    def _exec(self) -> None:
        self._laptop.run("pyswarm", "service", "exec", "shop_db", "true")


def _ask(connection: http.client.HTTPConnection, method: str, path: str, **parts: Any) -> http.client.HTTPResponse:
    connection.request(method, path, **parts)
    response = connection.getresponse()
    assert response.status == http.client.OK, f"{path}: status {response.status}: {response.read(200)!r}"
    return response
