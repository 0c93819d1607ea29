"""Names and mounts the volumes that a Compose project's tasks get for each ``VOLUME`` of their image. Pure.

A task's node reads from the image which volumes it declares. The node gives each a name, and reports the volumes
that were written to. The managers remember these, and add their mounts to the later tasks of the same replica. The
mounts are added only to the specs of tasks, and not to the service's own spec.

Outside Compose projects, the engine names these volumes. ``databases.py`` and ``unnamed_data.py`` say how they are
kept.
"""

import hashlib
import posixpath
import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.escaped_braces import escaped, unescaped
from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.labels import (
    IMAGE_VOLUME_LABEL,
    IMAGE_VOLUMES_LABEL,
    MOVED_VOLUMES_LABEL,
    PROJECT_LABEL,
    STACK_LABEL,
)
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import ContainerSpec, Task, TaskSpec
from pyswarm.common.types.container import Mount, VolumeOptions
from pyswarm.common.types.volume import ImageMount, is_anonymous

_MAX_PATH_CHARS_IN_NAME = 60
#: The ``target`` of a ``RemountedVolume`` if the client could not read the image. The node then checks that the
#: image still declares the path.
UNCHECKED = "?"


class RemountedVolume(NamedTuple):
    """Says what becomes of a service's data at a ``path`` in its container, for example because its image no
    longer declares the path as a ``VOLUME``, or because the service was renamed and keeps the volume of its former
    name.
    """

    path: str
    #: The source of the Compose file's mount at the path; empty for a volume of the image.
    source: str
    #: Where the data is mounted now; empty if it is left out, and ``UNCHECKED`` if the image could not be read.
    target: str
    #: Takes the place of ``source`` if the volume has the name of a service that was renamed.
    former_source: str = ""


def moved_volumes(container_labels: Mapping[str, str]) -> list[RemountedVolume]:
    """Parses a container's ``MOVED_VOLUMES_LABEL``, which says what has become of the service's data at certain
    paths, for example at a path that the image no longer declares as a ``VOLUME``. Returns an empty list if the
    label is missing or invalid.
    """
    try:
        return msgspec.json.decode(container_labels.get(MOVED_VOLUMES_LABEL, "[]"), type=list[RemountedVolume])
    except msgspec.DecodeError:
        return []


def moves_label(moves: Iterable[RemountedVolume]) -> str:
    """Returns the JSON value of the container label ``MOVED_VOLUMES_LABEL``, which says what has become of the
    service's data at certain paths, for example at a path that the image no longer declares as a ``VOLUME``.
    """
    return msgspec.json.encode(sorted(moves)).decode()


def with_declared(task: Task, declared: Iterable[str]) -> Task:
    """Returns the task with a mount for each path that its image has ``declared`` as a ``VOLUME``, and that its
    spec does not mount.

    A volume that the task has taken over from earlier tasks, at a path that is no longer declared, would hide the
    image's files. So it is left out, as Docker Compose does, unless the user has chosen a new path for it. Raises
    FailedPrecondition if data would be left behind, and ``compose up`` could not read the image to ask the user
    about that.
    """
    container, kept = task.spec.container_spec, added_volumes(task.spec)
    paths, taken = set(map(clean_path, declared)), mounted_paths(container)
    names = {path: kept.get(path) or new_name(task, path) for path in paths}
    for path, source, target, _ in moved_volumes(container.labels):
        if path in paths:
            continue
        # A mount of the file loses its data only if the image now has a volume at a path that nothing fills.
        would_lose_data = bool(paths - taken - kept.keys()) if source else path in kept
        if target == UNCHECKED and would_lose_data:
            fetch = quoted_command(
                "docker pull" if "@" in container.image else "pyswarm image push", container.image
            )
            raise FailedPrecondition(
                f"the image has no VOLUME at {path}, where the service has data: to take that along, have an "
                f"admin run {fetch} on the manager and 'pyswarm compose up --keep-data'; "
                "to start empty, run 'pyswarm compose up --start-empty'"
            )
        if target and not source and path in kept:
            names[target] = kept[path]
    return with_volumes(task, {path: name for path, name in names.items() if path not in taken})


def keeps_image_volumes(service_labels: Mapping[str, str], container: ContainerSpec) -> bool:
    """Returns whether the data at all ``VOLUME`` paths of a service's image outlives the service's tasks. It does
    for the services of Compose projects, unless a label declares that data to be a disposable cache.
    """
    return PROJECT_LABEL in service_labels and not is_cache(service_labels, container)


def is_cache(service_labels: Mapping[str, str], container: ContainerSpec) -> bool:
    """Returns whether a label of the service or its container declares the volumes of its image to be a cache,
    whose data may be lost. Outside Compose projects, the label also covers the service's bind mounts.
    """
    return "cache" in (service_labels.get(IMAGE_VOLUMES_LABEL), container.labels.get(IMAGE_VOLUMES_LABEL))


def clean_path(path: str) -> str:
    """Normalizes a path in a container as the engine does, to an absolute path without ``.``, ``..`` and extra
    slashes.
    """
    return posixpath.normpath("/" + path.lstrip("/"))


