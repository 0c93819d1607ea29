"""The example shop, with gunicorn and PostgreSQL, keeps its orders through what happens to a real application.

It runs as users run it: on three managers with the settings of ``swarm create``.
"""

import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.created_swarm import installed_hosts
from support.env import wait_until
from support.laptop import Laptop, tls_access
from support.pages import documented_metrics
from support.shop import Shop
from support.steps import step
from support.volume_commands import pyswarm, wait_for_standby

pytestmark = pytest.mark.e2e

#: The commands run on h1, so it must outlive the database's host.
PLACEMENT = "services: {db: {deploy: {placement: {constraints: [node.hostname != h1]}}}}"


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[Cluster]:
    with installed_hosts("shop", tmp_path) as made:
        made.create()
        yield made


@pytest.mark.timeout(1800)  # the first run builds the base image
def test_the_shop_keeps_its_orders_through_an_update_a_new_password_and_a_lost_host(
    swarm: Cluster, tmp_path: Path
) -> None:
    hosts = swarm.hosts
    laptop = Laptop(swarm.lab, tmp_path / "laptop")
    shop = Shop(swarm, tmp_path / "shop", is_protected=True)
    with tls_access(laptop, swarm, "--role=operator", "--stack=shop"):
        with step("compose up, from a clean clone"):
            shop.import_base_image()
            (shop.directory / "compose.override.yaml").write_text(PLACEMENT)
            shop.compose("up")
        assert sorted(task.node for task in swarm.running("shop_web")) == hosts
        assert "Project shop is up to date" in shop.compose("up")
        assert re.search(r"^web-h2 +\| .*Starting gunicorn", shop.compose("logs", laptop=laptop), re.MULTILINE)
        count = ("psql", "shop", "--tuples-only", "--no-align", "--command=SELECT count(*) FROM migrations")
        assert shop.compose("exec", "db", *count) == "1\n"
        assert shop.compose("run", "worker", "cut", "-d:", "-f1", "/run/secrets/db_login") == "shop_a\n"
        database = swarm.starts_of("shop_db")

        with step("rebuild, and roll out as an operator on another machine"), shop.taking_orders(hosts) as orders:
            shop.set_version("2.0")
            shop.compose("build")
            shop.compose("up", "--no-build", laptop=laptop)
        assert (orders.failures, orders.versions) == ([], {"1.0", "2.0"})

        old_login = (shop.directory / "db_login.txt").read_text().strip()
        with step("change the password"), shop.taking_orders(hosts) as orders:
            shop.change_password()
        assert (orders.failures, orders.versions) == ([], {"2.0"})
        assert swarm.starts_of("shop_db") == database
        connect = ("pyswarm", "service", "exec", "shop_db", "psql", f"postgresql://{old_login}@127.0.0.1/shop")
        assert "password authentication failed" in swarm.lab.sh("h1", *connect, check=False).stderr

        with step("drill the backups"), shop.taking_orders(hosts) as orders:
            shop.compose("backup", laptop=laptop)
            assert "started 3 of 3 services, 1 check passed." in shop.compose("drill", laptop=laptop)
        assert orders.failures == []

    with step("scrape every metric of the reference"):
        scraped = "".join(map(swarm.metrics, hosts))
        assert documented_metrics() - set(re.findall(r"^# TYPE (\w+)", scraped, re.MULTILINE)) == set()
        assert scraped.count('pyswarm_drill_passed{project="shop"} 1') == 1

    lose_the_databases_host(shop)
    shop.check_orders()


def lose_the_databases_host(shop: Shop) -> None:
    swarm, lost = shop.cluster, shop.database_host()
    others = [host for host in swarm.hosts if host != lost]
    with step("switch the database's host off, and fail over"), shop.taking_orders(others) as orders:
        copied_s = time.monotonic()
        standby = wait_for_standby(swarm, "shop_data", copied_s)
        swarm.lab.off(lost)
        shop.allow_loss(copied_s, time.monotonic())
        wait_until(lambda: swarm.leader() and swarm.node_state(lost) == "down", 60, f"{lost} is down")
        report = pyswarm(swarm, "node", "failover", "--force", lost)
        assert re.search(rf"shop_db +continues on {standby} from a standby", report), report
        orders.wait_for_more(timeout_s=120)
    assert shop.database_host() == standby
    wait_until(lambda: {task.node for task in swarm.running("shop_web")} >= set(others), 60, "the web servers run")
