"""A volume's host is cut off and goes on writing; the service fails over, and the host returns."""

from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WRITE = (
    'trap "exit 0" TERM; while :; do echo "$(date +%s) $NODE" >> /data/log; sync /data/log; sleep 1 & wait; done'
)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("sb", hosts=3, managers=1, default_backups=False) as made:
        yield made


def pyswarm(cluster: Cluster, *argv: str) -> str:
    done = cluster.lab.sh("h1", "pyswarm", *argv)
    return done.stdout + done.stderr


def test_a_failover_keeps_what_the_age_promised_and_the_old_host_keeps_the_rest(cluster: Cluster) -> None:
    lab = cluster.lab
    pyswarm(
        cluster, "service", "create", "--name", "db", "--constraint", "node.role==worker",
        "--mount", "source=data,target=/data,volume-opt=size=256M,volume-opt=standby=1",
        "--env", "NODE={{.Node.Hostname}}", "busybox:latest", "sh", "-c", WRITE,
    )  # fmt: skip
    (first,) = cluster.wait_running("db", 1)
    old, new = first.node, ({"h2", "h3"} - {first.node}).pop()
    wait_until(
        lambda: pyswarm(cluster, "volume", "ls", "--format", "{{.Standby}}").startswith(new), 90, "a standby"
    )
    # The first round may be earlier than the first write.
    wait_until(lambda: 'rounds_total{result="completed"} 2.0' in cluster.metrics("h1"), 60, "the second round")
    assert 'pyswarm_standby_age_seconds{node_id="' in cluster.metrics("h1")

    lab.cut(old)
    wait_until(lambda: cluster.node_state(old) == "down", 60, "the host is down")
    assert f"The copy of data on {new} is " in pyswarm(cluster, "volume", "failover", "--force", "data")
    wait_until(lambda: [task.node for task in cluster.running("db")] == [new], 60, "the task runs on the standby")
    unsent = lab.docker(old, "exec", first.container, "cat", "/data/log").stdout.splitlines()

    lab.heal(old)
    wait_until(lambda: f"{old}/data-unsent has the writes" in pyswarm(cluster, "volume", "ls"), 90, "the report")
    assert not cluster.containers(old)
    (task,) = cluster.running("db")
    lines = lab.docker(new, "exec", task.container, "cat", "/data/log").stdout.splitlines()
    sent = [line for line in lines if line.endswith(old)]
    assert 0 < len(sent) < len(unsent)
    assert sent == unsent[: len(sent)]
    path = pyswarm(cluster, "volume", "inspect", "--format", "{{.Mountpoint}}", f"{old}/data-unsent").strip()
    assert lab.sh(old, "cat", f"{path}/log").stdout.splitlines()[: len(unsent)] == unsent
    events = pyswarm(cluster, "events", "--since", "1h", "--until", "0s", "--filter", "type=standby")
    assert f"unsent={old}/data-unsent" in events
