"""Returns a project whose move is not finished to Docker Compose. Each step may be repeated."""

from collections.abc import Sequence

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.cluster.mounts.paths import is_within
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.bridges import SharedBridges
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_project import OldProject
from pyswarm.cli.deploy.move_in.record import Move, forget_move
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.tasks.states import has_ended
from pyswarm.common.docker.foreign import ForeignHost
from pyswarm.common.docker.labels import STACK_LABEL


def go_back(client: Client, project: Project, move: Move, hosts: Sequence[ForeignHost]) -> str:
    """Call it once the project's services are removed. Returns a line about the outcome, or raises CliError."""
    name, hostnames = project.name, {host.id: host.hostname for host in hosts}
    hostname = hostnames[move.node_id]
    _require_exited(client, name, move.node_id, hostnames)
    bridges = SharedBridges(client, project, move, hosts)
    bridges.revert()
    OldProject(client, project, move).restore()
    bridges.reconnect_others()
    forget_move(client, name)
    if not any(container.was_running for container in move.containers):
        start = f"'docker compose -p {name} start' on {hostname} starts it"
        return f"{name} has not moved in, and is stopped as before: {start}"
    return f"{name} has not moved in, and runs with Docker Compose on {hostname} as before"


def has_left(client: Client, project: str, home: ForeignHost) -> bool:
    """Whether the swarm has data of the old containers on another host by now, as after a failover."""
    sources = {mount.source for each in home.containers if each.project == project for mount in each.mounts}
    return any(
        volume["Pyswarm"]["NodeID"] != home.id
        and any(claim["ServiceName"].startswith(f"{project}_") for claim in volume["Pyswarm"]["Claims"])
        and any(is_within(source, volume["Name"]) for source in sources)
        for volume in client.get("/pyswarm/volumes")["Volumes"]
    )


def _require_exited(client: Client, project: str, home_id: str, hostnames: dict[str, str]) -> None:
    """A task on a host that is down may still write to a network file system."""
    for task in listed(client, "tasks", project):
        node_id = task.get("NodeID", "")
        may_write = node_id == home_id or task["Spec"]["ContainerSpec"].get("Mounts")
        if node_id and may_write and not has_ended(task):
            raise CliError(f"a task may still run on {hostnames.get(node_id, node_id)}")
    for container in NodeEngine(client, home_id).get("/containers/json"):
        if (container["Labels"] or {}).get(STACK_LABEL) == project:
            raise CliError(f"the container {container['Id'][:12]} still runs on {hostnames[home_id]}")
