"""Decides which mounts have options that pyswarm acts on. Pure.

``size`` is also an option of the engine's own driver, which enforces it on XFS. A mount that a service had before
all managers were upgraded keeps that meaning, so each service records its managed mounts.
"""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.types import Service, ServiceSpec, Task, Volume, VolumeSpec
from pyswarm.common.types.container import Mount
from pyswarm.common.types.volume import TaskVolume, VolumeSettings
from pyswarm.common.volumes.settings import engine_options, own_options, with_options
from pyswarm.manager.resources.volume_records.mounts import holds_data, named_volumes


def with_managed_mounts(service: Service, present: Service | None, *, is_upgraded: bool) -> Service:
    """``service`` with its ``managed_volumes``. Unless the swarm ``is_upgraded``, a new size is for the engine."""
    known = present.managed_volumes if present is not None else ()
    for_engine = {mount.source for mount in _with_settings(present)} if present is not None else set()
    new = (
        mount.source
        for mount in _with_settings(service, previous=False)
        if local_options(mount).keys() != {"size"} or (is_upgraded and mount.source not in for_engine)
    )
    kept = (mount.source for mount in _with_settings(service) if mount.source in known)
    return replace(service, managed_volumes=tuple(sorted({*kept, *new})))


def _with_settings(service: Service, *, previous: bool = True) -> Iterator[Mount]:
    """The mounts that could be managed; also those that a rollback would bring back."""
    for spec in (service.spec, service.previous_spec if previous else None):
        mounts = spec.task_template.container_spec.mounts if spec is not None else ()
        yield from filter(can_be_managed, mounts)


def can_be_managed(mount: Mount) -> bool:
    """Whether the mount has settings, for a volume whose files the host keeps."""
    options = local_options(mount)
    return bool(options) and not engine_options(options) and holds_data(mount)


def managed_volumes(task: Task, sources: Collection[str]) -> tuple[VolumeSpec, ...]:
    """The task's volumes that have settings; ``sources`` are the ``managed_volumes`` of its service."""
    container = task.spec.container_spec
    mounts = tuple(mount for mount in container.mounts if mount.source in sources and can_be_managed(mount))
    spec = replace(task.spec, container_spec=replace(container, mounts=mounts))
    return named_volumes(replace(task, spec=spec)) if mounts else ()


def volumes_of_slot(service: Service, spec: ServiceSpec, slot: int) -> tuple[VolumeSpec, ...]:
    """As ``managed_volumes``, for a task that the service would have with ``spec``."""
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
    """A new volume with the settings in its options."""
    return for_task(spec.name, with_options(VolumeSettings(), own_options(spec.options)), has_data=False)


def for_task(name: str, settings: VolumeSettings, *, has_data: bool) -> TaskVolume:
    """What a task's agent is told of a volume."""
    return TaskVolume(
        name=name,
        size_bytes=settings.size_bytes,
        file_system=settings.file_system,
        has_data=has_data,
        is_synchronous=settings.is_synchronous,
    )


def with_mount_settings(volume: Volume, spec: VolumeSpec) -> Volume:
    """The volume with the settings of a mount. It does not shrink, and keeps the file system that it has."""
    present = volume.settings
    settings = with_options(present, changed_options(spec, volume))
    if volume.has_data and present.size_bytes:
        size_bytes = max(settings.size_bytes, present.size_bytes)
        settings = replace(settings, size_bytes=size_bytes, file_system=present.file_system)
    options = {**volume.spec.options, **spec.options}
    return replace(volume, settings=settings, spec=replace(volume.spec, options=options))


def without_former_cache(volume: Volume, spec: VolumeSpec) -> Volume:
    """Other settings outlast the mount option that made them, but this one would let a failover discard data."""
    if "cache" in spec.options or "cache" not in volume.spec.options:
        return volume
    options = {name: text for name, text in volume.spec.options.items() if name != "cache"}
    settings = replace(volume.settings, is_cache=False)
    return replace(volume, settings=settings, spec=replace(volume.spec, options=options))


def changed_options(spec: VolumeSpec, volume: Volume) -> dict[str, str]:
    """The settings that a mount changes. Those that it had before do not undo a ``volume update``. None ends a
    synchronous standby, as a rollback or another service's mount would do that unnoticed."""
    known = volume.spec.options if volume.uid else {}
    changed = {name: text for name, text in own_options(spec.options).items() if known.get(name) != text}
    if volume.has_data and volume.settings.is_synchronous:
        changed.pop("standby", None)
    return changed
