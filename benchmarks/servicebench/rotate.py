"""Measures how long it takes until all tasks of a large service have a secret's new content.

With pyswarm the secret gets a new version. Docker Swarm needs another secret, and an update of the service.
"""

import base64
import time
from collections.abc import Iterator
from contextlib import contextmanager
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
    wait_for_update,
)
from servicebench.systems import Clusters, in_turn, on_all, only_pyswarm
from servicebench.table import SampleTable

NAME, SECRET = "holder", "password"
_PORT = 8080
#: Hosts go on with work that they have put off, so processor time is counted for this much longer.
_AFTERWARDS_S = 2.0
#: On SIGTERM this server stops listening at once, and ends when its open requests are answered.
_GRACEFUL_SERVER = (
    "trap 'kill $!; wait; while kill -0 -1 2>/dev/null; do sleep 0.1; done; exit 0' TERM; "
    "httpd -f -p 80 -h /www & wait"
)


def bench_rotate(clusters: Clusters, repeat: int, replicas: int) -> SampleTable:
    """Starts a service and replaces its tasks, in each cluster in turn. Measures the time of both steps, and
    pyswarm's work.
    """
    times, work = SampleTable(), SampleTable()
    for number in range(repeat):
        for system, cluster in in_turn(clusters, number):
            spec = _spec_with_new_secret(cluster, SECRET, replicas)
            with _processor_time(work, system, cluster, "starting"):
                times.add(f"Starting {replicas} tasks", system, start_service(cluster, spec), "s")
            with _counts(work, system, cluster, replicas), _processor_time(work, system, cluster, "replacing"):
                _rotate(times, system, cluster, replicas)
            _remove(cluster)
    times.extend(work)
    return times


def bench_traffic(clusters: Clusters, repeat: int, replicas: int) -> SampleTable:
    """Replaces the tasks of a web server while a client sends requests to its published port. Docker Swarm is left
    out, because its routing mesh needs IPVS, which not every machine's kernel has.
    """
    measured, clusters = SampleTable(), only_pyswarm(clusters)
    for cluster in clusters.values():
        _start_server(cluster, replicas)
    for number in range(repeat):
        for system, cluster in in_turn(clusters, number):
            wait_for_update(cluster, NAME)
            client = Requester(host_namespace(cluster, "sw"), cluster.lab.ip(cluster.hosts[-1]), _PORT)
            with client, _processor_time(measured, system, cluster, "replacing"):
                _rotate(measured, system, cluster, replicas)
            log(f"requests, {system}: {client.tally}")
            measured.count("Answered requests", system, client.tally.good)
            measured.count("Failed requests", system, client.tally.failed)
            measured.count("Requests that a lost packet delayed", system, len(client.tally.slow))
    on_all(clusters, _remove)
    return measured


@contextmanager
def _processor_time(measured: SampleTable, system: str, cluster: Cluster, activity: str) -> Iterator[None]:
    """Records the processor time that pyswarm's control plane uses for the block, and logs that of all kinds of
    processes.
    """
    accounts = Accounts(cluster.lab.prefix)
    yield
    time.sleep(_AFTERWARDS_S)
    spent_s = accounts.read()
    log(f"processor seconds for {activity}, {system}: {spent_s}")
    if not isinstance(cluster, DockerSwarm):
        measured.add(f"Processor time of the control plane for {activity}", system, of_control_plane(spent_s), "s")


@contextmanager
def _counts(measured: SampleTable, system: str, cluster: Cluster, replicas: int) -> Iterator[None]:
    """Records pyswarm's writes and passes during the block, for each of ``replicas`` tasks."""
    if isinstance(cluster, DockerSwarm):
        yield
        return
    before = work_counts(cluster)
    yield
    for what, count in work_counts(cluster).items():
        measured.add(f"For each replaced task: {what}", system, (count - before[what]) / replicas)


def _start_server(cluster: Cluster, replicas: int) -> None:
    spec = _spec_with_new_secret(cluster, SECRET, replicas)
    spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["sh", "-c", _GRACEFUL_SERVER]
    spec["EndpointSpec"] = {"Ports": [{"TargetPort": 80, "PublishedPort": _PORT}]}
    start_service(cluster, spec)
    poll(lambda: bool(Outside(cluster.lab).get(cluster.lab.ip(cluster.hosts[-1]), _PORT)), "the port answers")
    time.sleep(_AFTERWARDS_S)


def _rotate(measured: SampleTable, system: str, cluster: Cluster, replicas: int) -> None:
    took_s = replace_tasks(cluster, NAME, partial(_change_secret, cluster, replicas))
    measured.add(f"Replacing {replicas} tasks, {_parallelism(replicas)} at a time", system, took_s, "s")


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


def _parallelism(replicas: int) -> int:
    return max(1, replicas // 5)


def _random_secret(name: str) -> dict[str, str]:
    return {"Name": name, "Data": base64.b64encode(new_id().encode()).decode()}


def _spec_with_new_secret(cluster: Cluster, secret: str, replicas: int) -> dict[str, Any]:
    """Creates a secret of this name, and returns the spec of the measured service with a reference to it."""
    secret_id = must(cluster, "POST", "/secrets/create", _random_secret(secret))["ID"]
    spec = spec_of(NAME, replicas, UpdateConfig={"Parallelism": _parallelism(replicas)})
    target = {"Name": SECRET, "UID": "0", "GID": "0", "Mode": 0o444}
    reference = {"File": target, "SecretID": secret_id, "SecretName": secret}
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [reference]
    return spec
