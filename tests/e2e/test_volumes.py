"""Volumes on real hosts: slots stay with their data, and each client has the volumes that its user expects."""

import json
from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

#: Each start adds a line to what the volume has.
COUNT = 'trap "exit 0" TERM; echo $SLOT >> /data/starts; while :; do sleep 60 & wait; done'


@pytest.fixture(scope="module")
def formed() -> Iterator[Cluster]:
    """h1 is the manager, h2 and h3 are workers."""
    with Cluster.on_a_new_lab("vol", hosts=3, managers=1, default_backups=False) as cluster:
        yield cluster


@pytest.fixture
def cluster(formed: Cluster) -> Iterator[Cluster]:
    """The cluster, whole and without services and volumes before and after."""
    yield formed
    formed.lab.heal("h3")
    wait_until(lambda: formed.node_state("h3") == "ready", 40, "h3 is ready")
    for service in formed.get("/services"):
        formed.request("DELETE", f"/services/{service['ID']}")
    wait_until(lambda: not any(formed.containers(host) for host in formed.hosts), 40, "no containers are left")
    pyswarm(formed, "volume", "prune", "-a", "-f")


def pyswarm(cluster: Cluster, *argv: str) -> str:
    return cluster.lab.sh("h1", "pyswarm", *argv).stdout


def create(cluster: Cluster, *options: str) -> None:
    """Two slots on the workers, each with a volume called ``data``."""
    pyswarm(
        cluster, "service", "create", "-d", "--name", "db", "--replicas", "2", "--constraint", "node.role==worker",
        "--mount", "type=volume,source=data,target=/data", "--env", "SLOT={{.Task.Slot}}",
        "--stop-grace-period", "1s", *options, "busybox:latest", "sh", "-c", COUNT,
    )  # fmt: skip


def places(cluster: Cluster) -> dict[str, str]:
    """Where each slot runs."""
    return {task.name: task.node for task in cluster.running("db")}


def starts(cluster: Cluster, slot: str) -> str:
    """What all tasks of the slot wrote into its volume, a character each."""
    task = next(t for t in cluster.running("db") if t.name == slot)
    said = cluster.lab.docker(task.node, "exec", task.container, "cat", "/data/starts").stdout
    return "".join(said.split())


def waits_for_data(cluster: Cluster, slot: str) -> str:
    """Why the slot's task waits, empty while it does not."""
    tasks = [t for t in cluster.tasks("db") if t.name == slot and t.desired != "shutdown"]
    waiting = [t for t in tasks if t.state == "pending"]
    return waiting[0].err if waiting else ""


def test_slots_stay_with_their_data_through_updates_and_the_loss_of_a_node(cluster: Cluster) -> None:
    create(cluster)
    cluster.wait_running("db", 2)
    before = places(cluster)
    assert sorted(before.values()) == ["h2", "h3"]
    for _ in range(2):
        old = {t.id for t in cluster.running("db")}
        pyswarm(cluster, "service", "update", "-d", "--force", "db")
        wait_until(lambda old=old: not old & {t.id for t in cluster.running("db")}, 40, "all are replaced")  # type: ignore[misc]
        cluster.wait_running("db", 2)
        assert places(cluster) == before
    slot = next(name for name, node in before.items() if node == "h3")
    number = slot.rpartition(".")[2]
    assert starts(cluster, slot) == number * 3

    cluster.lab.cut("h3")
    reason = f"the data of volume data (slot {number}) is on h3, which is down"
    wait_until(lambda: reason in waits_for_data(cluster, slot), 40, "the slot waits for its data")
    assert reason in pyswarm(cluster, "service", "ps", "--no-trunc", "db")
    done = cluster.lab.sh("h1", "pyswarm", "volume", "ls")
    assert done.stderr == "WARNING: node h3 is left out: the node is down\n"
    assert [line.split()[1:] for line in done.stdout.splitlines()[1:]] == [
        ["data", node, name, "none"] for name, node in sorted(before.items(), key=lambda item: item[1])
    ]

    cluster.lab.heal("h3")
    wait_until(lambda: places(cluster) == before, 60, "the slot is back at its data")
    assert starts(cluster, slot) == number * 3, "its container ran on"