def mounted_paths(container: ContainerSpec) -> set[str]:
    """Returns the paths in a container at which its spec has a mount, a secret or a config. The mounts that
    pyswarm has added for the ``VOLUME`` paths of its image do not count.
    """
    paths = [unescaped(mount.target) for mount in container.mounts if not _is_added(mount)]
    paths += [posixpath.join(SECRETS_FOLDER, secret.file.name) for secret in container.secrets]
    paths += [config.file.name for config in container.configs]
    return set(map(clean_path, paths))


def taken_paths(task: Task) -> set[str]:
    """Returns the paths in a task's container at which no recorded volume may be added. Outside Compose projects,
    a recorded volume takes the place of an anonymous volume that the spec asks for.
    """
    container = task.spec.container_spec
    if PROJECT_LABEL in task.service_labels:
        return mounted_paths(container)
    anonymous = (mount for mount in container.mounts if mount.type == "volume" and not mount.source)
    return mounted_paths(container) - {clean_path(unescaped(mount.target)) for mount in anonymous}


def effective_mounts(container: ContainerSpec) -> list[Mount]:
    """Returns a container's mounts without the anonymous volumes whose place an added volume takes."""
    added = {mount.target for mount in container.mounts if _is_added(mount)}
    return [mount for mount in container.mounts if mount.source or clean_path(mount.target) not in added]


def new_name(task: Task, path: str) -> str:
    """Returns the name for a task's new volume at a ``VOLUME`` of its image, such as
    ``shop_db-var-lib-mysql.1.3f9a1c07``.

    The name differs for each task, so that no task finds data that another has left on a host without the
    managers' knowledge.
    """
    digest = hashlib.sha256(f"{task.id}\0{path}".encode()).hexdigest()[:8]
    return f"{task.service_name}-{_path_in_name(path)}.{task.slot}.{digest}"


def named_mount(name: str, labels: Mapping[str, str]) -> ImageMount | None:
    """Returns the service, the replica's number and the path in the container for which a volume was made for a
    ``VOLUME`` of an image. They are read from the volume's name, such as ``shop_db-var-lib-mysql.1.3f9a1c07``, and
    its labels. Returns None for any other volume.
    """
    if not (path := labels.get(IMAGE_VOLUME_LABEL)) or STACK_LABEL not in labels:
        return None
    found = re.fullmatch(rf"(.+)-{_path_in_name(path)}\.([0-9]{{1,9}})\.[0-9a-f]{{8}}", name)
    if found is None:
        return None
    return ImageMount(service_name=found[1], slot=int(found[2]), target=path)


def _path_in_name(path: str) -> str:
    return "-".join(re.findall(r"[a-zA-Z0-9_]+", path))[:_MAX_PATH_CHARS_IN_NAME]


def is_made_for(task: Task, path: str, name: str) -> bool:
    """Returns whether ``name`` is the volume that would be newly made for this task for a ``VOLUME`` of its image
    at ``path``. Returns False if the path is one of the task's ``taken_paths``.

    Any anonymous volume's name counts too, because Docker Engine names such volumes outside Compose projects, and
    did so in projects up to release 0.3.
    """
    is_named = name == new_name(task, path) or is_anonymous(name, {})
    return is_named and path not in taken_paths(task)


def added_volumes(spec: TaskSpec) -> dict[str, str]:
    """Returns the volumes that were added to a task's spec for the ``VOLUME`` paths of its image: the name of
    each, by its path.
    """
    return {unescaped(mount.target): mount.source for mount in spec.container_spec.mounts if _is_added(mount)}


def with_volumes(task: Task, names: Mapping[str, str]) -> Task:
    """Returns the task with new mounts for the ``VOLUME`` paths of its image, in place of any that were added
    before. ``names`` has the name of the volume for each path in the container.
    """
    spec, stack = without_volumes(task.spec), task.service_labels.get(STACK_LABEL)
    of_stack = {STACK_LABEL: stack} if stack else {}
    targets = {escaped(path): name for path, name in sorted(names.items())}
    added = (
        Mount(
            type="volume",
            source=name,
            target=target,
            volume_options=VolumeOptions(labels={**of_stack, IMAGE_VOLUME_LABEL: target}),
        )
        for target, name in targets.items()
    )
    container = replace(spec.container_spec, mounts=(*spec.container_spec.mounts, *added))
    return replace(task, spec=replace(spec, container_spec=container))


def without_volumes(spec: TaskSpec) -> TaskSpec:
    """Returns a task's spec without the mounts that were added for its image's volumes, and so as its service has
    it.
    """
    container = spec.container_spec
    if not any(map(_is_added, container.mounts)):
        return spec
    mounts = tuple(mount for mount in container.mounts if not _is_added(mount))
    return replace(spec, container_spec=replace(container, mounts=mounts))


def _is_added(mount: Mount) -> bool:
    """Returns whether pyswarm has added the mount for a ``VOLUME`` of the image."""
    return mount.volume_options is not None and IMAGE_VOLUME_LABEL in mount.volume_options.labels
