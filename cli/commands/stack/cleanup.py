"""Waits until the hosts have cleaned up after services that a command has removed.

The managers forget a task as soon as it has ended. Its host then removes the task's container, the volumes of its
image that have stayed empty, and the bridges of networks that no task uses. A command that follows at once would
still find all of these. Docker Compose, for example, would take a bridge for the project's network, and then fail
with "network not found".
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, swarm_if_admin
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.docker.image_volumes import named_mount
from pyswarm.common.docker.labels import IMAGE_VOLUME_LABEL, SERVICE_ID_LABEL, STACK_LABEL
from pyswarm.common.docker.ownership import cluster_network_of, task_of_container

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume

_POLL_S = 0.1
#: How long a host may take without removing anything.
_PROGRESS_TIMEOUT_S = 20.0
#: The same while a container is left, whose files may take long to delete. The node then reports the hang itself.
_CONTAINER_TIMEOUT_S = 60.0
_ANSWER_TIMEOUT_S = 10.0


class _Removed(NamedTuple):
    """What a command has removed from a stack. ``services`` has the names of the services, by their IDs."""

    stack: str
    services: dict[str, str]
    network_ids: Collection[str]
    #: The IDs of the swarm's services if none of the stack's is left, and otherwise None.
    other_service_ids: Collection[str] | None

    def includes(self, service_id: str) -> bool:
        """Returns whether the command has to wait for a service's containers that have the stack's label."""
        if self.other_service_ids is None:
            return service_id in self.services
        return service_id not in self.other_service_ids


class _Leftover(NamedTuple):
    """Something that a host still has. ``phrase`` names it, and says what becomes of it."""

    phrase: str
    is_container: bool = False


@contextmanager
def awaiting_cleanup(client: Client, stack: str) -> Iterator[list[str]]:
    """After the block, waits until the stack's hosts have no container, empty image volume or bridge of the
    services and networks that the block has removed. Once the stack has no service, a container that an earlier
    removal has left counts too.

    Yields a list that then gets an error message for each container that stays. A bridge or volume that stays
    causes only a warning, as in Docker Compose, because others may use it. Only an admin's command waits for
    containers and bridges, because other users may not ask a host's engine.
    """
    node_ids = {task.get("NodeID") for task in listed(client, "tasks", stack)}
    services, network_ids = _services(client, stack), _network_ids(client, stack)
    errors: list[str] = []
    yield errors
    remaining = _services(client, stack)
    removed = _Removed(
        stack,
        {service_id: name for service_id, name in services.items() if service_id not in remaining},
        network_ids - _network_ids(client, stack),
        # The container of a service outside the stack can have the stack's label from its image.
        None if remaining else {service["ID"] for service in client.listed("services")},
    )
    is_admin = swarm_if_admin(client) is not None
    for node in client.listed("nodes"):
        # Once the services are gone, as when the user repeats the command, nothing says which hosts they ran on.
        if (node["ID"] in node_ids or not services) and node["Status"]["State"] == "ready":
            with closing(client.another(_ANSWER_TIMEOUT_S)) as impatient_client:
                left = _wait_for_host(impatient_client, node["ID"], removed, is_admin=is_admin)
            for leftover in left:
                message = f"{node['Description']['Hostname']} still has {leftover.phrase}"
                if leftover.is_container:
                    errors.append(message)
                else:
                    warn(None, [message])


def _services(client: Client, stack: str) -> dict[str, str]:
    return {service["ID"]: service["Spec"]["Name"] for service in listed(client, "services", stack)}


def _network_ids(client: Client, stack: str) -> set[str]:
    return {network["Id"] for network in listed(client, "networks", stack)}


def _wait_for_host(client: Client, node_id: str, removed: _Removed, *, is_admin: bool) -> list[_Leftover]:
    """Waits until a host has cleaned up, or makes no more progress. Returns what stays."""
    left: list[_Leftover] = []
    progressed_s = time.monotonic()
    for _ in rounds(_POLL_S, math.inf):
        # The host removes volumes after their containers, so they are looked for in this order.
        found = _engine_leftovers(NodeEngine(client, node_id), removed) if is_admin else []
        found += _volume_leftovers(client, node_id, removed) if removed.services else []
        if len(found) < len(left):
            progressed_s = time.monotonic()
        left = found
        timeout_s = _CONTAINER_TIMEOUT_S if any(item.is_container for item in left) else _PROGRESS_TIMEOUT_S
        if not left or time.monotonic() - progressed_s >= timeout_s:
            break
    return left


def _engine_leftovers(engine: NodeEngine, removed: _Removed) -> list[_Leftover]:
    """Returns the containers and bridges that an engine has of the removed services and networks."""
    left = []
    of_stack = json.dumps({"label": [f"{STACK_LABEL}={removed.stack}"]})
    try:
        for bridge in engine.get("/networks") if removed.network_ids else ():
            if cluster_network_of(bridge["Labels"] or {}) in removed.network_ids:
                left.append(_Leftover(f"the network {bridge['Name']}, and removes it once no container uses it"))
        for container in engine.get("/containers/json", all="1", filters=of_stack):
            name, labels = container["Names"][0].lstrip("/"), container["Labels"]
            if task_of_container(name, labels) and removed.includes(labels.get(SERVICE_ID_LABEL, "")):
                left.append(_Leftover(f"the container {name}, and keeps trying to remove it", is_container=True))
    except CliError:
        # A host that does not answer must not hold up the removal.
        pass
    return left


def _volume_leftovers(client: Client, node_id: str, removed: _Removed) -> list[_Leftover]:
    """Returns each volume that a host has made for the image of a removed service, and of which the
    managers have no record. They record such a volume once it has data.
    """
    filters = json.dumps({"label": [f"{STACK_LABEL}={removed.stack}", IMAGE_VOLUME_LABEL]})
    try:
        volumes: list[Volume] = client.get("/pyswarm/volumes", node=node_id, filters=filters)["Volumes"]
    except CliError:
        return []
    left = []
    for volume in volumes:
        mount = named_mount(volume["Name"], volume.get("Labels") or {})
        is_of_removed = mount is not None and mount.service_name in removed.services.values()
        if is_of_removed and "Settings" not in volume["Pyswarm"]:
            left.append(_Leftover(f"the volume {volume['Name']}, which no service uses"))
    return left
