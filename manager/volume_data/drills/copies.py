"""Decides what the copy of one service gets in a drill, or why the service gets no copy. Pure.

- A service that needs its host, such as the host's network or a device, gets no copy. Nor does a service
  whose label leaves it out.
- Each volume and each path of the host is replaced by the data of its backup. Caches start empty.
- A service with data that has no backup gets no copy, because it might become healthy without that data.
"""

import posixpath
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.docker.host_paths import may_hold_data, why_left_out
from pyswarm.common.docker.labels import DRILL_SKIP_LABEL
from pyswarm.common.docker.recorded_paths import (
    FILE_LABEL,
    PATHS_LABEL,
    decode_paths,
    innermost,
    is_below,
    source_of,
)
from pyswarm.common.docker.secrets_configs import file_uses
from pyswarm.common.services.drill_labels import check_command, is_skipped
from pyswarm.common.types import Mount, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.drill_order import DrillMount, DrillService
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_object
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import named_volumes, outlives_task
from pyswarm.manager.volume_data.drills.past import PastService, still_uses
from pyswarm.manager.volume_data.projects import data

#: Files of the host that many services mount, and without which they only have another time zone.
_TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")
#: A copy gets none of these capabilities. Without others that it loses, such as IPC_LOCK, most services still run.
_HOST_CAPABILITIES = frozenset({"ALL", "NET_ADMIN", "NET_RAW", "SYS_ADMIN", "SYS_MODULE"})


class Omission(NamedTuple):
    """Why a drill leaves out a service or a volume."""

    reason: str
    #: Whether the cause is a label, the data's size, a permission or the seal. A check that is left out then
    #: counts as untested, and otherwise fails the drill.
    is_excused: bool = False


class _NoSource(Exception):
    """Nothing can take the place of a mount in a copy."""

    def __init__(self, reason: str, *, is_excused: bool = False) -> None:
        super().__init__(reason)
        self.omission = Omission(reason, is_excused)


class ProjectBackups(NamedTuple):
    """The volumes and paths of a project, with their latest ``backups``. ``obstacles`` says why a drill
    restores none for a volume, in words that follow the volume's name. Both are by volume ID.
    """

    project: str
    volumes: list[Volume]
    backups: Mapping[str, Backup]
    obstacles: Mapping[str, Omission]


class _Source(NamedTuple):
    """A mount of a copy, with the volume or path whose backup it shows. Without one, it starts empty."""

    mount: DrillMount
    volume: Volume | None = None


class ServiceCopy(NamedTuple):
    """The copy of a service, and the volumes and paths whose backups it mounts."""

    service: DrillService
    volumes: list[Volume]


def copy_of(view: View, past: PastService, available: ProjectBackups) -> ServiceCopy | Omission:
    """Returns the copy of a service, without its dependencies, or says in a clause why the service gets none. Of
    several reasons, an excused one counts, because removing the others would not help.
    """
    if is_skipped(past.latest_spec):
        return Omission(f"it has the label {DRILL_SKIP_LABEL}", is_excused=True)
    if need := _need_of_host(past):
        return Omission(need, is_excused=True)
    omissions = [Omission(past.obstacle)] if past.obstacle else []
    check = check_of(view, past, available.project)
    if past.is_job and check:
        omissions.append(Omission("it is a job, which cannot have a check"))
    sources: list[_Source] = []
    for mount in past.task.spec.container_spec.mounts:
        try:
            sources += _sources(view, past, mount, available)
        except _NoSource as exc:
            omissions.append(exc.omission)
    volumes = [source.volume for source in sources if source.volume is not None]
    for volume in volumes:
        if volume.id in available.obstacles:
            reason, is_excused = available.obstacles[volume.id]
            omissions.append(Omission(f"{data.shown(view, volume)} {reason}", is_excused))
    if omissions:
        return max(omissions, key=lambda omission: omission.is_excused)
    aliases = {alias for network in past.task.spec.networks for alias in network.aliases}
    service = DrillService(
        task=past.task,
        mounts=tuple(source.mount for source in sources),
        aliases=tuple(sorted(aliases)),
        ports=_required_ports(past),
        check=check,
        is_job=past.is_job,
        owner=past.owner,
    )
    return ServiceCopy(service, volumes)


def _need_of_host(past: PastService) -> str:
    """Returns what a task needs of its host that a sealed copy cannot have, as a clause, or an empty text."""
    spec, options = past.task.spec, past.task.spec.pyswarm
    added = {name.upper().removeprefix("CAP_") for name in spec.container_spec.capability_add}
    if any(network.target == "host" for network in spec.networks):
        return "it needs the host's network"
    if options.network_service and not past.owner:
        return f"it needs the network namespace of {options.network_service}"
    if "host" in (options.pid_mode, options.ipc_mode):
        return "it needs a namespace of the host"
    if options.privileged:
        return "it is privileged"
    if options.devices or spec.resources.reservations.generic_resources:
        return "it needs a device of the host"
    if capabilities := added & _HOST_CAPABILITIES:
        return f"it needs the capability {min(capabilities)}"
    return ""


