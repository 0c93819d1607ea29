"""Undoes an unfinished ``compose up --move-in``, so that Docker Compose has the project again. Each step may be
repeated.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_container import is_of_compose_1
from pyswarm.cli.deploy.move_in.old_project.bridges import SharedBridges
from pyswarm.cli.deploy.move_in.old_project.containers import OldProject
from pyswarm.cli.deploy.move_in.record import MoveInRecord, forget_move
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.tasks.states import has_ended
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.foreign import ForeignHost
from pyswarm.common.docker.labels import STACK_LABEL, STACKS_LABEL
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.volumes.names import is_path


def go_back(client: Client, project: Project, move: MoveInRecord, hosts: Sequence[ForeignHost]) -> str:
    """Undoes an unfinished ``compose up --move-in``: restores Docker Compose's containers and their networks, and
    deletes ``move``, the swarm's stored record of them.

    Returns a line about the outcome. Call it once the project's services are removed. Raises CliError.
    """
    name, server = project.name, next(host for host in hosts if host.id == move.node_id)
    _require_tasks_ended(client, name, server, {host.id: host.hostname for host in hosts})
    bridges = SharedBridges(client, project, move, hosts)
    bridges.revert()
    OldProject(client, project, move).restore()
    bridges.reconnect_others()
    forget_move(client, name)
    if any(container.was_running for container in move.containers):
        return f"{name} has not moved in, and runs with Docker Compose on {server.hostname} as before"
    start = quoted_command("docker compose", option("-p", name), "start")
    if any(container.project == name and is_of_compose_1(container) for container in server.containers):
        start = quoted_command("docker-compose", option("-p", name), "start") + " in its directory"
    return f"{name} has not moved in, and is stopped as before: {start} on {server.hostname} starts it"


def has_left(client: Client, project: str, server: ForeignHost) -> bool:
    """Returns whether the project's services now keep data of Docker Compose's old containers on another host than
    ``server``, which has those containers.

    That happens after a failover, for example.
    """
    containers = [container for container in server.containers if container.project == project]
    sources = {mount.source for container in containers for mount in container.mounts}
    for volume in client.get("/pyswarm/volumes")["Volumes"]:
        if volume["Pyswarm"]["NodeID"] == server.id:
            continue
        if not any(is_within(source, volume["Name"]) for source in sources):
            continue
        path_labels = (volume.get("Labels") or {}) if is_path(volume["Name"]) else {}
        stacks = json.loads(path_labels.get(STACKS_LABEL, "[]"))
        if any(_may_be_of(client, project, claim, stacks) for claim in volume["Pyswarm"]["Claims"]):
            return True
    return False


def _may_be_of(client: Client, project: str, claim: Mapping[str, Any], path_stacks: Sequence[str]) -> bool:
    """Returns whether a claim's name fits the project, and the claim is not known to be another project's, as
    ``shop_old_db`` also fits ``shop``. The service's label decides, or else the stacks of the claimed path.
    """
    name = claim["ServiceName"]
    if not name.startswith(f"{project}_"):
        return False
    if service_id := claim.get("ServiceID"):
        for service in client.get("/services"):
            if service["ID"] == service_id:
                return bool((service["Spec"].get("Labels") or {}).get(STACK_LABEL, project) == project)
    return project in path_stacks or not any(name.startswith(f"{stack}_") for stack in path_stacks)


def _require_tasks_ended(client: Client, project: str, server: ForeignHost, hostnames: Mapping[str, str]) -> None:
    """Raises CliError while a task of the project may still write to the data of Docker Compose's old containers
    on the host ``server``.
    """
    for task in listed(client, "tasks", project):
        node_id = task.get("NodeID", "")
        # A task on another host that is down may still write to a network file system.
        may_write = node_id == server.id or task["Spec"]["ContainerSpec"].get("Mounts")
        if node_id and may_write and not has_ended(task):
            raise CliError(f"a task may still run on {hostnames.get(node_id, node_id)}")
    for container in NodeEngine(client, server.id).get("/containers/json"):
        if (container["Labels"] or {}).get(STACK_LABEL) == project:
            raise CliError(f"the container {container['Id'][:12]} still runs on {server.hostname}")
