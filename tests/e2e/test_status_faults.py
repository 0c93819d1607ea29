"""The example shop is broken in ten ways. Each time, ``pyswarm status`` and the dashboard's first screen name the
cause and the next step, and forget the problem once it is fixed.

The screenshots go into ``$PYSWARM_SCREENSHOTS``, or else pytest's temporary directory.
"""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect
from support.browser import chromium, opened
from support.cluster import Cluster
from support.dashboard import dashboard_of
from support.deadline import crowd
from support.env import wait_until
from support.outside import Outside
from support.pebble import pebble
from support.shop import Shop
from support.support_archive import files_of, leaks

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]  # the first test builds the images

API_KEY = "key-of-the-parcel-service"
#: On a busy machine, Python takes longer to start than the shop allows.
OVERRIDE = f"""
services:
  db: {{deploy: {{placement: {{constraints: [node.hostname == h3]}}}}}}
  worker: {{healthcheck: {{start_period: 5m}}, environment: {{API_KEY: {API_KEY}}}}}
  web: {{healthcheck: {{start_period: 5m}}}}
volumes:
  data: {{driver_opts: {{size: 300M, fs: xfs}}}}
"""
NO_TABLE = 'relation "orders" does not exist'
#: Hosts probe each other every 30 s, and the results count once they have been ready for 45 s.
TIMEOUT_S = 90
#: The status reports a first image that takes over a minute to reach its host, as it can on a busy machine. That
#: error lasts until the container's process has started.
_LATE = r"\n +Since: +(About a minute|\d+ minutes) ago"
SLOW_IMAGE = re.compile(
    rf"ERROR .* waits for its image{_LATE}"
    rf"|ERROR .* has no running task{_LATE}\n +Cause: .* state\s+starting\s+for\s+less\s+than\s+a\s+minute"
)


@dataclass
class Operator:
    """Somebody with a terminal on h1, and the dashboard open in a window of 1280x800."""

    shop: Shop
    page: Page
    screenshots: Path

    def pyswarm(self, *argv: str) -> str:
        return self.shop.run("pyswarm", *argv)

    def update(self, service: str, *options: str) -> None:
        self.pyswarm("service", "update", "--detach", *options, service)

    def sees(self, fault: str, title: str, *, cause: str, step: str, exit_code: int = 1) -> list[str]:
        """Waits until the only problem has these texts, on the page and in the terminal. Returns its commands."""
        problem = self.page.locator(".problem")
        texts = (problem.locator("h2"), problem.locator(".why"), problem.locator(".remedy"))

        def is_shown() -> bool:
            shown = [each.all_inner_texts() for each in texts]
            return all(
                len(found) == 1 and text in found[0]
                for found, text in zip(shown, (title, cause, step), strict=True)
            )

        def is_printed() -> bool:
            done = self.shop.cluster.lab.sh("h1", "pyswarm", "status", check=False)
            print(done.stdout)
            # Commands are not wrapped, and the line on a host's loss ends with one.
            assert all(
                len(line) <= 80 or line.startswith(("  $ ", "Cannot lose ")) for line in done.stdout.splitlines()
            )
            unwrapped = " ".join(done.stdout.split())
            return done.returncode == exit_code and all(text in unwrapped for text in (title, cause, step))

        try:
            wait_until(is_shown, TIMEOUT_S, f"the page shows only: {title}", interval_s=0.5)
        finally:
            self.page.screenshot(path=self.screenshots / f"{fault}.png")
        expect(problem).to_be_in_viewport(ratio=1)
        commands = problem.locator(".command code").all_text_contents()
        wait_until(is_printed, 30, f"pyswarm status prints: {title}", interval_s=1.0)
        return commands

    def repairs(self, *commands: str) -> None:
        """Runs the commands, and waits until nothing is broken."""
        for command in commands:
            self.shop.run("sh", "-c", command)
        expect(self.page.locator(".verdict")).to_have_text("Nothing is broken", timeout=TIMEOUT_S * 1000 * crowd())
        for service, tasks in (("shop_db", 1), ("shop_worker", 1), ("shop_web", len(self.shop.cluster.hosts))):
            self.shop.cluster.wait_running(service, tasks)
        wait_until(self._is_settled, TIMEOUT_S, "all updates have ended, and no problem is left", interval_s=0.5)

    def _is_settled(self) -> bool:
        get = self.shop.cluster.get
        states = {each.get("UpdateStatus", {}).get("State") for each in get("/services")}
        return states.isdisjoint({"updating", "rollback_started"}) and not get("/pyswarm/status")["Problems"]

    def checks_support_archive(self, hosts: set[str]) -> dict[str, str]:
        """Asserts that it has the logs of these hosts' daemons and nothing private, and returns its files."""
        self.pyswarm("support", "--output=support.tar.gz")
        files = files_of(self.shop.directory / "support.tar.gz")
        logs = {name.split("/")[1]: text for name, text in files.items() if name.endswith("/pyswarmd.log")}
        assert {host for host, text in logs.items() if '"level": "info"' in text} == hosts, sorted(files)
        passwords = [each.read_text().strip().rpartition(":")[2] for each in self.shop.directory.glob("*.txt")]
        assert len(passwords) == 2
        tokens = [self.pyswarm("swarm", "join-token", "-q", role).strip() for role in ("worker", "manager")]
        token_secrets = [token.rpartition("-")[2] for token in tokens]
        assert not leaks(files, [*passwords, *token_secrets, API_KEY, "UndefinedTable", "PRIVATE KEY"])
        return files


