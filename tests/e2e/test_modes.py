"""Global services and jobs on real hosts, and tasks that are bound to a node that is lost."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

#: It ends on SIGTERM at once.
RUNS = ("busybox:latest", "sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")
#: For a few tasks, on a machine that does other things as well.
TIMEOUT_S = 90.0
#: Of services that run on: every task that is made is watched for as long.
MONITOR = ("--update-monitor", "1s")


def pyswarm(cluster: Cluster, *command: str) -> str:
    return cluster.lab.sh(cluster.ask, "pyswarm", *command, timeout_s=TIMEOUT_S).stdout


def create(cluster: Cluster, name: str, *options: str, command: tuple[str, ...] = RUNS) -> str:
    return pyswarm(cluster, "service", "create", "--name", name, *options, *command)


def tasks(cluster: Cluster, service: str) -> list[dict[str, Any]]:
    listed: list[dict[str, Any]] = cluster.get("/tasks")
    service_id = cluster.get(f"/services/{service}")["ID"]
    return [task for task in listed if task["ServiceID"] == service_id]


def places(cluster: Cluster, service: str) -> list[str]:
    """The hosts on which the service's tasks run and are to."""
    return sorted(task.node for task in cluster.running(service))


def wait_places(cluster: Cluster, service: str, hosts: list[str]) -> None:
    wait_until(lambda: places(cluster, service) == hosts, TIMEOUT_S, f"{service} runs on {hosts} only", 0.2)


def listed(cluster: Cluster, name: str) -> tuple[str, str]:
    """Its mode and replicas, as ``service ls`` shows them."""
    lines = pyswarm(cluster, "service", "ls", "--format", "{{.Name}};{{.Mode}};{{.Replicas}}").splitlines()
    return next((mode, count) for found, mode, count in (line.split(";") for line in lines) if found == name)


def settled(cluster: Cluster, condition: Callable[[], bool], what: str) -> None:
    wait_until(condition, TIMEOUT_S, what, 0.2)


def test_a_global_service_follows_the_nodes(cluster: Cluster) -> None:
    create(cluster, "agent", "--mode", "global", *MONITOR, "--restart-delay", "1s")
    assert places(cluster, "agent") == ["h1", "h2", "h3", "h4"], "create waits until it runs everywhere"
    assert listed(cluster, "agent") == ("global", "4/4")
    before = {task.node: task.id for task in cluster.running("agent")}
    try:
        pyswarm(cluster, "node", "update", "--availability", "pause", "h3")
        pyswarm(cluster, "node", "update", "--availability", "drain", "--wait", "h4")
        wait_places(cluster, "agent", ["h1", "h2", "h3"])
        pyswarm(cluster, "service", "update", "--env-add", "A=1", "--constraint-add", "node.hostname!=h2", "agent")
        wait_places(cluster, "agent", ["h1", "h3"])
        assert {t.node: t.id for t in cluster.running("agent")}["h3"] == before["h3"], (
            "nothing moves on a paused node"
        )
    finally:
        for host in ("h3", "h4"):
            pyswarm(cluster, "node", "update", "--availability", "active", host)
    wait_places(cluster, "agent", ["h1", "h3", "h4"])
    settled(
        cluster,
        lambda: all(task.id not in before.values() for task in cluster.running("agent")),
        "the update reached the node that was paused",
    )


def test_a_replicated_job_runs_its_tasks_in_parallel_and_again_after_an_update(cluster: Cluster) -> None:
    job = ("busybox:latest", "sh", "-c", "sleep 1")
    options = ("--mode", "replicated-job", "--replicas", "5", "--max-concurrent", "2")
    output = create(cluster, "fill", *options, command=job)
    assert "job complete" in output
    assert listed(cluster, "fill") == ("replicated job", "0/2 (5/5 completed)")
    done = tasks(cluster, "fill")
    assert sorted(task["Slot"] for task in done if "Slot" in task) == [1, 2, 3, 4], "slots are shown from 0"
    names = {t["ID"]: t["Pyswarm"]["Name"] for t in done}
    assert sorted(names.values()) == [f"fill.{number}" for number in range(5)]
    assert all(names[t["ID"]] == f"fill.{t.get('Slot', 0)}" for t in done), "one number for each task"
    assert {(t["Status"]["State"], t["DesiredState"]) for t in done} == {("complete", "complete")}
    starts = sorted((t["Status"]["Timestamp"], t["CreatedAt"]) for t in done)
    assert sum(1 for _, created in starts if created < starts[0][0]) == 2, "two began before the first ended"
    pyswarm(cluster, "service", "update", "--env-add", "RUN=2", "fill")
    assert cluster.get("/services/fill")["JobStatus"]["JobIteration"]["Index"] == 1

    assert listed(cluster, "fill") == ("replicated job", "0/2 (5/5 completed)")
    runs = Counter((t["JobIteration"].get("Index", 0), t["Status"]["State"]) for t in tasks(cluster, "fill"))
    assert runs == {(0, "complete"): 5, (1, "complete"): 5}, "the tasks of the first run stay"


@pytest.mark.long
def test_tasks_bound_to_a_lost_node_keep_running_there_when_it_returns(cluster: Cluster) -> None:
    create(cluster, "agent", "--mode", "global", *MONITOR)
    create(cluster, "bound", "--constraint", "node.hostname==h4")
    create(cluster, "data", "--constraint", "node.hostname==h4", "--mount", "type=volume,source=kept,target=/data")
    create(cluster, "any", "--replicas", "4")
    for name, count in (("agent", 4), ("bound", 1), ("data", 1), ("any", 4)):
        cluster.wait_running(name, count)
    kept = ("agent", "bound", "data")
    before = {name: cluster.starts_of(name) for name in kept}
    cluster.lab.cut("h4")
    try:
        wait_until(lambda: cluster.node_state("h4") == "down", TIMEOUT_S, "h4 is down")
        settled(cluster, lambda: "h4" not in places(cluster, "any"), "what can runs elsewhere")
        wait_until(lambda: [t.state for t in cluster.tasks("bound")].count("pending") == 1, TIMEOUT_S, "one waits")
    finally:
        cluster.lab.heal("h4")
    wait_until(lambda: cluster.node_state("h4") == "ready", TIMEOUT_S, "h4 is back")
    # Only the tasks that were replaced meanwhile are stopped there.
    settled(cluster, lambda: len(cluster.started_at("h4")) == len(kept), "three containers run on h4")
    assert {name: cluster.starts_of(name) for name in kept} == before
