"""Decides which mounts are *managed*: which have volume options, such as ``size`` or ``standby``, that pyswarm
acts on. Pure.

``size`` is also an option of the engine's own driver, which enforces it on XFS. A mount whose only option is
``size`` keeps that meaning if a service got the mount under release 0.2 or earlier. So each service records
its managed mounts.
"""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.types import Service, ServiceSpec, Task, Volume, VolumeSpec
from pyswarm.common.types.container import Mount
from pyswarm.common.types.volume import TaskVolume, VolumeSettings
from pyswarm.common.volumes.settings import engine_options, own_options, with_options
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import holds_data, named_volumes


def with_managed_mounts(service: Service, present: Service | None) -> Service:
    """Returns the service with ``managed_volumes`` set to the sources of the mounts whose volume options, such as
    ``size`` or ``standby``, pyswarm acts on.

    ``present`` is the stored service, or None for a new service. A mount whose only option is ``size`` stays with
    the Docker Engine if the stored service has left it to the engine.
    """
    known = present.managed_volumes if present is not None else ()
    for_engine = {mount.source for mount in _with_settings(present)} if present is not None else set()
    new = (
        mount.source
        for mount in _with_settings(service, previous=False)
        if local_options(mount).keys() != {"size"} or mount.source not in for_engine
    )
    kept = (mount.source for mount in _with_settings(service) if mount.source in known)
    return replace(service, managed_volumes=tuple(sorted({*kept, *new})))


def _with_settings(service: Service, *, previous: bool = True) -> Iterator[Mount]:
    """Yields the service's mounts of named volumes on the host's disk that have options, all of which are
    pyswarm's own, such as ``size`` or ``standby``. With ``previous``, it also yields those of the spec that a
    rollback would bring back.
    """
    for spec in (service.spec, service.previous_spec if previous else None):
        if spec is not None:
            yield from filter(can_be_managed, spec.task_template.container_spec.mounts)


def can_be_managed(mount: Mount) -> bool:
    """Returns whether the mount is a named volume on the host's disk that has options, all of which are pyswarm's
    own, such as ``size`` or ``standby``. A volume whose name is a template that differs by node or by task does
    not count.
    """
    options = local_options(mount)
    return bool(options) and not engine_options(options) and holds_data(mount)


def managed_volumes(task: Task, sources: Collection[str]) -> tuple[VolumeSpec, ...]:
    """Returns the specs of the task's volumes whose options, such as ``size`` or ``standby``, pyswarm acts on.
    ``sources`` are the sources of those mounts, as the task's service has them in its field ``managed_volumes``.
    """
    container = task.spec.container_spec
    mounts = tuple(mount for mount in container.mounts if mount.source in sources and can_be_managed(mount))
    spec = replace(task.spec, container_spec=replace(container, mounts=mounts))
    return named_volumes(replace(task, spec=spec)) if mounts else ()


def volumes_of_slot(service: Service, spec: ServiceSpec, slot: int) -> tuple[VolumeSpec, ...]:
    """Returns the specs of the volumes with options that pyswarm acts on, such as ``size`` or ``standby``, which
    the service's replica with the number ``slot`` would mount if the service had ``spec``.
    """
    task = Task(
        id="",
        service_id=service.id,
        service_name=spec.name,
        service_labels=spec.labels,
        slot=slot,
        spec=spec.task_template,
    )
    return managed_volumes(task, service.managed_volumes)


def as_requested(spec: VolumeSpec) -> TaskVolume:
    """Returns what an agent is told about a volume that does not exist yet, with the settings in the spec's
    options.
    """
    return for_task(spec.name, with_options(VolumeSettings(), own_options(spec.options)), has_data=False)


def for_task(name: str, settings: VolumeSettings, *, has_data: bool) -> TaskVolume:
    """Returns what a task's agent is told about a volume with these settings."""
    return TaskVolume(
        name=name,
        size_bytes=settings.size_bytes,
        file_system=settings.file_system,
        has_data=has_data,
        is_synchronous=settings.is_synchronous,
    )


def with_mount_settings(volume: Volume, spec: VolumeSpec) -> Volume:
    """Returns the volume's record with the settings in a mount's options applied, as far as ``changed_options``
    counts these options as changes. A volume that exists with a size does not shrink, and keeps its file system.
    """
    present = volume.settings
    settings = with_options(present, changed_options(spec, volume))
    if Dataset(volume).was_made and present.size_bytes:
        size_bytes = max(settings.size_bytes, present.size_bytes)
        settings = replace(settings, size_bytes=size_bytes, file_system=present.file_system)
    options = {**volume.spec.options, **spec.options}
    return replace(volume, settings=settings, spec=replace(volume.spec, options=options))


def without_former_cache(volume: Volume, spec: VolumeSpec) -> Volume:
    """Returns the volume's record without the setting ``cache`` if a mount option had set it, and the mount's
    ``spec`` no longer has that option.

    Other settings outlast the mount option that made them, but this setting would let a failover discard data.
    """
    if "cache" in spec.options or "cache" not in volume.spec.options:
        return volume
    options = {name: text for name, text in volume.spec.options.items() if name != "cache"}
    settings = replace(volume.settings, is_cache=False)
    return replace(volume, settings=settings, spec=replace(volume.spec, options=options))


def changed_options(spec: VolumeSpec, volume: Volume) -> dict[str, str]:
    """Returns those of pyswarm's options in a mount's ``spec``, such as ``size``, that are to change the volume's
    settings.

    Options that the volume's record has seen before are left out, so that they do not undo a ``volume update``. So
    is ``standby`` for a volume that is replicated synchronously to another node, as a rollback or another
    service's mount would otherwise end that replication unnoticed.
    """
    known = volume.spec.options if volume.uid else {}
    changed = {name: text for name, text in own_options(spec.options).items() if known.get(name) != text}
    if Dataset(volume).was_made and volume.settings.is_synchronous:
        changed.pop("standby", None)
    return changed
