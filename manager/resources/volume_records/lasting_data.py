"""Decides which data of a task its replacement may find, whether or not the swarm has a record of it. Pure.

Unlike ``mounts.py``, this covers file servers, all bind mounts, and services that do not follow their data.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, innermost, is_within, shares_in, source_of
from pyswarm.common.docker.volume_drivers import is_off_host_disk, local_options
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import ContainerSpec, Mount, ServiceSpec, Task
from pyswarm.manager.resources.volume_records.mounts import differs_by_slot, named_volumes, outlives_task


def lasting_source(mount: Mount) -> str:
    """Returns the name of the mount's volume, or else its path or device. The result is empty if the next task
    would not find the mount's files.
    """
    source = mount.source or local_options(mount).get("device", "")
    return source if mount.type != "tmpfs" and outlives_task(replace(mount, source=source)) else ""


def lasting_databases(container: ContainerSpec) -> Iterator[tuple[Mount, str]]:
    """Yields each writable mount in which a known database server keeps data from one task to the next, with the
    name of that server.
    """
    if container.mounts:
        yield from ((mount, database) for mount, database in database_mounts(container) if lasting_source(mount))


def runs_database(spec: ServiceSpec, task: Task) -> bool:
    """Returns whether the task, or the replacement that it would get from ``spec``, keeps a database's data. The
    two tasks must then never run at the same time.
    """
    return any(lasting_databases(task.spec.container_spec)) or any(
        lasting_databases(spec.task_template.container_spec)
    )


def writes_lasting_data(task: Task) -> bool:
    """Returns whether the task has a writable volume or path whose files outlive it."""
    return any(not mount.read_only and lasting_source(mount) for mount in task.spec.container_spec.mounts)


def written_data(spec: ServiceSpec, old: Task, writer: Task) -> str:
    """Names a volume or path that the replacement of ``old`` may find, and that ``writer`` can write to. Returns
    an empty string if there is none. Both tasks belong to the service with ``spec``.
    """
    is_same_slot = old.slot_key == writer.slot_key
    written = [_place(mount) for mount in writer.spec.container_spec.mounts if not mount.read_only]
    for mount in old.spec.container_spec.mounts:
        place = _place(mount)
        if not place or not any(is_within(place, other) or is_within(other, place) for other in written if other):
            continue
        is_apart = differs_by_slot(mount) or (old.node_id != writer.node_id and _stays_with(spec, old, mount))
        if is_same_slot or not is_apart:
            return place if place.startswith("/") else f"volume {place}"
    return ""


def _place(mount: Mount) -> str:
    """Returns the host's path behind a mount, or else its ``lasting_source``. Empty for a socket or the like."""
    if path := source_of(mount):
        return path if may_hold_data(path) else ""
    return lasting_source(mount)


def _stays_with(spec: ServiceSpec, task: Task, mount: Mount) -> bool:
    """Returns whether the mount is on the host's own disk, and the task's replacement stays on that host."""
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    shares = dict(shares_in(task.service_labels.get(PATHS_LABEL, "")))
    if is_off_host_disk(driver) or innermost(shares, source_of(mount)):
        return False
    return not task.slot or (follows(spec.pyswarm) and bool(named_volumes(task)))
