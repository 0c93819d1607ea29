"""Decides which of a task's volumes keep data on its host. Pure.

- A named volume of the driver ``local`` is normally a directory of one host, so tasks follow it.
- Tasks do not follow data on a file server, which every host reaches, or data in memory, which is gone with the
  container.
- Tasks do not follow a volume whose name is a template that differs by node or by task.

``paths.py`` decides about bind mounts.
"""

import hashlib
from collections.abc import Iterable
from functools import lru_cache

from msgspec.structs import replace

from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.docker.image_volumes import added_volumes, is_cache
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.name_templates import expand_names
from pyswarm.common.docker.recorded_paths import (
    PATHS_LABEL,
    decode_paths,
    innermost,
    normalized,
    shares_in,
    source_of,
)
from pyswarm.common.docker.templates import TemplateValues, has_template
from pyswarm.common.docker.volume_drivers import is_off_host_disk
from pyswarm.common.ids import ID_LENGTH, base36
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import Service, ServiceSpec, Task, VolumeClaim, VolumeSpec
from pyswarm.common.types.container import Mount

#: Made-up values with which the template in a volume's name is filled in, to see which fields it reads.
_SAMPLE_VALUES = TemplateValues(service_id="s", service_name="s", task_slot="1")
#: The fields of templates that differ from one task of a slot to the next.
_OF_ONE_TASK = frozenset({".Task.ID", ".Task.Name"})


def keeps_data(service: Service, spec: ServiceSpec | None = None) -> bool:
    """Returns whether the service's tasks stay on the node with their data, which is in a named volume or in a
    recorded path. A replica's next task then finds the data of its present task, so the two must not run at the
    same time. ``spec`` is the service's current spec unless it is given.
    """
    spec = spec or service.spec
    mounts = spec.task_template.container_spec.mounts
    return follows(spec.pyswarm) and any(holds_data(m) or _is_recorded(service, m) for m in mounts)


def _is_recorded(service: Service, mount: Mount) -> bool:
    """Returns whether the mount lies in one of the service's recorded paths, for any replica."""
    return bool(service.paths) and any(innermost(service.paths, path) for path in paths_of(service, mount))


def path_of(task: Task, mount: Mount) -> str:
    """Returns the host path behind a task's mount, with its template filled in. The result is empty for a mount
    without a host path, and for a path that differs by node or by task.
    """
    source = source_of(mount)
    if not has_template(source):
        return source
    (path,) = expand_names((source,), _slot_values(task))
    return "" if path is None or _is_fleeting(path.read) else normalized(path.text)


def paths_of(service: Service, mount: Mount, replicas: int = 1) -> set[str]:
    """Returns ``path_of`` for each replica of the service, counting at least ``replicas`` of them."""
    count = max(service.spec.replicas, replicas) if has_template(source_of(mount)) else 1
    tasks = (replace(stand_in(service.spec, slot), service_id=service.id) for slot in range(1, count + 1))
    return {path_of(task, mount) for task in tasks} - {""}


def finds_data(service: ServiceSpec, former: Task) -> bool:
    """Returns whether the task that replaces ``former``, made from the spec ``service``, would use data of the
    ``former`` task. The two tasks must then not run at the same time. It is False for a service with
    ``--volume-placement free``.
    """
    spec = service.task_template
    names = {volume.name for volume in named_volumes(former)} if follows(service.pyswarm) else set()
    if names and added_volumes(former.spec) and not is_cache(service.labels, spec.container_spec):
        return True
    return bool(names) and any(volume.name in names for volume in named_volumes(replace(former, spec=spec)))


def volume_id(node_id: str, name: str) -> str:
    """Returns the id of the record for the volume ``name`` on a node. The id is derived from both, so that a node
    cannot have two records of one name.
    """
    digest = hashlib.sha256(f"{node_id}/{name}".encode()).digest()
    return base36(int.from_bytes(digest[:16]), ID_LENGTH)


def claim_of(task: Task) -> VolumeClaim:
    """Returns the claim for the task's slot."""
    return VolumeClaim(service_id=task.service_id, service_name=task.service_name, slot=task.slot)


def named_volumes(task: Task) -> tuple[VolumeSpec, ...]:
    """Returns the specs of the volumes in which the task keeps data on its host, each once. Recorded paths are
    included, with the path as their name.

    The named volumes come first, in the order of the mounts. A volume that is bound to such a path (``o: bind``)
    is represented by that path.
    """
    mounts = task.spec.container_spec.mounts
    if not mounts:
        return ()
    paths = [innermost(task.paths, path_of(task, mount)) if task.paths else "" for mount in mounts]
    mounts = tuple(mount for mount, path in zip(mounts, paths, strict=True) if not path and holds_data(mount))
    found: dict[str, VolumeSpec] = {}
    for mount, name in zip(mounts, _names(mounts, task), strict=True):
        if name is not None:
            found.setdefault(name, _volume_of(mount, name, task))
    return (*found.values(), *(VolumeSpec(name=path) for path in dict.fromkeys(paths) if path))


