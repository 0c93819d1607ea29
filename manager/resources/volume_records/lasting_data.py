"""Decides which data of a task its replacement may find, whether or not the swarm has a record of it. Pure.

Unlike ``mounts.py``, this covers file servers, all bind mounts, and services that do not follow their data.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.types import ContainerSpec, Mount, ServiceSpec, Task
from pyswarm.manager.resources.volume_records.mounts import outlives_task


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
