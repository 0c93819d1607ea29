"""PostgreSQL with its data and its log in two volumes fails over to their standbys."""

from collections.abc import Iterator

import pytest
from support import postgres
from support.cluster import Cluster
from support.env import wait_until
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

OPTIONS = ",volume-opt=size=256M,volume-opt=standby=1,volume-opt=backup-every=0"


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("sbs", hosts=3, managers=1, default_backups=False) as made:
        yield made


def completed_rounds(cluster: Cluster) -> float:
    lines = (line for line in cluster.metrics("h1").splitlines() if 'rounds_total{result="completed"}' in line)
    return sum(float(line.split()[-1]) for line in lines)


def test_a_database_in_two_volumes_is_intact_after_the_loss_of_its_host(cluster: Cluster) -> None:
    postgres.import_image(cluster, ("h2", "h3"))
    task = postgres.start(cluster, "db", "--constraint=node.role==worker", options=OPTIONS)
    postgres.begin_load(cluster, task)
    # Each volume counts. The first of these rounds may have begun before the load.
    wanted = completed_rounds(cluster) + 2 * 3
    wait_until(lambda: completed_rounds(cluster) >= wanted, 240, "three rounds", interval_s=2.0)
    pauses = cluster.lab.docker(task.node, "events", "--since=1h", "--until=0s", "--filter=event=pause").stdout
    assert task.container[:12] in pauses

    cluster.lab.off(task.node)
    wait_until(lambda: cluster.node_state(task.node) == "down", 60, f"{task.node} is down")
    assert "different moments" not in pyswarm(cluster, "node", "failover", "--force", task.node)
    moved = postgres.wait_ready(cluster, "db")
    assert moved.node != task.node
    assert postgres.check(cluster, moved) > 0
