"""Decides which deployments stop if their backup fails. Pure.

1. A deployment *may change data* if it runs a job, or changes the image of a known database server. A service that
   is meant to end, such as the migration of a stack, counts as a job.
2. A database that is created on existing data counts too, as after ``down``: nothing tells which image wrote it.
3. Such a deployment needs a stored backup of all data that has a backup schedule. Only data that is too large for
   the backup may be left out. Caches have no schedule.
4. Many applications migrate their data when they start. So any service that gets a new image, or is created, needs
   a stored backup of the *guarded* data: the data with a schedule that this service writes.
5. If the default schedule finds guarded data too large or too busy, a backup of the last day is enough. If that
   schedule never backs it up for these reasons, no backup is needed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.cli.deploy.storage.data_guard.image_data import recorded
from pyswarm.cli.deploy.storage.data_guard.moved_volumes import of_source
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.specs.schedule import has_schedule
from pyswarm.cli.tasks.replicas import is_meant_to_end
from pyswarm.cli.tasks.states import is_complete, is_running
from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.image_volumes import clean_path
from pyswarm.common.docker.recorded_paths import is_within, source_of
from pyswarm.common.docker.templates import has_template
from pyswarm.common.types import ContainerSpec, Mount
from pyswarm.common.volumes.names import is_path, split_ref

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume
    from pyswarm.cli.api.types.specs import ServiceSpec
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot

_RECENT = timedelta(days=1)


class ChangedService(NamedTuple):
    """A service that a deployment creates or updates with ``spec``. A created service has a new image."""

    spec: ServiceSpec
    has_new_image: bool
    #: The name of the service whose data a renamed service takes over; empty for any other service.
    former_name: str = ""
    #: The result of ``runs_once``.
    runs_once: bool = False


class DataRisk(NamedTuple):
    """What a deployment may do to data, and so which backups it needs."""

    #: The result of ``may_change_data``.
    may_change_data: bool = False
    #: The names of the existing volumes and paths that services with a new image write.
    written_names: frozenset[str] = frozenset()

    def guarded(self, parts: Iterable[Any]) -> list[Any]:
        """Returns those volumes of the managers' answer about a backup that a service with a new image writes."""
        return [part for part in parts if split_ref(part["Volume"])[1] in self.written_names]


def data_risk(services: Sequence[ChangedService], volumes: Sequence[Volume]) -> DataRisk:
    """Returns what a deployment of these services may do to data. ``volumes`` are all volumes of the swarm."""
    written = (volume for service in services if service.has_new_image for volume in _written(service, volumes))
    return DataRisk(may_change_data(services, volumes), frozenset(volume["Name"] for volume in written))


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


def may_be_left_out(part: Any, now: datetime) -> bool:
    """Returns whether a deployment goes on although its backup leaves out this guarded volume."""
    if part.get("IsLeftToSchedule"):
        return has_recent_default_backup(part, now)
    return bool(part.get("IsTooLarge") or part.get("IsTooBusy"))


def has_recent_default_backup(part: Any, now: datetime) -> bool:
    """Returns whether a volume is on the default schedule, and has a good backup of the last day."""
    return not part.get("HasOwnSchedule") and "At" in part and now - parse_time(part["At"]) <= _RECENT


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


def _written(service: ChangedService, volumes: Sequence[Volume]) -> Iterator[Volume]:
    """Yields the volumes and recorded paths that the service can write to, through its mounts or a ``VOLUME`` of
    its image.
    """
    names = (service.spec["Name"], service.former_name)
    mounts = msgspec.convert(service.spec["TaskTemplate"]["ContainerSpec"], ContainerSpec).mounts
    covered = {clean_path(mount.target) for mount in mounts if mount.source or mount.read_only}
    for volume, image_mount in recorded(volumes):
        if image_mount.service_name in names and clean_path(image_mount.target) not in covered:
            yield volume
    paths = [volume for volume in volumes if is_path(volume["Name"])]
    for mount in (mount for mount in mounts if mount.source and not mount.read_only):
        found = of_source(volumes, mount.source)
        # A monitoring tool that mounts the host's root keeps no data there.
        if (path := source_of(mount)) and not why_left_out(path):
            found += (v for v in paths if is_within(path, v["Name"]) or is_within(v["Name"], path))
        if not found and has_template(mount.source):
            # Only the managers know what such a template stands for.
            found = [v for v in volumes if any(claim["ServiceName"] in names for claim in v["Pyswarm"]["Claims"])]
        yield from found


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
