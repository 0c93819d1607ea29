"""The command ``pyswarm compose down``, which removes a project, or some of its services, from the swarm."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, remove_services, swarm_if_admin
from pyswarm.cli.commands.compose.project import current_project, project_if_any, project_name
from pyswarm.cli.commands.compose.targets import timeout_option
from pyswarm.cli.commands.stack.rm import remove_stack, wait_for_tasks
from pyswarm.cli.deploy.applying.stopping import stop_before_removal
from pyswarm.cli.deploy.current.deployed import deployed_services
from pyswarm.cli.deploy.history.lock import project_lock, project_path
from pyswarm.cli.deploy.storage.removal import external_volumes, own_volumes, remove_volumes, warn_of_unlabelled
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.messages import conclude
from pyswarm.cli.shared.output import emit_lines, fail_with, warn
from pyswarm.common.command_lines import quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.composefile.project.model import Project
    from pyswarm.cli.deploy.move_in.record import MoveInRecord


@command("down", "pyswarm compose down\npyswarm compose down -v\npyswarm compose down web")
@click.argument("services", metavar="[SERVICE...]", nargs=-1)
@click.option("--remove-orphans", is_flag=True, hidden=True, expose_value=False)
@timeout_option
@click.option("-v", "--volumes", is_flag=True, help="Also move the project's volumes to the trash, on all nodes")
@pass_client
def down(client: Client, services: tuple[str, ...], timeout: int | None, volumes: bool) -> None:
    """Remove a project's services, networks, secrets and configs, or only the named services. They stop in the
    reverse order of depends_on.

    On the hosts with the project's data, the tags of its images are pointed at the images that last ran, so that
    Docker Compose can take the project back.
    """
    from pyswarm.cli.commands.stack.cleanup import awaiting_cleanup
    from pyswarm.cli.deploy.current.ownership import is_foreign
    from pyswarm.cli.deploy.move_in.record import load_move
    from pyswarm.cli.deploy.planning.images import keep_images

    if services and volumes:
        raise UsageError("--volumes is for the whole project; remove single volumes with 'pyswarm volume rm'")
    name = project_name()
    click.get_current_context().with_resource(project_lock(client, name, "compose down"))
    present = {service["Spec"]["Name"]: service for service in listed(client, "services", name)}
    if is_foreign(present):
        raise CliError(
            f"the stack {name} was not made by 'compose up': remove it with "
            f"{quoted_command('pyswarm stack rm', name)}"
        )
    if services:
        chosen = list(deployed_services(client, name, services).values())
        _leave_images(client, name, chosen)
        keep_images(client, name, chosen)
        with awaiting_cleanup(client, name) as unremoved:
            stop_before_removal(client, name, [service["Spec"]["Name"] for service in chosen], timeout)
            fail_with(remove_services(client, chosen))
            wait_for_tasks(client, name, None, {service["ID"] for service in chosen})
        fail_with(unremoved)
        return
    # This is refused now, before the services are gone.
    if volumes and swarm_if_admin(client) is None:
        raise CliError("only an admin can remove volumes: run 'compose down' without --volumes")
    move = load_move(client, name)
    if move is not None and not move.is_finished and _undo_move(client, name, move, timeout, volumes=volumes):
        return
    if not volumes:
        _leave_images(client, name, list(present.values()))
        fail_with(remove_project(client, name, timeout, keeps_images=True))
        return
    declared = _project_if_readable()
    external = external_volumes(declared, present.values())
    # Data that comes back from the trash or from a backup must not meet a newer image.
    unremoved = remove_project(client, name, timeout, keeps_images=True)
    client.delete(project_path(name, "deployments"))
    is_in_swarm = bool(present) or (move is not None and move.is_finished)
    warn_of_unlabelled(client, own_volumes(declared, present.values()))
    fail_with([*unremoved, *remove_volumes(client, name, external=external, is_in_swarm=is_in_swarm)])
    if present:
        conclude(f"Project {name} is removed.")


def _project_if_readable() -> Project | None:
    """Returns the project loaded from its Compose files. Returns None if the files are missing or invalid, or if
    the user has given only the project's name, as ``compose down`` works without the files too.
    """
    try:
        return project_if_any()
    except CliError:
        return None


def _leave_images(client: Client, name: str, services: list[Service]) -> None:
    """Points the image tags at the images that the services last ran, on the hosts where Docker Compose could take
    the project back. Does nothing unless the user is an admin, as changing a host's tags needs that role.
    """
    from pyswarm.cli.deploy.move_in.record import load_move
    from pyswarm.cli.deploy.move_out.images import leave_last_images

    if services and swarm_if_admin(client) is not None:
        move = load_move(client, name)
        leave_last_images(client, name, {service["ID"] for service in services}, move.node_id if move else "")


def _undo_move(client: Client, name: str, move: MoveInRecord, timeout_s: int | None, *, volumes: bool) -> bool:
    """Undoes an interrupted ``compose up --move-in``: removes the project from the swarm, restores Docker
    Compose's old containers, starts those that ran before, and returns True. The move-in strips those containers
    of their networks and restart policies, so they would not run again by themselves.

    Returns False, and changes nothing, if their host has left the swarm, if none of them is left, or if the
    services now keep their data on another host. Raises CliError, for example if the user is no admin, if
    ``volumes`` asks to delete the volumes that the containers need, or, after the project's removal, if their host
    does not answer.
    """
    from pyswarm.cli.deploy.move_in.hosts import foreign_hosts
    from pyswarm.cli.deploy.move_in.old_project.way_back import go_back, has_left

    if swarm_if_admin(client) is None:
        raise CliError(f"the move of {name} from Docker Compose is not finished, and only an admin can undo it")
    hosts = foreign_hosts(client)
    home = next((host for host in hosts if host.id == move.node_id), None)
    present = {container.id for container in home.containers} if home else set()
    left = tuple(container for container in move.containers if container.id in present)
    if home is None or not (left or home.error) or has_left(client, name, home):
        return False
    if volumes:
        raise CliError(f"the volumes of {name} are still those of Docker Compose: run 'down' without --volumes")
    project = current_project()
    warn(None, remove_project(client, name, timeout_s))
    if home.error:
        raise CliError(f"{name} can return to Docker Compose once {home.hostname} answers: repeat this then")
    emit_lines([go_back(client, project, replace(move, containers=left), hosts)])
    return True


def remove_project(
    client: Client, name: str, timeout_s: int | None = None, *, keeps_images: bool = False
) -> list[str]:
    """Stops a project's services in the reverse order of their dependencies, and removes its services, networks,
    secrets and configs. Its volumes stay, and so does what others still use. With ``keeps_images``, the next
    ``up`` deploys the same images again. Returns an error message for each container that its host cannot remove.
    """
    from pyswarm.cli.commands.stack.cleanup import awaiting_cleanup
    from pyswarm.cli.deploy.planning.images import keep_images

    if keeps_images:
        keep_images(client, name, listed(client, "services", name))
    with awaiting_cleanup(client, name) as unremoved:
        stop_before_removal(client, name, None, timeout_s)
        fail_with(remove_stack(client, name, wait=True, keep_used=True, keep_images=keeps_images))
    return unremoved
