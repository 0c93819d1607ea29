"""The command ``pyswarm compose rm``, which removes services that were stopped or have exited."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import remove_services, swarm_if_admin
from pyswarm.cli.commands.compose.ps import container_state
from pyswarm.cli.commands.compose.targets import SelectedServices, services_argument, targets
from pyswarm.cli.deploy.applying.stopping import stop_services
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.deploy.storage.removal import remove_volumes
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit_lines, fail_with, note
from pyswarm.cli.specs.schedule import is_scheduled
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.docker.labels import IMAGE_VOLUME_LABEL, STACK_LABEL
from pyswarm.common.text import escaped
from pyswarm.common.types.volume import is_anonymous
from pyswarm.common.volumes.derived_names import MAX_VOLUME_NAME_CHARS, derived_name

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


@command("rm", "pyswarm compose rm\npyswarm compose rm -fs worker")
@services_argument
@click.option("-a", "--all", is_flag=True, hidden=True, expose_value=False)
@click.option("-f", "--force", is_flag=True, help="Do not ask for confirmation")
@click.option("-s", "--stop", is_flag=True, help="Stop the services first")
@click.option("-v", "--volumes", is_flag=True, help="Also move their anonymous volumes to the trash")
@pass_client
def rm(client: Client, services: tuple[str, ...], force: bool, stop: bool, volumes: bool) -> None:
    """Remove services that were stopped or have exited. Named volumes stay."""
    from pyswarm.cli.deploy.planning.images import keep_images

    found = targets(client, services)
    anonymous = {
        name: tuple(_anonymous_volume_prefixes(found, found.snapshot.services[name]))
        for name in found.names
        if volumes
    }
    if any(anonymous.values()) and swarm_if_admin(client) is None:
        raise CliError("only an admin can remove volumes: run 'compose rm' without --volumes")
    snapshot = found.snapshot
    if stop:
        stop_services(client, found.project, snapshot, found.names, None)
        snapshot = take_snapshot(client, found.project)
    names = [name for name in found.names if name in snapshot.services and _is_over(snapshot, name)]
    if not names:
        note("No stopped containers")
        return
    question = f"Going to remove {', '.join(names)}"
    if force:
        emit_lines([question])
    elif not _is_confirmed(client, question):
        return
    removed = [snapshot.services[name] for name in names]
    keep_images(client, found.project, removed)
    fail_with(remove_services(client, removed))
    if prefixes := tuple(prefix for name in names for prefix in anonymous.get(name, ())):
        fail_with(remove_volumes(client, found.project, prefixes=prefixes))


def _is_over(snapshot: ProjectSnapshot, name: str) -> bool:
    """Returns whether ``compose rm`` may remove the service ``name``: it was stopped, or it has tasks that have
    all exited and are not restarted. A job that runs on a cron schedule counts only if it was stopped.
    """
    service = snapshot.services[name]
    if is_scheduled(service):
        return is_stopped(service)  # its last run has exited, but the next one is to come
    return is_stopped(service) or set(map(container_state, snapshot.latest(service))) == {"exited"}


def _is_confirmed(client: Client, question: str) -> bool:
    client.host.announce()
    click.echo(f"{escaped(question)}? [y/N] ", nl=False)
    answer = sys.stdin.readline()
    if not answer:
        raise CliError("nothing was removed, as there is no input: add --force")
    return answer.strip().lower() in ("y", "yes")


def _anonymous_volume_prefixes(found: SelectedServices, service: Service) -> Iterator[str]:
    """Yields the prefixes of the names of a service's anonymous volumes: those that the Compose files or the image
    declare without a name.
    """
    specs = (service["Spec"]["TaskTemplate"], *(task["Spec"] for task in found.snapshot.tasks_of(service)))
    for mount in (mount for spec in specs for mount in spec["ContainerSpec"].get("Mounts", ())):
        place = f"{found.key_of(service)} {unescaped(mount['Target'])}"
        own = derived_name(found.project, place, max_chars=MAX_VOLUME_NAME_CHARS)
        source, labels = mount.get("Source", ""), mount.get("VolumeOptions", {}).get("Labels", {})
        if source.startswith(f"{own}."):
            yield f"{own}."
        elif IMAGE_VOLUME_LABEL in labels or (STACK_LABEL in labels and is_anonymous(source, {})):
            # An anonymous volume that has moved in keeps the name that the engine gave it.
            yield source
