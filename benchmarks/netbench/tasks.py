"""Services of one task on a given host, which run alike on both systems."""

from typing import Any

import names
from servicebench.operations import NETWORK, spec_of
from support.cluster import Cluster, RunningTask


def run_on(cluster: Cluster, host: str, name: str, network: str = NETWORK, **endpoint: Any) -> RunningTask:
    """Creates a service and waits until its task runs. The task is not started again when it ends."""
    begin_on(cluster, host, name, network, **endpoint)
    return cluster.wait_running(name, 1)[0]


def begin_on(cluster: Cluster, host: str, name: str, network: str = NETWORK, **endpoint: Any) -> None:
    """Creates a service with one task on ``host``, without waiting for the task. ``endpoint`` are fields of its
    EndpointSpec.
    """
    spec = spec_of(name, 1)
    if endpoint:
        spec["EndpointSpec"] = endpoint
    spec["TaskTemplate"] |= {
        "Networks": [{"Target": network}],
        "Placement": {"Constraints": [f"node.hostname=={host}"]},
        "RestartPolicy": {"Condition": "none"},
    }
    status, answer = cluster.request("POST", "/services/create", spec)
    assert status == 201, answer


def remove(cluster: Cluster, *services: str) -> None:
    """Removes services."""
    for name in services:
        cluster.request("DELETE", f"/services/{name}")


def netns(cluster: Cluster, task: RunningTask) -> str:
    """Returns the file that stands for a task's network namespace."""
    return names.namespace_of(cluster, task)
