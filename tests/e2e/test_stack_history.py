"""The leader records the deployments of Docker's client, and ``stack rollback`` undoes them."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.cluster import Cluster
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long]

FIVE = ("a", "b", "c", "d", "e")
CHANGES = "a (env), b (env), c (env), d (env), e (env), config page; no backup before"


class Shop:
    """A stack of five services, which Docker's client deploys."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self._folder = cluster, folder

    def run(self, *argv: str) -> str:
        return self.cluster.lab.sh(self.cluster.ask, *argv).stdout

    def deploy(self, release: str, names: tuple[str, ...] = FIVE) -> None:
        """Deploys a release of the services ``names``, and leaves the other services as they are."""
        service = {
            "image": "busybox:latest",
            "command": "sleep 9999",
            "stop_signal": "KILL",
            "environment": {"RELEASE": release},
            "deploy": {"update_config": {"monitor": "1s"}},
        }
        services = {name: dict(service) for name in names}
        services["a"] |= {"configs": ["page"], "secrets": ["token"]}
        files = {"configs": {"page": {"file": "page"}}, "secrets": {"token": {"file": "token"}}}
        (self._folder / "page").write_text(release)
        (self._folder / "token").write_text("open sesame")
        (self._folder / "stack.yml").write_text(yaml.safe_dump({"version": "3.8", "services": services, **files}))
        self.run("docker", "stack", "deploy", "-c", str(self._folder / "stack.yml"), "shop")

    def history(self) -> list[Any]:
        return list(map(json.loads, self.run("pyswarm", "stack", "history", "--format=json", "shop").splitlines()))

    def wait_healthy(self, count: int) -> list[Any]:
        """Waits until the history has ``count`` entries, which are all healthy, and returns them."""
        wait_until(lambda: [row["Status"] for row in self.history()] == ["healthy"] * count, 90, "healthy", 2.0)
        return self.history()

    def task_ids(self) -> set[str]:
        return {task.id for name in FIVE for task in self.cluster.tasks(f"shop_{name}")}


@pytest.fixture
def shop(cluster: Cluster, tmp_path: Path) -> Iterator[Shop]:
    made = Shop(cluster, tmp_path)
    made.deploy("1")
    yield made
    cluster.lab.sh(cluster.ask, "pyswarm", "stack", "rm", "shop", check=False)
    # The leader would keep the history for a while, and the next test would continue it.
    cluster.request("DELETE", "/pyswarm/projects/shop/deployments")


def test_the_earlier_file_restarts_nothing_after_a_rollback(shop: Shop) -> None:
    shop.wait_healthy(1)
    shop.deploy("2")
    assert [(row["User"], row["Changes"]) for row in shop.wait_healthy(2)][1] == ("root", CHANGES)
    assert "Stack shop is back at deployment 1" in shop.run("pyswarm", "stack", "rollback", "shop")
    (task,) = shop.cluster.running("shop_a")
    found = shop.cluster.lab.docker(task.node, "exec", task.container, "sh", "-c", "cat /page; echo $RELEASE")
    assert found.stdout == "11\n"
    before = shop.task_ids()
    shop.deploy("1")
    assert [row["Changes"] for row in shop.history()][2:] == ["rollback to 1"]
    # This waits for longer than any update needs to begin.
    shop.run(
        "docker", "service", "create", "-q", "--name=shop_f", "--stop-signal=KILL", "busybox:latest", "sleep", "99"
    )
    assert shop.task_ids() == before


def test_a_deployment_is_one_entry_across_a_change_of_leader(shop: Shop) -> None:
    cluster = shop.cluster
    shop.wait_healthy(1)
    leader = cluster.leader()
    cluster.ask = next(host for host in cluster.managers if host != leader)
    # Docker's client ends at the first request that fails, and its user then runs it again.
    shop.deploy("2", FIVE[:2])
    cluster.lab.cut(leader)
    wait_until(lambda: cluster.leader() not in ("", leader), 60, "another leader")
    shop.deploy("2")
    assert [(row["User"], row["Changes"]) for row in shop.wait_healthy(2)][1] == ("root", CHANGES)
