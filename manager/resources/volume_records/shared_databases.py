"""Keeps a second writer away from a known database whose data other hosts may reach. Pure.

1. A database's data is *shared* if it is in a volume on a file server or with a plugin's driver, or at a host path
   that is not known to be on the host's own disk. A label for caches exempts a path about which nothing is known.
   The task's node reports where a path or a volume without options really is (``volume_data/databases.py``).
2. A task with such data is a *writer* from when it may have started until it has ended. Only its node knows that,
   so a writer on a node that is down stays a writer until the user fails that node over or removes it.
3. A task waits for a writer that is stopping or whose node is down, if the writer has filled the same replica,
   also in a removed service of the same name, or if the two tasks run a database server on the same data.
4. ``AUTO_FAILOVER_LABEL`` on the writer's service ends the wait for a node that is down.
5. No change gives a service a further replica on a database's data, wherever that data is. Replicas that share
   such data already are not kept apart.
"""

from collections.abc import Iterator
from itertools import product

from msgspec.structs import replace

from pyswarm.common.docker.databases import require_one_writer, shared_database
from pyswarm.common.docker.image_volumes import is_cache
from pyswarm.common.docker.labels import AUTO_FAILOVER_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, decode_paths, innermost, source_of
from pyswarm.common.docker.templates import has_template
from pyswarm.common.docker.volume_drivers import is_off_host_disk, local_options
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Mount, Service, ServiceSpec, Task, TaskSpec
from pyswarm.manager.consensus.state.taskhistory import may_have_run
from pyswarm.manager.resources.volume_records.lasting_data import lasting_databases, lasting_source
from pyswarm.manager.resources.volume_records.mounts import path_of


def require_no_further_writer(service: Service, before: Service | None) -> None:
    """Raises InvalidArgument if a change gives one of the service's versions a further replica on a known
    database's data. ``before`` is None for a new service.
    """
    earlier = _running_specs(before) if before is not None else []
    for spec in _running_specs(service):
        require_one_writer(spec, earlier)


def without_further_writer(previous: ServiceSpec, service: Service) -> ServiceSpec:
    """Returns ``previous``, the spec to which the service's failed update returns, with the service's present
    number of replicas if its own would add a replica on a known database's data and the present number is lower.
    """
    try:
        require_one_writer(previous, _running_specs(service))
    except InvalidArgument:
        if service.spec.replicas < previous.replicas:
            return replace(previous, mode=service.spec.mode)
    return previous


def _running_specs(service: Service) -> list[ServiceSpec]:
    """Returns the spec of each version that the service runs, with the whole service's number of replicas."""
    return [replace(version.spec, mode=service.spec.mode) for version in versions_of(service).running]


def outlasts_silence(task: Task, service: Service | None) -> bool:
    """Returns whether the task is a writer that other tasks wait for even while its node is down. ``service`` is
    the task's service, or None if that was removed.
    """
    if not is_writer(task):
        return False
    labels = labels_of(service.spec) if service else {**task.spec.container_spec.labels, **task.service_labels}
    return labels.get(AUTO_FAILOVER_LABEL) != "true"


def is_writer(task: Task) -> bool:
    """Returns whether the task may be writing to a known database's data that other hosts may reach."""
    return not task.status.state.ended and any(shared_mounts(task)) and may_have_run(task)


def shared_mounts(task: Task) -> Iterator[Mount]:
    """Yields the mounts in which the task has a known database's data that other hosts may reach."""
    for mount, _ in lasting_databases(task.spec.container_spec):
        if _is_on_file_server(task, mount) or _is_on_unknown_disk(task, mount):
            yield mount


def _is_on_file_server(task: Task, mount: Mount) -> bool:
    """Returns whether the mount's options, the task's Compose project or its node say that the mount's data is on
    no host's disk.
    """
    if task.is_on_file_server.get(lasting_source(mount)):
        return True
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    use = decode_paths(task.service_labels.get(PATHS_LABEL, "")).get(source_of(mount))
    return is_off_host_disk(driver) or (use is not None and bool(use.share))


def _is_on_unknown_disk(task: Task, mount: Mount) -> bool:
    """Returns whether the mount is a host path that is neither recorded, nor reported on by the task's node, nor
    listed by a Compose project, nor declared a cache.
    """
    path = source_of(mount)
    if not path or lasting_source(mount) in task.is_on_file_server or innermost(task.paths, path_of(task, mount)):
        return False
    if is_cache(task.service_labels, task.spec.container_spec):
        return False
    return path not in decode_paths(task.service_labels.get(PATHS_LABEL, ""))


def have_same_data(task: Task, writer: Task) -> bool:
    """Returns whether the task has shared data, and the writer has filled the task's replica in a service of the
    same name, or runs a database server on that data.
    """
    # No node reports on a task before it runs, so the file servers that the writer's node found count for both.
    found = {source: True for source, is_shared in writer.is_on_file_server.items() if is_shared}
    task = replace(task, is_on_file_server=found | task.is_on_file_server)
    if not any(shared_mounts(task)):
        return False
    if (task.service_name, task.slot_key) == (writer.service_name, writer.slot_key):
        return True
    pairs = product(_comparable_specs(task), _comparable_specs(writer))
    return any(shared_database(ours, theirs) for ours, theirs in pairs)


def _comparable_specs(task: Task) -> Iterator[ServiceSpec]:
    """Yields a spec with a single mount for each name by which other tasks may mount the task's shared data: the
    name of the volume, the host path, or the path on the file server.

    A name with a template is left out, as it differs between tasks. So is a path of a service with one task on
    each host, which is most likely on each host's own disk.
    """
    container = task.spec.container_spec
    if any(variable.startswith("PGDATA=") and has_template(variable) for variable in container.env):
        return
    is_one_per_host = not task.slot or task.spec.placement.max_replicas == 1
    for mount in shared_mounts(task):
        if is_one_per_host and not _is_on_file_server(task, mount):
            continue
        for source in (mount.source, _device_of(mount)):
            if source and not has_template(source):
                alone = replace(container, mounts=(replace(mount, source=source),))
                yield ServiceSpec(name=task.service_name, task_template=TaskSpec(container_spec=alone))


def _device_of(mount: Mount) -> str:
    """Returns a volume's option ``device``, after the file server's address if that is given apart, or ""."""
    options = local_options(mount)
    addresses = [option for option in options.get("o", "").split(",") if option.startswith("addr=")]
    return "".join([*addresses, options["device"]]) if options.get("device") else ""
