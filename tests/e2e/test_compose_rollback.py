"""A deployment is undone from another machine, without its sources."""

import json
import time
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.created_swarm import installed_hosts
from support.env import wait_until
from support.laptop import Laptop, tls_access
from support.mounted_project import files
from support.shop import ON_MANAGERS, Shop
from support.steps import step

pytestmark = pytest.mark.e2e

DOCKERFILE = "FROM busybox\nCOPY release /release\n"
COMPOSE = """
services:
  web:
    build: .
    init: true
    command: sleep 9999
    configs: [settings]
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.hostname == h4]}}
configs: {settings: {file: settings}}
"""
#: The old code needs this column for each order.
MIGRATION = "ALTER TABLE orders DROP COLUMN item"


def test_an_earlier_build_and_its_config_return(cluster: Cluster, tmp_path: Path) -> None:
    def compose(host: str, *argv: str) -> str:
        return cluster.lab.sh(host, "pyswarm", "compose", "-p", "undo", *argv).stdout

    def release(name: str) -> str:
        files(tmp_path, {"compose.yaml": COMPOSE, "Dockerfile": DOCKERFILE, "release": name, "settings": name})
        return compose("h1", "-f", str(tmp_path / "compose.yaml"), "up")

    def running() -> str:
        return compose("h2", "exec", "-T", "web", "cat", "/release", "/settings")

    try:
        release("1")
        release("2")
        assert "earlier build of undo-web" in compose("h2", "rollback")
        assert running() == "11"
        rows = [json.loads(line) for line in compose("h3", "history", "--format=json").splitlines()]
        assert [row["Status"] for row in rows] == ["healthy"] * 3
        assert "Updating" not in release("1")
        assert running() == "11"
    finally:
        compose("h1", "down", "-v")


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_the_shop_gets_its_code_and_orders_back_without_the_leader_and_the_build_host(tmp_path: Path) -> None:
    with installed_hosts("undo", tmp_path) as swarm:
        swarm.create()
        shop, laptop = Shop(swarm, tmp_path / "shop", is_protected=True), Laptop(swarm.lab, tmp_path / "laptop")
        shop.import_base_image()
        (shop.directory / "compose.override.yaml").write_text(ON_MANAGERS)
        with step("compose up"):
            shop.compose("up")
        swarm.ask = "h2"
        with tls_access(laptop, swarm, "--role=operator", "--stack=shop"):
            roll_back_code(shop, laptop)
            roll_back_data_while_the_leader_dies(shop, laptop)
            roll_back_data_without_the_build_host(shop, laptop)


def release(shop: Shop, version: str) -> None:
    """Builds and deploys on h1."""
    shop.set_version(version)
    shop.cluster.ask = "h1"
    shop.compose("up")
    shop.cluster.ask = "h2"


def rollback(*options: str) -> tuple[str, ...]:
    return "pyswarm", "compose", "--project-name=shop", "rollback", *options


def version(shop: Shop) -> str:
    return str(shop.request("h2", "POST", "/orders", "item=check")["version"])


def roll_back_code(shop: Shop, laptop: Laptop) -> None:
    release(shop, "2.0")
    with step("roll the code back"), shop.taking_orders(shop.cluster.hosts) as orders:
        laptop.run(*rollback(), timeout_s=600)
    assert (orders.failures, orders.versions, version(shop)) == ([], {"1.0", "2.0"}, "1.0")
    shop.check_orders()


def release_that_drops_a_column(shop: Shop, name: str) -> None:
    """Orders from the beginning of its backup on may be lost."""
    (shop.directory / "app/shop/migrations/999_drop.sql").write_text(MIGRATION)
    web = shop.directory / "app/shop/web.py"
    web.write_text(
        web.read_text().replace('(item) VALUES (%s) RETURNING id", (item,)', 'DEFAULT VALUES RETURNING id"')
    )
    with step("release a migration that drops a column"), shop.taking_orders(shop.cluster.hosts):
        shop.set_version(name)
        shop.cluster.ask = "h1"
        shop.compose("build")
        began_s = time.monotonic()
        release(shop, name)
    shop.allow_loss(began_s, time.monotonic())


def roll_back_data_while_the_leader_dies(shop: Shop, laptop: Laptop) -> None:
    swarm = shop.cluster
    release_that_drops_a_column(shop, "3.0")
    leader = swarm.leader()
    with step("roll back with the data, and kill the leader"), laptop.start(*rollback("--data", "-f")) as command:
        wait_until(
            lambda: "StoppedAt" in swarm.get("/services/shop_web").get("Pyswarm", {}), 300, "the shop stops"
        )
        swarm.lab.kill(leader, "manager")
        output, errors = command.communicate(timeout=600)
    assert command.returncode == 0, output + errors
    assert version(shop) == "1.0"
    shop.check_orders()


def roll_back_data_without_the_build_host(shop: Shop, laptop: Laptop) -> None:
    swarm = shop.cluster
    release_that_drops_a_column(shop, "4.0")

    def is_stored_elsewhere() -> bool:
        ids = swarm.get("/pyswarm/projects/shop/deployments")[-2]["Backups"]
        hosts = [backup["Hosts"] for backup in swarm.get("/pyswarm/backups") if backup["ID"] in ids]
        return bool(hosts) and all(len(each) > 1 for each in hosts)

    wait_until(is_stored_elsewhere, 300, "the backup is on two hosts")
    with step("lose the build host, and roll back with the data"):
        swarm.lab.off("h1")
        wait_until(lambda: swarm.leader() and swarm.node_state("h1") == "down", 60, "h1 is down")
        laptop.run(*rollback("--data", "-f"), timeout_s=600)
    assert version(shop) == "1.0"
    shop.check_orders()