def test_a_host_that_joins_again_gets_its_slot_back_and_an_admin_may_choose_another_copy(cluster: Cluster) -> None:
    create(cluster)
    cluster.wait_running("db", 2)
    before = places(cluster)
    slot = next(name for name, node in before.items() if node == "h3")
    old = pyswarm(cluster, "node", "inspect", "--format", "{{.ID}}", "h3").strip()
    cluster.lab.sh("h3", "pyswarm", "swarm", "leave")
    removed = cluster.lab.sh("h1", "pyswarm", "node", "rm", "--force", old)
    assert "these slots wait until its host joins again" in removed.stderr
    token = pyswarm(cluster, "swarm", "join-token", "-q", "worker").strip()
    cluster.lab.sh("h3", "pyswarm", "swarm", "join", "--token", token, cluster.lab.ip("h1"))
    wait_until(lambda: places(cluster) == before, 40, "the slot is back at its data")
    assert starts(cluster, slot) == slot[-1] * 2

    cluster.lab.docker("h1", "volume", "create", "data")
    assert f"pyswarm volume adopt h1/data {slot}" in pyswarm(cluster, "service", "why", slot)
    refused = cluster.lab.sh("h1", "pyswarm", "volume", "adopt", "h1/data", slot, check=False)
    assert "h1 does not meet the constraint node.role==worker of db" in refused.stderr
    assert places(cluster) == before
    pyswarm(cluster, "service", "update", "--quiet", "--constraint-rm", "node.role==worker", "db")
    pyswarm(cluster, "volume", "adopt", "h1/data", slot)
    wait_until(lambda: places(cluster) == {**before, slot: "h1"}, 40, "the slot runs on the chosen copy")


def test_docker_lists_the_volumes_of_one_host_and_pyswarm_those_of_all(cluster: Cluster) -> None:
    lab = cluster.lab
    create(cluster)
    cluster.wait_running("db", 2)
    for host in ("h1", "h2"):
        lab.docker(host, "volume", "create", "old")
    assert lab.sh("h1", "docker", "volume", "ls", "-q").stdout.split() == ["old"]
    assert lab.sh("h2", "docker", "volume", "ls", "-q").stdout.split() == ["data", "old"]
    assert pyswarm(cluster, "volume", "ls", "-q").split() == ["h1/old", "h2/data", "h2/old", "h3/data"]
    assert pyswarm(cluster, "volume", "ls", "-q", "-f", "dangling=true").split() == ["h1/old", "h2/old"]

    shown = json.loads(lab.sh("h1", "docker", "volume", "inspect", "h2/data", "old").stdout)
    assert [volume["Name"] for volume in shown] == ["h2/data", "old"]
    assert len(json.loads(pyswarm(cluster, "volume", "inspect", "data"))) == 2

    refused = lab.sh("h1", "pyswarm", "volume", "rm", "data", check=False)
    assert "volume data is on 2 nodes (h2, h3): name one as h2/data, or say --all-nodes" in refused.stderr
    for client in ("pyswarm", "docker"):
        refused = lab.sh("h1", client, "volume", "rm", "h2/data", check=False)
        assert (refused.returncode, "volume is in use" in refused.stderr) == (1, True)
    assert lab.sh("h1", "sh", "-c", "docker volume rm $(docker volume ls -q)").stdout == "old\n"
    assert pyswarm(cluster, "volume", "ls", "-q").split() == ["h2/data", "h2/old", "h3/data"]

    # A volume with data of a service is not pruned, even while no container uses it.
    pyswarm(cluster, "service", "scale", "-d", "db=0")
    wait_until(lambda: not any(cluster.containers(host) for host in cluster.hosts), 40, "all containers are gone")
    assert "h2/old" in pyswarm(cluster, "volume", "prune", "-a", "-f")
    assert pyswarm(cluster, "volume", "ls", "-q").split() == ["h2/data", "h3/data"]
    pyswarm(cluster, "volume", "rm", "--all-nodes", "data")
    assert pyswarm(cluster, "volume", "ls", "-q") == ""
    assert lab.docker("h3", "volume", "ls", "-q").stdout == ""


