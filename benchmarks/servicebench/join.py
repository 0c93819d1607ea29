"""Measures the time from a worker's join until it runs a task."""

import http.client
import json
import urllib.parse
from functools import partial

from lab import api
from storebench.figures import timed
from support.cluster import Cluster

from servicebench.operations import LIMIT_S, must, poll, remove_service, spec_of
from servicebench.turn import Turn

_NAME = "everywhere"
#: The numbers of services in the small and in the large swarm.
_SERVICES = (1, 200)
_POLL_S = 0.02


def bench_join(turn: Turn) -> None:
    """Lets the worker leave and join again, in a small and in a large swarm. One service is global, and the others
    are on the same network and have no replicas.
    """
    cluster, worker = turn.cluster, turn.cluster.hosts[-1]
    must(cluster, "POST", "/services/create", spec_of(_NAME, 0, Mode={"Global": {}}))
    others: list[str] = []
    for services in _SERVICES:
        while len(others) + 1 < services:
            others.append(must(cluster, "POST", "/services/create", spec_of(f"other{len(others)}", 0))["ID"])
        poll(partial(_runs_task, cluster, worker), f"{worker} runs a task")
        _leave(cluster, worker)
        swarm = "one service" if services == 1 else f"{services} services"
        token = cluster.get("/swarm")["JoinTokens"]["Worker"]
        turn.add(
            f"From a join until the first task runs, with {swarm}", timed(partial(_join, cluster, token)), "s"
        )
    for service_id in others:
        must(cluster, "DELETE", f"/services/{service_id}")
    remove_service(cluster, _NAME)


def _leave(cluster: Cluster, host: str) -> None:
    (node,) = (node for node in cluster.nodes() if node["Description"]["Hostname"] == host)
    _post(cluster, host, "/swarm/leave")
    must(cluster, "DELETE", f"/nodes/{node['ID']}?force=true")
    poll(lambda: not _runs_task(cluster, host), f"{host} has stopped its task")


def _join(cluster: Cluster, token: str) -> None:
    """Joins the last host as a worker, and waits until its engine runs the global service's task."""
    host, manager = cluster.hosts[-1], f"{cluster.lab.ip('h1')}:2377"
    _post(
        cluster, host, "/swarm/join", {"ListenAddr": "0.0.0.0:2377", "RemoteAddrs": [manager], "JoinToken": token}
    )
    poll(partial(_runs_task, cluster, host), f"{host} runs a task", _POLL_S)


def _post(cluster: Cluster, host: str, path: str, body: object = None) -> None:
    status, answer = api.request(cluster.socket(host), "POST", path, body, LIMIT_S)
    if status != http.client.OK:
        raise SystemExit(f"POST {path} on {host}: {status} {answer}")


def _runs_task(cluster: Cluster, host: str) -> bool:
    wanted = urllib.parse.quote(json.dumps({"label": [f"com.docker.swarm.service.name={_NAME}"]}))
    return bool(api.request(cluster.lab.engine(host), "GET", f"/containers/json?filters={wanted}")[1])
