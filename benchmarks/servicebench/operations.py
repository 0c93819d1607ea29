"""Creates, changes and removes the services that are measured, and waits for the result.

Works with any Docker API.
"""

import http.client
import json
import time
import urllib.parse
from collections.abc import Callable, Sequence
from typing import Any

from lab import api
from storebench.figures import timed
from support.cluster import Cluster

#: Ends at once at SIGTERM, so that stopping a task does not take the whole grace period.
SLEEPER = ("sh", "-c", "trap 'exit 0' TERM; while :; do sleep 3600 & wait $!; done")
IMAGE = "busybox:latest"
NETWORK = "bench"
#: With room for 4,000 tasks.
SUBNET = "10.77.0.0/20"
#: Many times what is expected, for machines with other work.
LIMIT_S = 300.0
#: A request costs the manager a few milliseconds, which at twenty a second would show in the measurement.
POLL_S = 0.1
#: Many tasks are polled for less often, up to once a second for a hundred, as each takes longer than this.
_POLL_PER_TASK_S, _LONGEST_POLL_S = 0.01, 1.0


def poll(done: Callable[[], bool], what: str, every_s: float = POLL_S, limit_s: float = LIMIT_S) -> None:
    """Polls until ``done`` returns True, at the same pace for all systems."""
    until_s = time.monotonic() + limit_s
    while not done():
        if time.monotonic() > until_s:
            raise SystemExit(f"not within {limit_s:g} s: {what}")
        time.sleep(every_s)


def spec_of(name: str, replicas: int, env: Sequence[str] = (), **more: object) -> dict[str, Any]:
    """Returns the API's spec of a replicated service of idle containers on the network."""
    container = {"Image": IMAGE, "Args": list(SLEEPER), "Env": list(env)}
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": NETWORK}]},
        "Mode": {"Replicated": {"Replicas": replicas}},
        **more,
    }


def make_network(cluster: Cluster) -> None:
    """Creates the overlay network of all services here."""
    body = {"Name": NETWORK, "Driver": "overlay", "CheckDuplicate": True, "IPAM": {"Config": [{"Subnet": SUBNET}]}}
    must(cluster, "POST", "/networks/create", body)


def create_service(cluster: Cluster, name: str, replicas: int, host: str = "") -> float:
    """Creates a service, and returns the seconds until the API shows all its tasks as RUNNING. With ``host``, all
    tasks run on that host.
    """
    spec = spec_of(name, replicas)
    if host:
        spec["TaskTemplate"]["Placement"] = {"Constraints": [f"node.hostname=={host}"]}
    return start_service(cluster, spec)


def start_service(cluster: Cluster, spec: dict[str, Any]) -> float:
    """Creates a service from its spec, and returns the seconds until the API shows all its tasks as RUNNING."""

    def create() -> None:
        must(cluster, "POST", "/services/create", spec)
        _poll_running(cluster, spec["Name"], spec["Mode"]["Replicated"]["Replicas"])

    return timed(create)


def _poll_interval_s(tasks: int) -> float:
    return min(max(POLL_S, tasks * _POLL_PER_TASK_S), _LONGEST_POLL_S)


def _poll_running(cluster: Cluster, name: str, replicas: int) -> None:
    every_s = _poll_interval_s(replicas)
    poll(lambda: _running_count(cluster, name) >= replicas, f"{replicas} tasks of {name} run", every_s)


def _running_count(cluster: Cluster, name: str) -> int:
    """Returns the number of running tasks, by a request that costs the manager little."""
    wanted = urllib.parse.quote(json.dumps({"name": [name]}))
    (service,) = (s for s in cluster.get(f"/services?status=1&filters={wanted}") if s["Spec"]["Name"] == name)
    return int(service["ServiceStatus"]["RunningTasks"])


def change_service(cluster: Cluster, spec: dict[str, Any]) -> None:
    """Updates the service that has the spec's name."""
    version = cluster.get(f"/services/{spec['Name']}")["Version"]["Index"]
    must(cluster, "POST", f"/services/{spec['Name']}/update?version={version}", spec)


def replace_tasks(cluster: Cluster, name: str, change: Callable[[], None]) -> float:
    """Calls ``change``, and returns the seconds until new tasks run in the place of all of a service's tasks."""
    old = {task.id for task in cluster.running(name)}

    def is_replaced() -> bool:
        if len({task.id for task in cluster.running(name)} - old) < len(old):
            return False
        # The list with the ended tasks grows with each update, so it is read only at the end.
        return not any(task.id in old and task.state == "running" for task in cluster.tasks(name))

    def replace() -> None:
        change()
        poll(is_replaced, f"the tasks of {name} are replaced", _poll_interval_s(len(old)))

    return timed(replace)


def wait_for_update(cluster: Cluster, name: str) -> None:
    """Waits until no update of a service is in progress. An update watches its last tasks for some seconds."""
    poll(
        lambda: (cluster.get(f"/services/{name}").get("UpdateStatus") or {}).get("State") != "updating",
        f"the update of {name} has ended",
    )


def scale_service(cluster: Cluster, spec: dict[str, Any]) -> float:
    """Updates an existing service. Returns the seconds until as many tasks are RUNNING as the spec wants."""

    def scale() -> None:
        change_service(cluster, spec)
        _poll_running(cluster, spec["Name"], spec["Mode"]["Replicated"]["Replicas"])

    return timed(scale)


def remove_service(cluster: Cluster, name: str) -> tuple[float, float]:
    """Removes a service. Returns the seconds until none of its containers runs, and until the engines have none
    left.
    """
    engines = [cluster.lab.engine(host) for host in cluster.hosts]
    every_s = _poll_interval_s(_containers(engines, name)["running"])
    began_s = time.monotonic()
    must(cluster, "DELETE", f"/services/{name}")
    poll(lambda: _containers(engines, name)["running"] == 0, f"no container of {name} runs", every_s)
    stopped_s = time.monotonic() - began_s
    poll(lambda: _containers(engines, name)["all"] == 0, f"no container of {name} is left", every_s)
    return stopped_s, time.monotonic() - began_s


def _containers(engines: Sequence[str], service: str) -> dict[str, int]:
    label = {"label": [f"com.docker.swarm.service.name={service}"]}
    wanted = urllib.parse.quote(json.dumps(label))
    found = [c for e in engines for c in api.request(e, "GET", f"/containers/json?all=1&filters={wanted}")[1]]
    return {"all": len(found), "running": sum(c["State"] == "running" for c in found)}


def must(cluster: Cluster, method: str, path: str, body: object = None) -> Any:
    """Returns the answer to a request, which has to succeed."""
    status, answer = cluster.request(method, path, body)
    if status not in (http.client.OK, http.client.CREATED, http.client.NO_CONTENT):
        raise SystemExit(f"{method} {path}: {status} {answer}")
    return answer
