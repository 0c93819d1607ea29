"""Finds the services of a stack or Compose project, and the volumes and host paths with its data. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.command_lines import Option, stack_or_compose
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.types import Service, Volume
from pyswarm.common.types.project_data import Part
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.naming import (
    display_name,
    largest_first,
)
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations import steps


def services_of(view: View, project: str) -> list[Service]:
    """Returns the project's services, sorted by name."""
    found = (service for service in view.services.values() if service.spec.labels.get(STACK_LABEL) == project)
    return sorted(found, key=lambda service: service.spec.name)


def is_stack(view: View, project: str) -> bool:
    """Returns whether the project has services, and ``compose up`` has made none of them."""
    services = services_of(view, project)
    return bool(services) and all(PROJECT_LABEL not in service.spec.labels for service in services)


def project_command(view: View, project: str, verb: str, *arguments: str | Option) -> str:
    """Returns a command of ``pyswarm stack`` for a stack, and its twin in ``pyswarm compose`` for a project."""
    return stack_or_compose(project, verb, *arguments, is_stack=is_stack(view, project))


def volumes_of(view: View, project: str) -> list[Volume]:
    """Returns the volumes and host paths in which the project's services keep data, and the project's unused
    volumes, the largest first.

    Left out are volumes that are marked as caches, that have no data yet or only part of it, and unused data that
    a restore or a failover has set aside.
    """
    found = []
    for volume in view.volumes.values():
        data = Dataset(volume)
        if not data.was_made or data.is_partial or volume.settings.is_cache:
            continue
        if data.owners.is_data_of(view, project) and set_aside_of(volume) is None:
            found.append(volume)
    return largest_first(view, sorted(found, key=lambda volume: volume.node_id))


def is_shared(view: View, volume: Volume, project: str) -> bool:
    """Returns whether services outside the project keep data in the volume."""
    return bool(Dataset(volume).owners.present_stacks(view) - {project})


def shown(view: View, volume: Volume) -> str:
    """Returns the volume's name with its host, in the form that commands take. No other volume has that name, as
    the node's ID stands for a hostname under which another node has such a volume too.
    """
    name, hostname = volume.spec.name, hostname_of(view, volume)
    others = (other for other in view.volumes.named(name) if other.node_id != volume.node_id)
    is_shared = any(other.spec.name == name and hostname_of(view, other) == hostname for other in others)
    return on_host(volume.node_id if is_shared else hostname, name)


def in_words(view: View, volume: Volume) -> str:
    """Returns what a text calls the volume, with its host."""
    return on_host(hostname_of(view, volume), display_name(view, volume))


def with_newest_backup(view: View, volume: Volume, reason: str = "") -> Part:
    """Returns the volume's entry for a reply about a project's data, with the newest good backup of its present
    data if there is one. A ``reason`` says why the volume is left out.
    """
    backup = next((copy.backup for copy in Dataset(volume).copies(view) if copy.backup is not None), None)
    name = display_name(view, volume)
    part = Part(volume=shown(view, volume), display_name="" if name == volume.spec.name else name, reason=reason)
    return part if backup is None else replace(part, backup_id=backup.original_id, at=backup.fresh_at)


def running_backup(view: View, volumes: Iterable[Volume]) -> str:
    """Returns the title of a running backup of one of these volumes that has to end before their project is backed
    up or restored, or an empty text.

    A backup that gives way to other operations, such as one by the swarm's default schedule, does not count. The
    backup before a deployment does count, as a rollback needs it.
    """
    ids = {volume.id for volume in volumes}
    backups = (op for op in steps.unfinished(view) if op.spec.kind == records.BACKUP)
    awaited = (op for op in backups if op.spec.is_for_deployment or not op.spec.is_preemptible)
    return next((steps.title(op) for op in awaited if not ids.isdisjoint(op.spec.volumes)), "")
