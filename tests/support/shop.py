"""Runs ``examples/shop`` on a cluster as its README says: builds it, deploys it, takes orders and checks them."""

import http.client
import json
import re
import secrets
import shutil
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from typing import Any

from pyswarm.overlay.linux.netns import entered
from support import debian_image
from support.cluster import Cluster
from support.env import wait_until
from support.https import HttpsClient
from support.laptop import Laptop
from support.pages import ROOT, blocks, section

EXAMPLE = ROOT / "examples" / "shop"
STACK = "shop"
PORT = 8080
IMAGES = {"shop-db": "db", "shop-app": "app"}
#: A Compose file that keeps the shop on the managers, and its database off h1, where the images are built.
ON_MANAGERS = """
services:
  db: {deploy: {placement: {constraints: [node.role == manager, node.hostname != h1]}}}
  migrate: &on_managers {deploy: {placement: {constraints: [node.role == manager]}}}
  worker: *on_managers
  web: *on_managers
"""
#: The timeout of a command. It is only meant to end a hang, so it is long enough for a busy machine.
_COMMAND_TIMEOUT_S = 600.0
_REQUEST_TIMEOUT_S = 30.0
_ORDER_INTERVAL_S = 0.1


@dataclass
class Orders:
    """The results of the orders placed with the shop: which were acknowledged, and which requests failed."""

    #: The id of each acknowledged order, by its item, which is unique.
    acknowledged: dict[str, int] = field(default_factory=dict)
    #: When each was acknowledged, by ``time.monotonic``.
    acknowledged_at_s: dict[str, float] = field(default_factory=dict)
    #: The versions of the application that have answered.
    versions: set[str] = field(default_factory=set)
    #: Time, host and reason of each request that failed. Its order may or may not be stored.
    failures: list[str] = field(default_factory=list)

    def wait_for_more(self, count: int = 10, timeout_s: float = 60) -> None:
        """Waits until so many further orders were acknowledged."""
        wanted = len(self.acknowledged) + count
        wait_until(lambda: len(self.acknowledged) >= wanted, timeout_s, f"{count} more orders are acknowledged")


class Customers:
    """Places orders at a published port that has the shop's API, and checks them."""

    def __init__(self, cluster: Cluster, port: int) -> None:
        self.cluster = cluster
        self.port = port
        #: For each request to the port.
        self.timeout_s = _REQUEST_TIMEOUT_S
        #: If set, requests go to the shop's domain instead of its published port.
        self.https: HttpsClient | None = None
        self._loads: list[Orders] = []
        self._may_be_lost: list[tuple[float, float]] = []

    def request(self, host: str, method: str, path: str, form: str | None = None) -> Any:
        """Sends a request to a host from outside the cluster, and returns the response's JSON.

        Raises OSError or HTTPException unless it succeeds.
        """
        with closing(self._connect(host)) as connection:
            connection.request(method, path, form, {"Content-Type": "application/x-www-form-urlencoded"})
            response = connection.getresponse()
            body = response.read()
        if response.status >= http.client.MULTIPLE_CHOICES:
            raise http.client.HTTPException(f"status {response.status}: {body[:200]!r}")
        return json.loads(body)

    def _connect(self, host: str) -> http.client.HTTPConnection:
        if self.https is not None:
            return self.https.connect(host)
        lab = self.cluster.lab
        connection = http.client.HTTPConnection(lab.ip(host), self.port, timeout=self.timeout_s)
        with entered(f"/run/netns/{lab.netns('sw')}"):
            connection.connect()
        return connection

    @contextmanager
    def taking_orders(self, hosts: Sequence[str]) -> Iterator[Orders]:
        """Places one order after the other, at each of the hosts in turn, until the block ends.

        The block begins and ends with acknowledged orders. No request is repeated.
        """
        orders, stop = Orders(), threading.Event()
        self._loads.append(orders)
        customer = threading.Thread(target=self._place_orders, args=(hosts, orders, stop))
        customer.start()
        try:
            orders.wait_for_more()
            yield orders
            orders.wait_for_more()
        finally:
            stop.set()
            customer.join()

    def _place_orders(self, hosts: Sequence[str], orders: Orders, stop: threading.Event) -> None:
        for host in cycle(hosts):
            if stop.wait(_ORDER_INTERVAL_S):
                return
            item = secrets.token_hex(8)
            try:
                response = self.request(host, "POST", "/orders", f"item={item}")
            except (OSError, http.client.HTTPException) as exc:
                orders.failures.append(f"{time.strftime('%H:%M:%S')} {host}: {exc!r}")
            else:
                orders.acknowledged_at_s[item] = time.monotonic()
                orders.acknowledged[item] = response["id"]
                orders.versions.add(response["version"])

    def allow_loss(self, since_s: float, until_s: float) -> None:
        """Has ``check_orders`` skip the orders that were acknowledged in this period of ``time.monotonic``."""
        self._may_be_lost.append((since_s, until_s))

    def check_orders(self) -> None:
        """Asserts that every order that was ever acknowledged is stored once, has its id, and gets shipped."""
        acknowledged = {
            item: number
            for load in self._loads
            for item, number in load.acknowledged.items()
            if not any(since <= load.acknowledged_at_s[item] <= until for since, until in self._may_be_lost)
        }
        assert acknowledged

        def stored() -> list[dict[str, Any]]:
            return [row for row in self.request(self.cluster.ask, "GET", "/orders") if row["item"] in acknowledged]

        found = [(row["item"], row["id"]) for row in stored()]
        missing = acknowledged.items() - found
        missing_at_s = sorted(
            load.acknowledged_at_s[item]
            for load in self._loads
            for item, _ in missing
            if item in load.acknowledged
        )
        assert not missing, f"the orders of {missing_at_s} are lost, but only those of {self._may_be_lost} may be"
        assert len(found) == len(acknowledged), "an order is stored twice"
        wait_until(lambda: all(row["shipped"] for row in stored()), 60, "the worker ships every order")


