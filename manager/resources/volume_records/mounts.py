"""Decides which of a task's volumes keep data on its host. Pure.

A named volume of the driver ``local`` is a directory of one host. Data on a file server is reached from every
host, and data in memory is gone with the container, so tasks follow neither.
``paths.py`` decides about bind mounts.
"""

import hashlib
from collections.abc import Iterable
from functools import lru_cache

from msgspec.structs import replace

from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.docker.image_volumes import added_volumes, keeps_image_volumes
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.name_templates import expand_names
from pyswarm.common.docker.ownership import EXTERNAL_VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, decode_paths, is_within, source_of
from pyswarm.common.docker.templates import TemplateValues, has_template
from pyswarm.common.docker.volume_drivers import lies_elsewhere
from pyswarm.common.ids import ID_LENGTH, base36
from pyswarm.common.types import Service, ServiceExtras, ServiceSpec, Task, VolumeClaim, VolumeSpec
from pyswarm.common.types.container import Mount

#: A made-up slot, with which a volume's name is filled in to see which fields it uses.
_SOMEWHERE = TemplateValues(service_id="s", service_name="s", task_slot="1")
#: The fields of templates that differ from one task of a slot to the next.
_OF_ONE_TASK = frozenset({".Task.ID", ".Task.Name"})
#: The value of ``volume_placement`` with which tasks do not follow their data.
FREE = "free"


def follows(extras: ServiceExtras) -> bool:
    """Whether the service's tasks stay where their data is."""
    return extras.volume_placement != FREE


def keeps_data(service: Service) -> bool:
    """Whether a slot's next task would find the data of its present one. The two must not run at the same time."""
    mounts = service.spec.task_template.container_spec.mounts
    return follows(service.spec.pyswarm) and any(
        holds_data(m) or innermost(service.paths, source_of(m)) for m in mounts
    )


def finds_data(service: ServiceSpec, former: Task) -> bool:
    """Whether the slot's next task, made from ``service``, would find the data of the ``former`` one. The two
    must not run at the same time."""
    spec = service.task_template
    names = {volume.name for volume in named_volumes(former)} if follows(service.pyswarm) else set()
    if names and added_volumes(former.spec) and keeps_image_volumes(service.labels, spec.container_spec):
        return True
    return bool(names) and any(volume.name in names for volume in named_volumes(replace(former, spec=spec)))


def volume_id(node_id: str, name: str) -> str:
    """The id of a node's volume. It follows from the two names, so that a node cannot have two volumes of one
    name."""
    digest = hashlib.sha256(f"{node_id}/{name}".encode()).digest()
    return base36(int.from_bytes(digest[:16]), ID_LENGTH)


def claim_of(task: Task) -> VolumeClaim:
    """The claim of a task's slot on a volume in which it keeps data."""
    return VolumeClaim(service_id=task.service_id, service_name=task.service_name, slot=task.slot)


def named_volumes(task: Task) -> tuple[VolumeSpec, ...]:
    """The named volumes of its host that a task mounts, each once, in the order of its mounts. Then its recorded
    paths, which stand for the volumes that are bound to them."""
    mounts = task.spec.container_spec.mounts
    if not mounts:
        return ()
    paths = [innermost(task.paths, source_of(mount)) if task.paths else "" for mount in mounts]
    mounts = tuple(mount for mount, path in zip(mounts, paths, strict=True) if not path and holds_data(mount))
    found: dict[str, VolumeSpec] = {}
    for mount, name in zip(mounts, _names(mounts, task), strict=True):
        if name is not None:
            found.setdefault(name, _volume_of(mount, name, task))
    return (*found.values(), *(VolumeSpec(name=path) for path in dict.fromkeys(paths) if path))


def unrecorded_binds(service: Service) -> list[Mount]:
    """The bind mounts that show whatever the task's host has: neither a recorded path nor a known share."""
    label = service.spec.labels.get(PATHS_LABEL, "")
    known = (*service.paths, *(path for path, _ in shares_in(label)))
    binds = (mount for mount in service.spec.task_template.container_spec.mounts if mount.type == "bind")
    # The label lacks a link that leads out of a recorded path.
    named = decode_paths(label)
    return [m for m in binds if not innermost(known, source_of(m)) or (named and source_of(m) not in named)]


@lru_cache(maxsize=1024)
def shares_in(label: str) -> tuple[tuple[str, str], ...]:
    """The paths in a service's label that are on a network file system, each with its source."""
    return tuple((path, use.share) for path, use in sorted(decode_paths(label).items()) if use.share)


def innermost(records: Iterable[str], path: str) -> str:
    """The one of the recorded paths that is ``path`` or the closest above it; empty if there is none."""
    return max((record for record in records if path and is_within(path, record)), key=len, default="")


def holds_data(mount: Mount) -> bool:
    """Whether a mount is a named volume in which a slot's data stays on its host from one task to the next."""
    if mount.type != "volume" or not mount.source:
        return False
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    if lies_elsewhere(driver):
        return False
    return not (has_template(mount.source) and _is_fleeting(_fields_in(mount.source)))


def outlives_task(mount: Mount) -> bool:
    """Whether the slot's next task on the same node finds the files of this volume, wherever they are stored."""
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    if not mount.source or (driver is not None and driver.options.get("type") == "tmpfs"):
        return False
    return _OF_ONE_TASK.isdisjoint(_fields_in(mount.source))


@lru_cache(maxsize=1024)
def _fields_in(source: str) -> frozenset[str]:
    """The fields that the template in a volume's name reads."""
    (name,) = expand_names((source,), _SOMEWHERE)
    return name.read if name is not None else frozenset()


def _is_fleeting(fields: Iterable[str]) -> bool:
    """Whether a name with these fields differs from node to node, or from one task of a slot to the next, and so
    never leads to earlier data."""
    return any(field.startswith(".Node.") or field in _OF_ONE_TASK for field in fields)


def _names(mounts: tuple[Mount, ...], task: Task) -> Iterable[str | None]:
    """The name of each mount's volume. None if it never leads to earlier data, or cannot be expanded."""
    sources = tuple(mount.source for mount in mounts)
    if not any(map(has_template, sources)):
        return sources
    names = expand_names(sources, _surroundings(task))
    return [None if name is None or _is_fleeting(name.read) else name.text for name in names]


def _volume_of(mount: Mount, name: str, task: Task) -> VolumeSpec:
    options = mount.volume_options
    driver = options.driver_config if options is not None else None
    # Moves and restores give these labels to the volume as they are.
    labels = {key: unescaped(text) for key, text in options.labels.items()} if options is not None else {}
    stack = task.service_labels.get(STACK_LABEL, "")
    if stack and name.startswith(f"{stack}_"):
        if STACK_LABEL not in labels and PROJECT_LABEL in task.service_labels:
            labels[EXTERNAL_VOLUME_LABEL] = "true"
        # The data stays that stack's when the service is gone.
        labels = {**labels, STACK_LABEL: labels.get(STACK_LABEL) or stack}
    return VolumeSpec(
        name=name,
        options=driver.options if driver is not None else {},
        labels=labels,
    )


def _surroundings(task: Task) -> TemplateValues:
    return TemplateValues(
        service_id=task.service_id,
        service_name=task.service_name,
        service_labels=task.service_labels,
        task_slot=task.slot_name,
    )
