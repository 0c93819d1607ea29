"""The example shop, with gunicorn and PostgreSQL, keeps its orders through what happens to a real application."""

import re
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.laptop import Laptop, tls_access
from support.shop import ON_MANAGERS, Shop
from support.steps import step

pytestmark = pytest.mark.e2e


def test_the_shop_keeps_every_order_through_an_update_a_new_password_and_a_reboot(
    cluster: Cluster, tmp_path: Path
) -> None:
    hosts = cluster.managers
    laptop = Laptop(cluster.lab, tmp_path / "laptop")
    with tls_access(laptop, cluster, "--role=operator", "--stack=shop"), Shop(cluster, tmp_path) as shop:
        with step("compose up, from a clean clone"):
            shop.import_base_image()
            (tmp_path / "compose.override.yaml").write_text(ON_MANAGERS)
            shop.compose("up")
        assert sorted(task.node for task in cluster.running("shop_web")) == hosts
        assert shop.compose("up").startswith("Project shop is up to date")
        assert re.search(r"^web-h2 +\| .*Starting gunicorn", shop.compose("logs", laptop=laptop), re.MULTILINE)
        count = ("psql", "shop", "--tuples-only", "--no-align", "--command=SELECT count(*) FROM migrations")
        assert shop.compose("exec", "db", *count) == "1\n"
        assert shop.compose("run", "worker", "cut", "-d:", "-f1", "/run/secrets/db_login") == "shop_a\n"
        database = cluster.starts_of("shop_db")

        with step("rebuild, and roll out as an operator on another machine"), shop.taking_orders(hosts) as orders:
            shop.set_version("2.0")
            shop.compose("build")
            shop.compose("up", "--no-build", laptop=laptop)
        assert (orders.failures, orders.versions) == ([], {"1.0", "2.0"})

        old_login = (tmp_path / "db_login.txt").read_text().strip()
        with step("change the password"), shop.taking_orders(hosts) as orders:
            shop.change_password()
        assert (orders.failures, orders.versions) == ([], {"2.0"})
        assert cluster.starts_of("shop_db") == database
        connect = ("pyswarm", "service", "exec", "shop_db", "psql", f"postgresql://{old_login}@127.0.0.1/shop")
        assert "password authentication failed" in cluster.lab.sh("h1", *connect, check=False).stderr

        host = shop.database_host()
        cluster.wait_etcd()
        with step("reboot the database's host"), shop.taking_orders([h for h in hosts if h != host]) as orders:
            cluster.lab.off(host)
            wait_until(lambda: cluster.leader() and cluster.node_state(host) == "down", 60, f"{host} is down")
            cluster.lab.up(len(cluster.hosts))
            orders.wait_for_more(timeout_s=120)
        assert shop.database_host() == host
        cluster.wait_running("shop_web", len(hosts))
        shop.check_orders()
