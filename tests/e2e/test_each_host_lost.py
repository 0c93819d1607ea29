"""Three managers lose each host in turn. From a laptop, ``node failover`` alone brings back the example shop and a
project without any setting for pyswarm, with the data that was promised."""

import re
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.laptop import Laptop, ssh_access
from support.shop import Customers, Orders, Shop
from support.steps import step

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PLAIN_PROJECT = Path(__file__).with_name("plain_project")
#: Those of ``swarm create``, which backs up every hour.
SETTINGS = ("--encrypted", "--volume-backup-every=1m")
LOSS = re.compile(r"(\d+) (second|minute)s? of writes to (\w[\w-]*)")
COMMAND_TIMEOUT_S = 900.0


class Story:
    """The swarm, its two projects, and their owner's laptop."""

    def __init__(self, cluster: Cluster, directory: Path, stack: ExitStack) -> None:
        self.cluster, self.directory, self._stack = cluster, directory, stack
        self.laptop = Laptop(cluster.lab, directory / "laptop")
        self.shop = Shop(cluster, directory / "shop", is_protected=True)
        shutil.copytree(PLAIN_PROJECT, directory / "plain", dirs_exist_ok=True)
        #: By the service that stores their orders.
        self.customers = {
            "shop_db": self.shop,
            "plain_db": Customers(cluster, 8081),
            "plain_inbox": Customers(cluster, 8082),
        }
        for host in cluster.hosts:
            self.start_sshd(host)
        self.pyswarm("context", "create", "far", "--docker=host=ssh://root@manager/run/pyswarm/docker.sock")
        self.pyswarm("context", "use", "far")

    def start_sshd(self, host: str) -> None:
        directory = self.directory / f"sshd-{time.time_ns()}"
        self._stack.enter_context(ssh_access(self.laptop, host, directory, own_socket=True))

    def pyswarm(self, *argv: str, stdin: str = "", check: bool = True) -> str:
        """Runs a command on the laptop, and returns all that it printed."""
        done = self.laptop.run("pyswarm", *argv, stdin=stdin, check=check, timeout_s=COMMAND_TIMEOUT_S)
        print(f"$ pyswarm {' '.join(argv)}\n{done.stderr}{done.stdout}", flush=True)
        return done.stderr + done.stdout

    def up(self, project: str) -> str:
        return self.pyswarm("compose", f"--file={self.directory}/{project}/compose.yaml", "up")

    def data_on(self, host: str) -> set[str]:
        """The services that store orders on a host."""
        return {name for name in self.customers if self.cluster.wait_running(name, 1)[0].node == host}

    def wait_until_protected(self) -> None:
        def is_protected() -> bool:
            lines = self.pyswarm("status", check=False).splitlines()
            return "The swarm is healthy." in lines and lines[-1].startswith("Can lose any one host")

        wait_until(is_protected, 300, "any host can be lost", interval_s=5.0)


def promised_since_s(plan: str, service: str, at_s: float) -> float:
    """The time before which a service keeps every order, by a plan for a loss at ``at_s``."""
    (row,) = (line for line in plan.splitlines() if line.startswith(f"{service} ") and " loses " in line)
    ((number, unit, _volume),) = LOSS.findall(row)
    return at_s - int(number) * (60 if unit == "minute" else 1)


def lose(story: Story, host: str, *, at_once: bool) -> set[str]:
    """Switches a host off under load, and fails over: ``at_once``, or when the swarm has noticed.

    Returns the services whose data it had.
    """
    cluster, affected = story.cluster, story.data_on(host)
    others = [each for each in cluster.hosts if each != host]
    cluster.ask = others[0]
    with ExitStack() as stack:
        loads = {name: stack.enter_context(each.taking_orders(others)) for name, each in story.customers.items()}
        asked_s = time.monotonic()

        def covers_orders() -> tuple[float, str] | None:
            """Otherwise an empty volume would keep the promise."""
            at_s, plan = time.monotonic(), story.pyswarm("node", "failover", "--dry-run", host)
            return (at_s, plan) if all(promised_since_s(plan, each, at_s) > asked_s for each in affected) else None

        planned_s, dry_run = wait_until(covers_orders, 300, "the copies have new orders", interval_s=10.0)
        for each in story.customers.values():  # a request to the lost host must not hide when the service is back
            stack.callback(setattr, each, "timeout_s", each.timeout_s)
            each.timeout_s = 2.0
        cutting_s = time.monotonic()
        cluster.lab.off(host)
        off_s = time.monotonic()
        if not at_once:
            wait_until(lambda: cluster.leader() and cluster.node_state(host) == "down", 60, f"{host} is down")
        began_s = time.monotonic()
        report = story.pyswarm("node", "failover", host, stdin="y\n")
        print(f"--- 'node failover' took {time.monotonic() - began_s:.1f} s")
        for name, each in story.customers.items():
            for other in others:  # the command has ended, so everything answers
                Customers(cluster, each.port).request(other, "GET", "/orders")
            if name in affected:
                promises = promised_since_s(dry_run, name, planned_s), promised_since_s(report, name, cutting_s)
                each.allow_loss(max(promises), off_s)
    for name in sorted(affected):
        print(f"--- {name} took an order {first_order_s(loads[name], off_s) - began_s:.1f} s after the command")
    check_orders(story)
    return affected