def _sources(view: View, past: PastService, mount: Mount, available: ProjectBackups) -> Iterator[_Source]:
    """Yields what takes the place of a mount in the copy. Raises _NoSource if the mount has data that the swarm
    does not keep.
    """
    target, path = unescaped(mount.target), source_of(mount)
    if mount.type == "tmpfs" or path in _TIME_ZONE_FILES:
        return
    if path:
        yield from _path_sources(view, past, mount, available)
    elif not outlives_task(mount):
        yield _Source(DrillMount(data=f"{past.spec.name}:{target}", target=target))
    else:
        subpath = mount.volume_options.subpath if mount.volume_options is not None else ""
        volume = _named_volume(view, past, mount, available.volumes)
        copied = DrillMount(data.shown(view, volume), target, subpath, mount.read_only)
        yield _Source(copied, None if volume.settings.is_cache else volume)


def _path_sources(view: View, past: PastService, mount: Mount, available: ProjectBackups) -> Iterator[_Source]:
    """Yields the source for a mounted path of the host, and then those for the recorded paths inside it, which
    have their own backups. A cache becomes an empty directory, or is missing if it is a single file.
    """
    top, top_target, recorded = source_of(mount), unescaped(mount.target), _recorded_paths(view, available)
    if not innermost(recorded, top) and not _is_labelled_as_cache(past, top):
        if not may_hold_data(top) or (mount.read_only and why_left_out(top)):
            raise _NoSource(f"it needs {top} of the host", is_excused=True)
        raise _NoSource(f"{top} has no backup")
    for path in (top, *sorted(inner for inner in recorded if is_below(inner, top))):
        target = top_target if path == top else posixpath.join(top_target, posixpath.relpath(path, top))
        volume = recorded.get(innermost(recorded, path))
        if volume is not None and not volume.settings.is_cache:
            subpath = "" if path == volume.spec.name else posixpath.relpath(path, volume.spec.name)
            yield _Source(DrillMount(data.shown(view, volume), target, subpath, mount.read_only), volume)
        elif volume is None or FILE_LABEL not in volume.spec.labels:
            yield _Source(DrillMount(data=path, target=target))


def _recorded_paths(view: View, available: ProjectBackups) -> dict[str, Volume]:
    """Returns the records of the project's paths, including its caches, by path."""
    caches = (volume for volume in view.volumes.values() if volume.settings.is_cache)
    own_caches = [cache for cache in caches if Dataset(cache).owners.is_data_of(view, available.project)]
    return {volume.spec.name: volume for volume in (*own_caches, *available.volumes) if is_path(volume.spec.name)}


def _is_labelled_as_cache(past: PastService, path: str) -> bool:
    """Returns whether the service declares the path a cache. A path such as ``/tmp/cache`` has no record."""
    use = decode_paths(past.latest_spec.labels.get(PATHS_LABEL, "")).get(path)
    return use is not None and use.options.get("cache") == "true"


def _named_volume(view: View, past: PastService, mount: Mount, volumes: list[Volume]) -> Volume:
    """Returns the project's volume or cache that a task has mounted. Of several volumes with its name, it is the
    one in which the task's slot keeps data.
    """
    task = past.task
    container = replace(task.spec.container_spec, mounts=(mount,))
    found = []
    for spec in named_volumes(replace(task, spec=replace(task.spec, container_spec=container))):
        for volume in view.volumes.named(spec.name):
            if volume.spec.name == spec.name and (volume in volumes or volume.settings.is_cache):
                found.append(volume)
    if not found:
        raise _NoSource(f"{unescaped(mount.source)} has no backup")

    def is_claimed(volume: Volume) -> bool:
        return any((claim.service_name, claim.slot) == (task.service_name, task.slot) for claim in volume.claims)

    return max(found, key=is_claimed)


def _required_ports(past: PastService) -> tuple[int, ...]:
    """Returns the port that serves the service's domains, or else its only published TCP port. Of several
    published ports, some are often not in use.
    """
    if past.task.domain_port:
        return (past.task.domain_port,)
    ports = past.spec.endpoint_spec.ports if past.spec.endpoint_spec is not None else ()
    targets = {port.target_port for port in ports if port.protocol in ("", "tcp")}
    return tuple(targets) if len(targets) == 1 else ()


def check_of(view: View, past: PastService, project: str) -> tuple[str, ...]:
    """Returns the command of the service's present check, so that a new check needs no new backup.

    The recorded check counts if the service is gone, or has since lost a secret or config from outside the
    project. Whoever has set the present check may have no right to read that file.
    """
    if past.present is None:
        return check_command(past.spec)
    for use in file_uses(past.task.spec.container_spec):
        file = file_object(view, use.kind, use.id)
        if file is not None and stack_of(file, view) != project and not still_uses(past.present, use):
            return check_command(past.spec)
    return check_command(past.present.spec)
