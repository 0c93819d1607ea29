"""Decides which deployments stop if their backup fails. Pure.

1. A deployment *may change data* if it runs a job, or changes the image of a known database server. A service that
   is meant to end, such as the migration of a stack, counts as a job.
2. A database that is created on existing data counts too, as after ``down``: nothing tells which image wrote it.
3. Such a deployment needs a stored backup of all data that has a backup schedule. Only data that is too large for
   the backup may be left out. Caches have no schedule.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.cli.deploy.storage.data_guard.image_data import recorded
from pyswarm.cli.deploy.storage.data_guard.moved_volumes import of_source
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.specs.schedule import has_schedule
from pyswarm.cli.tasks.replicas import is_meant_to_end
from pyswarm.cli.tasks.states import is_complete, is_running
from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.templates import has_template
from pyswarm.common.types import ContainerSpec, Mount

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume
    from pyswarm.cli.api.types.specs import ServiceSpec
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot


class ChangedService(NamedTuple):
    """A service that a deployment creates or updates with ``spec``. A created service has a new image."""

    spec: ServiceSpec
    has_new_image: bool
    #: The name of the service whose data a renamed service takes over; empty for any other service.
    former_name: str = ""
    #: The result of ``runs_once``.
    runs_once: bool = False


def may_change_data(services: Iterable[ChangedService], volumes: Sequence[Volume]) -> bool:
    """Returns whether a deployment of these services may change data. ``volumes`` are all volumes of the swarm."""
    return any(
        runs_job(service.spec)
        or service.runs_once
        or (service.has_new_image and _has_database_data(service, volumes))
        for service in services
    )


def blocking_parts(left_out: Iterable[Any]) -> list[Any]:
    """Returns those of the volumes that a backup has left out which stop a deployment that may change data."""
    return [part for part in left_out if not part.get("IsTooLarge")]


def runs_job(spec: ServiceSpec) -> bool:
    """Returns whether creating or updating a service with this spec runs a job at once."""
    return is_job(mode_of(spec)) and not has_schedule(spec)


def runs_once(spec: ServiceSpec, before: ProjectSnapshot) -> bool:
    """Returns whether a service without a job's mode runs once when it gets this spec. That is so if it is no
    server, runs no task now, and is either never restarted or has exited with 0 without a restart.
    """
    condition = (spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition") or "any"
    is_idle = mode_of(spec) == "replicated" and spec["Mode"]["Replicated"].get("Replicas") == 0
    if is_idle or is_job(mode_of(spec)) or not is_meant_to_end(spec, spec["TaskTemplate"]):
        return False
    tasks = before.tasks_of(service) if (service := before.services.get(spec["Name"])) else []
    return not any(map(is_running, tasks)) and (condition == "none" or any(map(is_complete, tasks)))


def _has_database_data(service: ChangedService, volumes: Sequence[Volume]) -> bool:
    """Returns whether the service may find the data of a known database server, in one of its mounts or in a
    ``VOLUME`` of its image.
    """
    container = msgspec.convert(service.spec["TaskTemplate"]["ContainerSpec"], ContainerSpec)
    image_mounts = [
        Mount(type="volume", source=volume["Name"], target=mount.target)
        for volume, mount in recorded(volumes)
        if mount.service_name in (service.spec["Name"], service.former_name)
    ]
    return any(
        mount.type == "bind" or not mount.source or has_template(mount.source) or of_source(volumes, mount.source)
        for mount, _ in database_mounts(replace(container, mounts=(*container.mounts, *image_mounts)))
    )