def first_order_s(orders: Orders, after_s: float) -> float:
    return min(at_s for at_s in orders.acknowledged_at_s.values() if at_s > after_s)


def check_orders(story: Story) -> None:
    for each in story.customers.values():
        each.check_orders()


def up_changes_nothing(story: Story, lost: str) -> None:
    cluster = story.cluster
    others = [host for host in cluster.hosts if host != lost]
    before = [cluster.started_at(host) for host in others]
    for project in ("shop", "plain"):
        said = story.up(project)
        assert f"Project {project} is up to date" in said
        assert "Building" not in said
    assert [cluster.started_at(host) for host in others] == before


def bring_back(story: Story, host: str, affected: set[str]) -> None:
    cluster = story.cluster
    stores = {name: cluster.wait_running(name, 1) for name in story.customers}
    cluster.lab.up(len(cluster.hosts))
    story.start_sshd(host)
    cluster.wait_running("shop_web", len(cluster.hosts), timeout_s=180)

    def is_kept() -> bool:
        return story.pyswarm("volume", "ls").count("-unsent has the writes") == len(affected)

    wait_until(is_kept, 120, f"{host} keeps its data as -unsent", interval_s=3.0)
    for name in re.findall(rf"({host}/\S+-unsent) has the writes", story.pyswarm("volume", "ls")):
        path = story.pyswarm("volume", "inspect", "--format={{.Mountpoint}}", name).strip()
        assert cluster.lab.sh(host, "find", path, "-name", "PG_VERSION", "-o", "-name", "*.order").stdout
        story.pyswarm("volume", "rm", name)

    with ExitStack() as stack:
        loads = [stack.enter_context(each.taking_orders(cluster.hosts)) for each in story.customers.values()]
        story.pyswarm("swarm", "rebalance")
    failures = [load.failures for load in loads]
    assert failures == [[], [], []], failures
    assert host in {task.node for task in cluster.running("plain_api")}
    assert {name: cluster.running(name) for name in stores} == stores
    story.wait_until_protected()
    cluster.wait_etcd()
    check_orders(story)


@pytest.fixture
def story(tmp_path: Path) -> Iterator[Story]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic", "btrfs", "rsync")
    with Lab("turn") as lab, ExitStack() as stack:
        lab.down()
        lab.up(3)
        cluster = Cluster(lab, hosts=3, managers=3)
        cluster.form(*SETTINGS)
        cluster.wait_etcd()
        yield Story(cluster, tmp_path, stack)


@pytest.mark.timeout(2400)  # five images are built, and each turn waits for scheduled backups
def test_each_host_is_lost_in_turn_and_one_command_brings_both_projects_back(story: Story) -> None:
    cluster = story.cluster
    with step("build on h1, and deploy"):
        story.shop.import_base_image()
        story.up("shop")
        story.up("plain")
        story.wait_until_protected()
    cluster.have_lead("h1")

    failed_over = set[str]()
    for host in cluster.hosts:
        with step(f"switch {host} off, and fail over; {cluster.leader()} leads"):
            affected = lose(story, host, at_once=host == "h1")
        with step("an unchanged up"):
            up_changes_nothing(story, host)
        with step(f"{host} returns"):
            bring_back(story, host, affected)
        failed_over |= affected
    assert failed_over == set(story.customers)
