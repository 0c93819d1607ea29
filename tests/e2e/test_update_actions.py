"""Updates that fail or are rolled back, and services that begin after others."""

from typing import Any

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

#: It ends on SIGTERM at once.
RUNS = ["sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait"]
FAILS = ["sh", "-c", "exit 3"]
SECOND_NS = 10**9
CONFIG = {"Parallelism": 1, "Monitor": SECOND_NS, "FailureAction": "pause", "Order": "stop-first"}
#: On a busy machine it may take seconds until a task that ends at once is known to have failed.
SEEN_TO_FAIL = {"Monitor": 5 * SECOND_NS, "Delay": 4 * SECOND_NS}
#: An update of a few tasks, on a machine that does other things as well.
TIMEOUT_S = 90.0


def create(cluster: Cluster, name: str, replicas: int = 4, **more: Any) -> None:
    spec = {
        "Name": name,
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Command": RUNS},
            "RestartPolicy": {"Condition": "any", "Delay": SECOND_NS},
        },
        "UpdateConfig": CONFIG,
        **more,
    }
    status, answer = cluster.request("POST", "/services/create", spec)
    assert status == 201, answer


def update(cluster: Cluster, name: str, command: list[str], env: str, query: str = "", **config: Any) -> None:
    """Another command or environment: every task is replaced."""
    service = cluster.get(f"/services/{name}")
    spec = service["Spec"]
    spec["TaskTemplate"]["ContainerSpec"] |= {"Command": command, "Env": [env]}
    spec["UpdateConfig"] = {**CONFIG, **config}
    path = f"/services/{service['ID']}/update?version={service['Version']['Index']}{query}"
    status, answer = cluster.request("POST", path, spec)
    assert status == 200, answer


def status_of(cluster: Cluster, name: str) -> tuple[str, str]:
    status = cluster.get(f"/services/{name}").get("UpdateStatus") or {}
    return status.get("State", ""), status.get("Message", "")


def wait_state(cluster: Cluster, name: str, state: str) -> str:
    """Waits for an update's state; returns its message."""

    def reached() -> bool:
        try:
            return status_of(cluster, name)[0] == state
        except (AssertionError, OSError):
            return False

    wait_until(reached, TIMEOUT_S, f"the update of {name} is {state}", 0.2)
    return status_of(cluster, name)[1]


def commands(cluster: Cluster, name: str) -> list[list[str]]:
    """The command of each running container of a service."""
    found = {c: v for host in cluster.hosts for c, v in cluster.containers(host).items()}
    return [found[t.container]["Config"]["Entrypoint"] for t in cluster.running(name)]


def test_the_failure_action_decides_whether_a_failed_update_pauses_goes_on_or_rolls_back(cluster: Cluster) -> None:
    replicas = {"pause": 4, "continue": 2, "rollback": 4}
    for name, count in replicas.items():
        create(cluster, name, count)
    for name, count in replicas.items():
        cluster.wait_running(name, count)
    before = {name: cluster.starts_of(name) for name in ("pause", "rollback")}
    for name in ("pause", "rollback"):
        update(cluster, name, FAILS, "A=1", FailureAction=name, **SEEN_TO_FAIL)
    update(cluster, "continue", FAILS, "A=1", FailureAction="continue")

    def all_tried() -> bool:
        return len({t.name for t in cluster.tasks("continue") if t.state == "failed"}) == 2

    wait_until(all_tried, TIMEOUT_S, "every slot was updated, whatever came of it", 0.5)
    assert wait_state(cluster, "continue", "completed").startswith("update completed")
    cluster.request("DELETE", "/services/continue")  # its tasks would start again every second

    message = wait_state(cluster, "pause", "paused")
    assert message.startswith("update paused due to failure or early termination of task ")
    # The engines are asked, as the task of the failed slot may have ended while it is still shown as running.
    starts = {start for host in cluster.hosts for start in cluster.started_at(host).items()}
    assert len(starts & before["pause"].items()) >= 2, "one at a time, and no more once it failed"

    message = wait_state(cluster, "rollback", "rollback_completed")
    assert message == "rollback completed"
    cluster.wait_running("rollback", 4, TIMEOUT_S)
    assert commands(cluster, "rollback") == [RUNS] * 4
    assert len(cluster.starts_of("rollback").items() & before["rollback"].items()) >= 2
    assert "PreviousSpec" not in cluster.get("/services/rollback")

    cluster.lab.sh("h1", "docker", "service", "scale", "-d", "pause=5")
    assert status_of(cluster, "pause")[0] == "paused", "scaling is no reason to go on"
    cluster.lab.sh("h1", "docker", "service", "rollback", "-d", "pause")
    wait_state(cluster, "pause", "rollback_completed")
    cluster.wait_running("pause", 5, TIMEOUT_S)
    assert commands(cluster, "pause") == [RUNS] * 5


def test_services_start_after_those_that_they_depend_on(cluster: Cluster) -> None:
    create(cluster, "web", 2, Pyswarm={"DependsOn": [{"Service": "db", "Condition": "healthy"}]})

    def held() -> bool:
        tasks = cluster.tasks("web")
        return len(tasks) == 2 and all((t.state, t.desired) == ("ready", "ready") for t in tasks)

    wait_until(held, TIMEOUT_S, "its tasks are made and held")
    create(cluster, "db", 3)
    cluster.wait_running("web", 2, TIMEOUT_S)
    starts = {
        name: [cluster.containers(t.node)[t.container]["State"]["StartedAt"] for t in cluster.running(name)]
        for name in ("db", "web")
    }
    assert len(starts["db"]) == 3
    assert max(starts["db"]) < min(starts["web"])
    body = {"Name": "db2", "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest"}}}
    refused, answer = cluster.request(
        "POST", "/services/create", {**body, "Pyswarm": {"DependsOn": [{"Service": "db2"}]}}
    )
    assert (refused, answer["message"]) == (400, "depends-on: service db2 cannot depend on itself")