class Shop(Customers):
    """Builds, deploys and uses a copy of the example shop in ``directory``, which has no passwords at first.
    Commands run on the host ``cluster.ask``.

    Unless it ``is_protected``, its volume is a plain volume, which leaves no copies on a shared cluster. As a
    context manager it removes the stack, its volumes and its images on leaving.
    """

    def __init__(self, cluster: Cluster, directory: Path, *, is_protected: bool = False) -> None:
        super().__init__(cluster, PORT)
        self.directory = directory
        shutil.copytree(EXAMPLE, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.txt"))
        if not is_protected:
            text = (directory / "compose.yaml").read_text()
            (directory / "compose.yaml").write_text(re.sub(r"  data:\n(    .*\n)+", "  data: {}\n", text))

    def __enter__(self) -> "Shop":
        return self

    def __exit__(self, *_error: object) -> None:
        lab = self.cluster.lab
        lab.mend(self.cluster.hosts)
        self.run("pyswarm", "stack", "rm", STACK, check=False)
        self.run("pyswarm", "volume", "rm", "--force", "--all-nodes", f"{STACK}_data", check=False)
        for host in self.cluster.hosts:
            tags = lab.docker(host, "image", "ls", "--format={{.Repository}}:{{.Tag}}", "shop-*", check=False)
            lab.docker(host, "image", "rm", "--force", *tags.stdout.split(), debian_image.NAME, check=False)
            lab.docker(host, "image", "prune", "--force", check=False)

    def run(self, *argv: str, check: bool = True) -> str:
        """Runs a command in the shop's directory, and returns its output."""
        command = ("env", f"--chdir={self.directory}", *argv)
        return self.cluster.lab.sh(self.cluster.ask, *command, check=check, timeout_s=_COMMAND_TIMEOUT_S).stdout

    def run_documented(self, page: Path, heading: str) -> None:
        """Runs the blocks of commands under a heading, so that the page is tested."""
        self.run("sh", "-e", "-c", "".join(blocks(section(page, heading))))

    def import_base_image(self) -> None:
        """Gives the host what the Dockerfiles start from, so that they build without a network."""
        if not self.run("docker", "image", "ls", "--quiet", debian_image.NAME):
            self.run("docker", "import", str(debian_image.root_file_system()), debian_image.NAME)

    def compose(self, *argv: str, laptop: Laptop | None = None) -> str:
        """Runs ``pyswarm compose``, on ``laptop`` if there is one, and returns its output."""
        command = ("pyswarm", "compose", f"--project-name={STACK}", *argv)
        if laptop is None:
            return self.run(*command)
        return laptop.run("env", f"--chdir={self.directory}", *command, timeout_s=_COMMAND_TIMEOUT_S).stdout

    def build(self) -> None:
        """Builds the images on one host, for ``deploy``."""
        self.import_base_image()
        for image, context in IMAGES.items():
            self.run("docker", "build", "--network=none", "--tag", image, context)

    def set_version(self, version: str) -> None:
        """Changes the application's source. The next build has this version."""
        (self.directory / "app/shop/__init__.py").write_text(f'VERSION = "{version}"\n')

    def deploy(self, *overrides: str) -> None:
        """Deploys the shop as a stack, and waits for it. ``overrides`` are the texts of further Compose files."""
        if not (self.directory / "db_login.txt").exists():
            self.run_documented(EXAMPLE / "README.md", "## Passwords")
        files = ["--compose-file=compose.yaml"]
        for number, text in enumerate(overrides):
            (self.directory / f"override_{number}.yaml").write_text(text)
            files.append(f"--compose-file=override_{number}.yaml")
        self.run("pyswarm", "stack", "deploy", "--detach=false", *files, STACK)

    def change_password(self) -> None:
        """Switches from the user shop_a to shop_b, and disables the old password."""
        self.run_documented(ROOT / "docs/guides/secrets.md", "## Change a database's password")

    def database_host(self) -> str:
        """Returns the host on which PostgreSQL runs."""
        return self.cluster.wait_running(f"{STACK}_db", 1)[0].node