@pytest.mark.long
def test_docker_volume_prune_affects_only_its_host_and_keeps_data_of_services(cluster: Cluster) -> None:
    lab = cluster.lab
    pyswarm(
        cluster, "service", "create", "-d", "--name", "db", "--constraint", "node.role==manager",
        "--mount", "type=volume,source=data,target=/data", "--stop-grace-period", "1s",
        "busybox:latest", "sleep", "1h",
    )  # fmt: skip
    # This volume exists before its service, so it has no label of the swarm.
    lab.docker("h2", "volume", "create", "uploads")
    pyswarm(
        cluster, "service", "create", "-d", "--name", "files", "--constraint", "node.hostname==h2",
        "--mount", "type=volume,source=uploads,target=/data", "--stop-grace-period", "1s",
        "busybox:latest", "sleep", "1h",
    )  # fmt: skip
    cluster.wait_running("db", 1)
    cluster.wait_running("files", 1)
    pyswarm(cluster, "service", "scale", "-d", "db=0", "files=0")
    wait_until(lambda: not cluster.containers("h1") and not cluster.containers("h2"), 40, "no container is left")
    old = {host: lab.docker(host, "volume", "create").stdout.strip() for host in cluster.hosts}
    lab.docker("h1", "volume", "create", "--opt", "type=tmpfs", "--opt", "device=tmpfs", "server")
    assert (
        f"Deleted Volumes:\n{old['h1']}\n" in lab.sh("h1", "docker", "system", "prune", "--volumes", "-f").stdout
    )
    left = {"h1/data", "h1/server", "h2/uploads", f"h2/{old['h2']}", f"h3/{old['h3']}"}
    assert set(pyswarm(cluster, "volume", "ls", "-q").split()) == left
    assert lab.sh("h1", "docker", "volume", "ls", "-q", "-f", "dangling=true").stdout.split() == ["server"]
    pyswarm(cluster, "volume", "rm", "h1/server")

    assert lab.sh("h2", "docker", "volume", "ls", "-q", "-f", "dangling=true").stdout.split() == [old["h2"]]
    lab.docker("h2", "volume", "create", "photos")
    lab.sh("h2", "docker", "volume", "prune", "-f", "--filter", "all=true")
    assert lab.docker("h2", "volume", "ls", "-q").stdout.split() == ["uploads"]


def test_docker_removes_and_prunes_on_a_worker_by_way_of_the_trash(cluster: Cluster) -> None:
    lab = cluster.lab

    def docker(*argv: str) -> str:
        done = lab.sh("h2", "docker", *argv, check=False)
        return done.stdout + done.stderr

    def trash() -> set[str]:
        return set(pyswarm(cluster, "volume", "ls", "--deleted", "--format", "{{.Name}}").split())

    docker("run", "--name", "writer", "-v", "named:/a", "-v", "pruned:/b", "busybox", "touch", "/a/1", "/b/2")
    assert "remove named: volume is in use - [" in docker("volume", "rm", "named")
    docker("rm", "writer")
    assert docker("volume", "rm", "named") == "named\n"
    assert "no such volume" in docker("volume", "rm", "named").lower()
    assert docker("volume", "prune", "-f", "--filter", "all=true").startswith("Deleted Volumes:\npruned\n")
    assert trash() >= {"named", "pruned"}
    pyswarm(cluster, "volume", "undelete", "h2/named")
    assert docker("run", "--rm", "-v", "named:/a", "busybox", "ls", "/a") == "1\n"

    pyswarm(cluster, "swarm", "update", "--volume-trash", "0")
    try:
        wait_until(lambda: not trash(), 20, "the worker has emptied its trash")
    finally:
        pyswarm(cluster, "swarm", "update", "--volume-trash", "7d")