def stand_in(spec: ServiceSpec, slot: int, node_id: str = "") -> Task:
    """Returns a task that has the mounts of a replica of the service, which need not exist."""
    template = spec.task_template
    return Task(
        id="", service_name=spec.name, service_labels=spec.labels, slot=slot, node_id=node_id, spec=template
    )


def mounts_of_volume(task: Task, name: str) -> list[Mount]:
    """Returns the task's mounts of the named volume ``name``."""
    mounts = tuple(mount for mount in task.spec.container_spec.mounts if holds_data(mount))
    return [mount for mount, mounted in zip(mounts, _names(mounts, task), strict=True) if mounted == name]


def volume_name(task: Task, mount: Mount) -> str:
    """Returns the name of a task's volume with its template filled in, or "" unless the mount ``holds_data``."""
    (name,) = _names((mount,), task) if holds_data(mount) else ("",)
    return name or ""


def unrecorded_binds(service: Service) -> list[Mount]:
    """Returns the service's bind mounts that show whatever the task's host happens to have. These are neither in a
    recorded path nor on a known network file system. A mount also counts if the service's ``PATHS_LABEL`` lists
    paths, but not this one, as happens when a symbolic link leads out of a recorded path.
    """
    label = service.spec.labels.get(PATHS_LABEL, "")
    shares = dict(shares_in(label))
    binds = (mount for mount in service.spec.task_template.container_spec.mounts if mount.type == "bind")
    # The label does not list a mount whose symbolic link leads out of a recorded path.
    named = decode_paths(label)
    return [
        m
        for m in binds
        if not (_is_recorded(service, m) or innermost(shares, source_of(m)))
        or (named and source_of(m) not in named)
    ]


def holds_data(mount: Mount) -> bool:
    """Returns whether the mount is a named volume on the host's disk in which a service replica's data stays from
    one task to the next. That excludes a name whose template differs by node or by task.
    """
    return _is_named_on_disk(mount) and not (has_template(mount.source) and _is_fleeting(_fields_in(mount.source)))


def is_named_by_node(mount: Mount) -> bool:
    """Returns whether the mount is a volume on the host's disk whose name differs by node, but not by task. Such a
    volume keeps data from one task to the next, although the swarm has no record of the volume.
    """
    return _is_named_on_disk(mount) and not holds_data(mount) and outlives_task(mount)


def _is_named_on_disk(mount: Mount) -> bool:
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    return mount.type == "volume" and bool(mount.source) and not is_off_host_disk(driver)


def outlives_task(mount: Mount) -> bool:
    """Returns whether the next task of the same service replica, on the same node, would find the files of this
    mount, wherever they are stored.
    """
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    if not mount.source or (driver is not None and driver.options.get("type") == "tmpfs"):
        return False
    return _OF_ONE_TASK.isdisjoint(_fields_in(mount.source))


def differs_by_slot(mount: Mount) -> bool:
    """Returns whether the mount's source is a template that gives each replica a volume or path of its own."""
    return ".Task.Slot" in _fields_in(mount.source)


@lru_cache(maxsize=1024)
def _fields_in(source: str) -> frozenset[str]:
    """Returns the fields that the template in a volume's name reads, such as ``.Task.Slot``."""
    (name,) = expand_names((source,), _SAMPLE_VALUES)
    return name.read if name is not None else frozenset()


def _is_fleeting(fields: Iterable[str]) -> bool:
    """Returns whether a volume name that is built from these template fields differs from node to node, or from
    one task of a service replica to the next. Tasks do not follow the data of such a volume.
    """
    return any(field.startswith(".Node.") or field in _OF_ONE_TASK for field in fields)


def _names(mounts: tuple[Mount, ...], task: Task) -> Iterable[str | None]:
    """Returns the volume name of each mount, with templates filled in for the task. A name is None if it differs
    by node or by task, or if its template is invalid.
    """
    sources = tuple(mount.source for mount in mounts)
    if not any(map(has_template, sources)):
        return sources
    names = expand_names(sources, _slot_values(task))
    return [None if name is None or _is_fleeting(name.read) else name.text for name in names]


def _volume_of(mount: Mount, name: str, task: Task) -> VolumeSpec:
    """Returns the spec of the volume that the mount creates, with a label for the task's stack if the volume is
    named after that stack.
    """
    options = mount.volume_options
    driver = options.driver_config if options is not None else None
    # Moves and restores give these labels to the volume as they are.
    labels = {key: unescaped(text) for key, text in options.labels.items()} if options is not None else {}
    stack = task.service_labels.get(STACK_LABEL, "")
    if stack and name.startswith(f"{stack}_"):
        # With this label, the stack's users still reach the data when the service is gone.
        labels = {**labels, STACK_LABEL: labels.get(STACK_LABEL) or stack}
    return VolumeSpec(
        name=name,
        options=driver.options if driver is not None else {},
        labels=labels,
    )


def _slot_values(task: Task) -> TemplateValues:
    """Returns the values for templates that are the same for all tasks of this task's slot: the service's id, name
    and labels, and the slot.
    """
    return TemplateValues(
        service_id=task.service_id,
        service_name=task.service_name,
        service_labels=task.service_labels,
        task_slot=task.slot_name,
    )
