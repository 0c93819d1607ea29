"""Updates that fail, are rolled back, lose their leader or a node; services that begin after others."""

import json
from typing import Any
from urllib.parse import quote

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


def containers(cluster: Cluster, name: str) -> set[str]:
    return {task.container for task in cluster.running(name)}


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


@pytest.mark.long
def test_changing_a_label_with_the_stock_client_replaces_no_task(cluster: Cluster) -> None:
    options = ("--mount", "type=volume,source=zz,target=/a", "--mount", "type=tmpfs,target=/z")
    options += ("--mount", "type=volume,source=bb,target=/m", "--ulimit", "nofile=100:200", "--ulimit", "core=1:2")
    options += ("--cap-add", "NET_ADMIN", "--cap-add", "CHOWN", "-e", "B=1", "-e", "A=2", "-p", "8443:443/tcp")
    options += ("--update-parallelism", "0", "--update-monitor", "1s")
    create_web = (
        "pyswarm",
        "service",
        "create",
        "-d",
        "--name",
        "web",
        "--replicas",
        "2",
        *options,
        "-p",
        "8080:80",
    )
    cluster.lab.sh("h1", *create_web, "busybox:latest", *RUNS)

    def settled(env: list[str]) -> dict[str, str]:
        """Which container runs which task, once all of them have this environment."""

        def there() -> dict[str, str]:
            found = {t.id: t.container for t in cluster.running("web")}
            specs = cluster.get("/tasks?filters=" + quote(json.dumps({"service": ["web"], "id": list(found)})))
            envs = [sorted(task["Spec"]["ContainerSpec"]["Env"]) for task in specs]
            return found if len(found) == 2 and envs == [env, env] else {}

        return wait_until(there, TIMEOUT_S, f"two tasks run with {env}", 0.2)

    def docker_update(*change: str) -> None:
        cluster.lab.sh("h1", "docker", "service", "update", *change, "web", timeout_s=TIMEOUT_S)

    first = settled(["A=2", "B=1"])
    docker_update("--label-add", "x=y")
    assert cluster.get("/services/web")["Spec"]["Labels"] == {"x": "y"}
    assert settled(["A=2", "B=1"]) == first
    docker_update("--env-add", "C=3")
    second = settled(["A=2", "B=1", "C=3"])
    docker_update("--label-add", "x=z")
    assert settled(["A=2", "B=1", "C=3"]) == second
    docker_update("--env-rm", "C")
    assert not settled(["A=2", "B=1"]).keys() & (first | second).keys()


@pytest.mark.long
def test_two_manual_rollbacks_restore_the_newer_spec(cluster: Cluster) -> None:
    create(cluster, "web", 2)
    cluster.wait_running("web", 2)
    other = ["sh", "-c", "trap 'exit 0' TERM; sleep 3601 & wait"]
    update(cluster, "web", other, "A=2", Parallelism=0)
    wait_state(cluster, "web", "completed")
    for command in (RUNS, other):
        cluster.lab.sh("h1", "pyswarm", "service", "rollback", "-d", "web")
        assert status_of(cluster, "web")[1] in ("manually requested rollback", "rollback completed")
        assert wait_state(cluster, "web", "rollback_completed") == "rollback completed"
        assert commands(cluster, "web") == [command] * 2
    refused = cluster.lab.sh("h1", "pyswarm", "service", "rollback", "nowhere", check=False)
    assert refused.returncode == 1
    create(cluster, "new", 1)
    refused = cluster.lab.sh("h1", "pyswarm", "service", "rollback", "new", check=False)
    assert refused.stderr.strip().endswith("service new does not have a previous spec")


@pytest.mark.long
def test_an_update_goes_on_after_the_leader_is_lost(cluster: Cluster) -> None:
    create(cluster, "web", 6)
    cluster.wait_running("web", 6)
    old = containers(cluster, "web")
    update(cluster, "web", RUNS, "A=3", Delay=SECOND_NS)
    wait_until(lambda: len(containers(cluster, "web") - old) >= 2, TIMEOUT_S, "two tasks are new", 0.1)
    leader = cluster.leader()
    cluster.ask = next(host for host in cluster.managers if host != leader)
    done = {t.container for t in cluster.running("web") if t.container not in old and t.node != leader}
    cluster.lab.kill(leader, "daemon")
    cluster.lab.start(leader, "daemon")
    assert wait_state(cluster, "web", "completed") == "update completed"
    cluster.wait_running("web", 6)
    now = containers(cluster, "web")
    assert not now & old
    assert done <= now, "what was done is not done again"


@pytest.mark.long
def test_an_update_goes_on_after_a_node_is_lost(cluster: Cluster) -> None:
    create(cluster, "web", 6, UpdateConfig={**CONFIG, "Order": "start-first"})
    cluster.wait_running("web", 6)
    old = containers(cluster, "web")
    update(cluster, "web", RUNS, "A=4", Order="start-first", Delay=SECOND_NS)
    wait_until(lambda: len(containers(cluster, "web") - old) >= 1, TIMEOUT_S, "a task is new", 0.1)
    cluster.lab.cut("h4")
    assert wait_state(cluster, "web", "completed") == "update completed"
    tasks = cluster.wait_running("web", 6)
    assert "h4" not in {t.node for t in tasks}
    assert sorted(t.name for t in tasks) == [f"web.{n}" for n in range(1, 7)]
    assert not {t.container for t in tasks} & old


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
