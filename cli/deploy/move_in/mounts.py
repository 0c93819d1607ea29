"""Finds where the containers of Docker Compose have a project's data, and points the mounts of the project's
services there. Pure.
"""

import os
import posixpath
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.declared import Declared, declared_mounts
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths
from pyswarm.cli.composefile.cluster.secrets_configs import KINDS, target_of
from pyswarm.cli.composefile.project.model import MovedIn, Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.foreign import ForeignContainer, ForeignMount
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.types.volume import is_anonymous


class RelativeMount(NamedTuple):
    """A bind mount whose source depends on where the project is, such as ``./data``."""

    container: ForeignContainer
    target: str
    #: The source in this copy of the project.
    local_path: str
    #: The spelling of the source that is the same in every copy, such as ``./data``.
    portable: str
    server_path: str
    #: Whether the mount is only read and the files write its source as a relative path or with ``~``, so that
    #: ``up`` could send a copy of it as a secret.
    can_be_sent: bool


class MatchedMounts(NamedTuple):
    """The mounts of a container of Docker Compose, sorted by the kind of mount that the Compose files have at the
    same target.

    ``relative`` are the bind mounts of paths such as ``./data``. The dictionaries have the names of volumes, by
    target.
    """

    relative: list[RelativeMount]
    named: dict[str, str]
    #: The anonymous volumes that the files declare.
    anonymous: dict[str, str]
    #: The anonymous volumes for a ``VOLUME`` of the image.
    of_image: dict[str, str]
    #: The targets at which the files have other data than the container.
    differing: list[str]


def match_mounts(project: Project, container: ForeignContainer, image_volumes: Sequence[str]) -> MatchedMounts:
    """Pairs each mount of the container with its service's mount at the same target. Raises ComposeError."""
    matched = MatchedMounts([], {}, {}, {}, [])
    declared = {mount.target: mount for mount in declared_by(project, container.service)}
    file_targets = {target for target, _, _ in file_references(project, container.service)}
    for mount in container.mounts:
        target = posixpath.normpath(mount.target)
        if target in declared:
            _add_match(project, container, declared[target], mount, matched)
        elif mount.type == "volume" and is_anonymous(mount.source, {}) and target in image_volumes:
            matched.of_image[target] = mount.source
        elif target not in file_targets:
            matched.differing.append(target)
    return matched


def _add_match(
    project: Project, container: ForeignContainer, declared: Declared, old: ForeignMount, matched: MatchedMounts
) -> None:
    """Compares a container's mount ``old`` with the mount that the Compose files have at the same target, and adds
    it to the field of ``matched`` for its kind, or to ``differing``. A bind mount of the same absolute path is
    added nowhere, and neither is an anonymous volume that another service declares.
    """
    source, target = declared.mount.get("source", ""), declared.target
    if declared.mount["type"] != old.type:
        matched.differing.append(target)
    elif old.type == "bind" and (portable := portable_of(project, source)):
        can_be_sent = source in project.written_binds and not declared.is_writable and not old.is_writable
        server_path = posixpath.normpath(old.source)
        matched.relative.append(RelativeMount(container, target, source, portable, server_path, can_be_sent))
    elif old.type == "bind":
        if posixpath.normpath(source) != posixpath.normpath(old.source):
            matched.differing.append(target)
    elif not source:
        if declared.owner == container.service:
            matched.anonymous[target] = old.source
    elif project.model.get("volumes", {}).get(source, {}).get("name", old.source) == old.source:
        matched.named[target] = old.source
    else:
        matched.differing.append(target)


def declared_by(project: Project, service: str) -> list[Declared]:
    """Returns the mounts that the Compose files give a service. Raises ComposeError."""
    try:
        return declared_mounts(service, project.all_services)
    except InvalidValue as exc:
        raise project.error(*(int(key) if key.isdecimal() else key for key in exc.keys), message=str(exc)) from exc


def file_references(project: Project, service: str) -> Iterator[tuple[str, str, str]]:
    """Yields a tuple for each of the service's secrets and configs: its path in the container, ``secrets`` or
    ``configs``, and its name in the Compose files.
    """
    for kind in KINDS:
        for reference in project.all_services[service].get(kind, ()):
            yield target_of(kind, reference), kind, reference["source"]


def portable_of(project: Project, source: str) -> str:
    """Returns a spelling such as ``./data`` for the source of a bind mount that depends on where the project is.
    That is a source which the files write as a relative path or with ``~``, or an absolute path in the project's
    directory, as from ``$PWD/data``. Returns an empty text for any other source.
    """
    paths = client_paths(project)
    if source in paths.written:
        return paths.portable(source)
    is_inside = paths.directory != "/" and is_within(posixpath.normpath(source), paths.directory)
    return paths._replace(written={source: ""}).portable(source) if is_inside else ""


def with_moved_data(project: Project, moved: MovedIn) -> Project:
    """Returns the project with its mounts pointed at the data that Docker Compose has left on its host, as
    ``moved`` lists it. Relative bind mounts such as ``./data`` get that host's absolute paths, and anonymous
    volumes get the names of the existing volumes.
    """
    paths = client_paths(project)
    # In this order, the innermost of several nested paths is found first.
    kept_paths = sorted(((paths.absolute(portable), path) for portable, path in moved.paths.items()), reverse=True)

    def on_server(source: str) -> str:
        if portable_of(project, source):
            for local_path, server_path in kept_paths:
                if is_within(posixpath.normpath(source), local_path):
                    return posixpath.normpath(posixpath.join(server_path, os.path.relpath(source, local_path)))
        return ""

    def moved_mount(key: str, mount: Config) -> Config:
        source = mount.get("source", "")
        if mount["type"] == "bind":
            return {**mount, "source": on_server(source) or source}
        volume_name = moved.volumes.get(key, {}).get(posixpath.normpath(mount["target"]))
        if volume_name and mount["type"] == "volume" and not source:
            return {**mount, "source": volume_name}
        return mount

    def moved_services(services: Mapping[str, Config]) -> dict[str, Config]:
        rewritten = dict(services)
        for key, service in services.items():
            if "volumes" in service:
                rewritten[key] = {**service, "volumes": [moved_mount(key, mount) for mount in service["volumes"]]}
        return rewritten

    anonymous = {name: {"name": name} for names in moved.volumes.values() for name in names.values()}
    volumes = {**project.model.get("volumes", {}), **anonymous}
    return project._replace(
        model={**project.model, "services": moved_services(project.model["services"]), "volumes": volumes},
        disabled=moved_services(project.disabled),
        written_binds={path: text for path, text in project.written_binds.items() if not on_server(path)},
        moved_in=moved,
    )


def client_paths(project: Project) -> ClientPaths:
    """Returns the object that converts between absolute paths on this machine and their form in the Compose files,
    such as ``./data``.
    """
    return ClientPaths(
        os.path.normpath(project.directory), project.environment.get("HOME", ""), project.written_binds
    )
