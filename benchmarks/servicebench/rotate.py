"""Measures how long it takes until all tasks of a large service have a secret's new content.

With pyswarm the secret gets a new version. Docker Swarm needs another secret, and an update of the service.
"""

import base64
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from storebench.figures import log
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.outside import Outside
from support.requester import Requester
from traffic import host_namespace

from pyswarm.common.ids import new_id
from servicebench.accounts import Accounts, of_control_plane
from servicebench.counts import work_counts
from servicebench.operations import (
    change_service,
    must,
    poll,
    remove_service,
    replace_tasks,
    spec_of,
    start_service,
)
from servicebench.turn import Turn

NAME, SECRET = "holder", "password"
PARALLELISM = 20
_PORT = 8080
#: Hosts go on with work that they have put off, so processor time is counted for this much longer.
_AFTERWARDS_S = 2.0
#: On SIGTERM this server stops listening at once, and ends when its open requests are answered.
_GRACEFUL_SERVER = (
    "trap 'kill $!; wait; while kill -0 -1 2>/dev/null; do sleep 0.1; done; exit 0' TERM; "
    "httpd -f -p 80 -h /www & wait"
)


def bench_rotate(turn: Turn) -> None:
    """Starts a service and replaces its tasks. Measures the time and the processor time of both steps, and
    pyswarm's writes and network updates for each replaced task.
    """
    cluster, replicas = turn.cluster, turn.replicas
    spec = _spec_with_new_secret(cluster, SECRET, replicas)
    started_s, starting = _accounted(turn, partial(start_service, cluster, spec))
    counted_before = work_counts(cluster) if turn.is_pyswarm else None
    replaced_s, replacing = _accounted(turn, partial(_rotate, cluster, replicas))
    where = "one host" if len(cluster.hosts) == 1 else f"{len(cluster.hosts)} hosts"
    turn.add_headline(f"Starting {replicas} tasks on {where}", started_s, "s")
    turn.add_headline(f"Replacing {replicas} tasks on {where}, {PARALLELISM} at a time", replaced_s, "s")
    _add_processor_time(turn, "starting", starting)
    _add_processor_time(turn, "replacing", replacing)
    if counted_before is not None:
        for what, count in work_counts(cluster).items():
            turn.add(f"For each replaced task: {what}", (count - counted_before[what]) / replicas)
    _remove(cluster)


def bench_traffic(turn: Turn) -> None:
    """Replaces the tasks of a web server while a client sends requests to its published port. Docker Swarm is left
    out, because its routing mesh needs IPVS, which not every machine's kernel has.
    """
    if not turn.is_pyswarm:
        return
    cluster, replicas = turn.cluster, turn.replicas
    _start_server(cluster, replicas)
    with Requester(host_namespace(cluster, "sw"), cluster.lab.ip(cluster.hosts[-1]), _PORT) as client:
        replaced_s, replacing = _accounted(turn, partial(_rotate, cluster, replicas))
    log(f"requests, {turn.system}: {client.tally}")
    turn.add(f"Replacing {replicas} tasks, {PARALLELISM} at a time", replaced_s, "s")
    _add_processor_time(turn, "replacing", replacing)
    turn.count("Answered requests", client.tally.good)
    turn.count("Failed requests", client.tally.failed)
    turn.count("Requests that a lost packet delayed", len(client.tally.slow))
    _remove(cluster)


def _accounted(turn: Turn, step: Callable[[], float]) -> tuple[float, dict[str, float]]:
    """Returns the seconds that a step reports, and the processor seconds that it cost, by kind of process."""
    accounts = Accounts(turn.cluster.lab.prefix)
    took_s = step()
    time.sleep(_AFTERWARDS_S)
    spent_s = accounts.read()
    log(f"processor seconds, {turn.system}: {spent_s}")
    return took_s, spent_s


def _add_processor_time(turn: Turn, activity: str, spent_s: dict[str, float]) -> None:
    turn.add(f"Processor time of the whole machine for {activity}", spent_s["machine"], "s")
    if turn.is_pyswarm:
        turn.add(f"Processor time of the control plane for {activity}", of_control_plane(spent_s), "s")


def _start_server(cluster: Cluster, replicas: int) -> None:
    spec = _spec_with_new_secret(cluster, SECRET, replicas)
    spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["sh", "-c", _GRACEFUL_SERVER]
    spec["EndpointSpec"] = {"Ports": [{"TargetPort": 80, "PublishedPort": _PORT}]}
    start_service(cluster, spec)
    poll(lambda: bool(Outside(cluster.lab).get(cluster.lab.ip(cluster.hosts[-1]), _PORT)), "the port answers")
    time.sleep(_AFTERWARDS_S)


def _rotate(cluster: Cluster, replicas: int) -> float:
    return replace_tasks(cluster, NAME, partial(_change_secret, cluster, replicas))


def _change_secret(cluster: Cluster, replicas: int) -> None:
    if isinstance(cluster, DockerSwarm):
        change_service(cluster, _spec_with_new_secret(cluster, f"{SECRET}-2", replicas))
    else:
        version = cluster.get(f"/secrets/{SECRET}")["Version"]["Index"]
        must(cluster, "POST", f"/secrets/{SECRET}/update?version={version}", _random_secret(SECRET))


def _remove(cluster: Cluster) -> None:
    remove_service(cluster, NAME)
    for secret in cluster.get("/secrets"):
        must(cluster, "DELETE", f"/secrets/{secret['ID']}")


def _random_secret(name: str) -> dict[str, str]:
    return {"Name": name, "Data": base64.b64encode(new_id().encode()).decode()}


def _spec_with_new_secret(cluster: Cluster, secret: str, replicas: int) -> dict[str, Any]:
    """Creates a secret of this name, and returns the spec of the measured service with a reference to it."""
    secret_id = must(cluster, "POST", "/secrets/create", _random_secret(secret))["ID"]
    spec = spec_of(NAME, replicas, UpdateConfig={"Parallelism": PARALLELISM})
    target = {"Name": SECRET, "UID": "0", "GID": "0", "Mode": 0o444}
    reference = {"File": target, "SecretID": secret_id, "SecretName": secret}
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [reference]
    return spec
