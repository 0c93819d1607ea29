"""Fills both clusters with stacks whose tasks stay pending, so that thousands of tasks need no containers."""

from typing import Any

from servicebench.operations import must, poll, spec_of
from support.cluster import Cluster

from apibench.rig import Rig
from pyswarm.common.docker.labels import STACK_LABEL

SERVICES_PER_STACK = 10
REPLICAS = 10
#: No node meets this constraint.
_NOWHERE = "node.labels.absent==true"


def add_stacks(rig: Rig, numbers: range) -> None:
    """Creates the stacks with these numbers, each with a network, a secret, a config and its services."""
    for system, cluster in rig.clusters.items():
        for stack_number in numbers:
            stack = f"stack{stack_number}"
            named = {"Name": f"{stack}_default", "Labels": {STACK_LABEL: stack}}
            must(cluster, "POST", "/networks/create", {**named, "Driver": "overlay"})
            for kind in ("secrets", "configs"):
                must(cluster, "POST", f"/{kind}/create", {**named, "Data": "ZGF0YQ=="})
            for number in range(stack_number * SERVICES_PER_STACK, (stack_number + 1) * SERVICES_PER_STACK):
                must(cluster, "POST", "/services/create", service_spec(number))
        rig.settle(system)


def service_spec(number: int) -> dict[str, Any]:
    """Returns the spec of the service with this number, counted across all stacks."""
    stack = f"stack{number // SERVICES_PER_STACK}"
    spec = spec_of(f"{stack}_app{number}", REPLICAS, ["MODE=production"], Labels={STACK_LABEL: stack})
    spec["TaskTemplate"] |= {
        "Networks": [{"Target": f"{stack}_default"}],
        "Placement": {"Constraints": [_NOWHERE]},
    }
    return spec


def recreate_services(cluster: Cluster, numbers: range) -> None:
    """Removes the services with these numbers and creates them again, which replaces their tasks."""
    specs = [service_spec(number) for number in numbers]
    staying = len(cluster.get("/tasks")) - len(specs) * REPLICAS
    for spec in specs:
        must(cluster, "DELETE", f"/services/{spec['Name']}")
    poll(lambda: len(cluster.get("/tasks")) == staying, "the tasks of the removed services are deleted")
    for spec in specs:
        must(cluster, "POST", "/services/create", spec)