@pytest.fixture(scope="module")
def deployed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Shop, str]]:
    """The shop on three managers, and what ``status --watch`` printed while it was deployed and updated."""
    with Cluster.on_a_new_lab("stat", hosts=3, managers=3, default_backups=False) as swarm:
        shop = Shop(swarm, tmp_path_factory.mktemp("shop"))
        (shop.directory / "compose.override.yaml").write_text(OVERRIDE)
        shop.import_base_image()
        with swarm.lab.popen("h1", "pyswarm", "status", "--watch") as watch:
            try:
                shop.compose("up")
                shop.run("pyswarm", "service", "update", "--force", "shop_web")
            finally:
                watch.terminate()
            screens = watch.communicate()[0]
        yield shop, screens


@pytest.fixture(scope="module")
def operator(deployed: tuple[Shop, str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Operator]:
    shop, _ = deployed
    screenshots = Path(os.environ.get("PYSWARM_SCREENSHOTS") or tmp_path_factory.mktemp("screenshots"))
    with dashboard_of(shop.cluster.lab, "h1") as url, chromium() as browser, opened(browser, url) as page:
        yield Operator(shop, page, screenshots)


def test_a_deployment_and_an_update_are_no_problem(deployed: tuple[Shop, str]) -> None:
    _, screens = deployed
    assert "Services 4/4   Tasks 5/5" in screens
    assert not re.search(r"^(ERROR|WARNING)", SLOW_IMAGE.sub("", screens), re.MULTILINE), screens


def test_a_bad_image(operator: Operator) -> None:
    operator.update("shop_web", "--no-resolve-image", "--image=localhost:5000/shop-app:2")
    (command,) = operator.sees(
        "bad-image",
        "Service shop_web was rolled back: the new version cannot get its image",
        cause="cannot pull the image localhost:5000/shop-app:2",
        step="pyswarm service update --image IMAGE shop_web",
        exit_code=0,
    )
    operator.repairs(command.replace("IMAGE", "shop-app"))


def test_a_crash_loop(operator: Operator) -> None:
    psql = "pyswarm service exec shop_db psql shop --command"
    operator.shop.run("sh", "-c", f"{psql} 'ALTER TABLE orders RENAME TO sales'")
    step = "pyswarm service logs --tail 50 shop_worker"
    operator.sees("crash-loop", "Service shop_worker is in a crash loop", cause=NO_TABLE, step=step)
    files = operator.checks_support_archive(set(operator.shop.cluster.hosts))
    assert "Service shop_worker" in files["swarm/status.json"]
    operator.repairs(f"{psql} 'ALTER TABLE sales RENAME TO orders'", "pyswarm service update --force shop_worker")


def test_out_of_memory(operator: Operator) -> None:
    operator.update(
        "shop_worker", "--limit-memory=6M", "--update-order=stop-first", "--update-failure-action=pause"
    )
    commands = operator.sees(
        "out-of-memory",
        "Service shop_worker runs out of memory",
        cause="at its memory limit of 6",
        step="pyswarm service update --limit-memory",
    )
    operator.repairs(commands[-1])


def test_an_impossible_constraint(operator: Operator) -> None:
    operator.update("shop_worker", "--constraint-add=node.labels.disk==ssd")
    commands = operator.sees(
        "impossible-constraint",
        "Service shop_worker has no node to run on",
        cause="No node meets its constraints: node.labels.disk==ssd",
        step="pyswarm service update --constraint-rm node.labels.disk==ssd shop_worker",
    )
    operator.repairs(commands[0])


def test_a_failing_health_check(operator: Operator) -> None:
    # It waits for the server, so that the cause is the wrong path however long the start takes.
    curl = "curl --fail --silent --show-error http://127.0.0.1:8000"
    check = f"--health-cmd=until {curl}/health >/dev/null 2>&1; do sleep 1; done; {curl}/healthz"
    timing = ("--health-start-period=3s", "--health-timeout=5m")
    operator.update("shop_web", check, *timing, "--update-failure-action=pause")
    commands = operator.sees(
        "failing-health-check",
        "Service shop_web is not healthy yet",
        cause="The requested URL returned error: 404",
        step="pyswarm service rollback shop_web",
        exit_code=0,
    )
    operator.repairs(commands[-1])


def test_a_full_volume(operator: Operator) -> None:
    fill = "cat /dev/zero > /var/lib/postgresql/dump.sql"
    operator.shop.run("pyswarm", "service", "exec", "shop_db", "sh", "-c", fill, check=False)
    step = "pyswarm volume update --size 600M h3/shop_data"
    operator.repairs(
        *operator.sees("full-volume", "Volume shop_data on h3 is full", cause="writes fail", step=step)
    )


def test_a_failed_certificate(operator: Operator, tmp_path: Path) -> None:
    lab, name = operator.shop.cluster.lab, "shop.example.org"
    with pebble(tmp_path, Outside(lab).addr, lab.netns("sw")) as ca:
        ca.resolve(name, Outside(lab).addr)
        acme = (f"--acme-directory={ca.directory_url}", f"--acme-ca={ca.ca_file}")
        operator.pyswarm("swarm", "update", "--acme-email=admin@example.org", *acme)
        operator.update("shop_web", f"--label-add=pyswarm.domain={name}", "--domain-port=8000")
        commands = operator.sees(
            "failed-certificate",
            f"Domain {name} has no valid certificate",
            cause=f"The name resolves to {Outside(lab).addr}",
            step=f"Point the A and AAAA records of {name} at the hosts",
        )
        ca.resolve(name, lab.ip("h1"))
        operator.repairs(*commands)
        wait_until(lambda: ca.issued, 60, "the CA issues the certificate")
        operator.update("shop_web", "--label-add=pyswarm.domain=shop.test")


def test_a_blocked_tunnel(operator: Operator) -> None:
    lab, chain = operator.shop.cluster.lab, "add chain inet fault in { type filter hook input priority -10; }"
    lab.sh("h3", "nft", f"add table inet fault; {chain}; add rule inet fault in udp dport 4789 drop")
    try:
        title = "The tunnel between h3 and h1, h2 is blocked"
        operator.sees("blocked-tunnel", title, cause="probes through the tunnel fail", step="Allow 4789/udp")
    finally:
        lab.sh("h3", "nft", "delete table inet fault")
    operator.repairs()


def test_a_lost_node_and_a_lost_quorum(operator: Operator) -> None:
    shop, lab = operator.shop, operator.shop.cluster.lab
    lab.off("h3")
    operator.sees("lost-node", "Manager h3 is down", cause="shop_db", step="Start the host and pyswarmd")
    assert "host h3" in operator.checks_support_archive({"h1", "h2"})["summary.txt"]

    lab.off("h2")
    step = "Bring back at least 1 of h2, h3"
    title = "Manager h1 cannot reach the other managers"
    operator.sees("lost-quorum", title, cause="nothing can be changed", step=step)

    lab.up(3)
    operator.repairs()
    with shop.taking_orders(shop.cluster.hosts):
        shop.check_orders()
