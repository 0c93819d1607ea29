"""Finds where the containers of Docker Compose have a project's data, and points its mounts there. Pure."""

import os
import posixpath
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.declared import Declared, declared_mounts
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths, is_within
from pyswarm.cli.composefile.project.model import MovedIn, Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.foreign import ForeignContainer, ForeignMount
from pyswarm.common.types.volume import is_anonymous


class ClientMount(NamedTuple):
    """A mount whose source is ``path`` in this copy of the project, and ``source`` on the server. ``is_sent``:
    it is only read, and would reach the services as a secret."""

    container: ForeignContainer
    target: str
    path: str
    portable: str
    source: str
    is_sent: bool


class Matched(NamedTuple):
    """A container's mounts beside those in the files. The volumes are by target: ``anonymous`` are the file's, and
    ``of_image`` those for a ``VOLUME``. ``differing`` are the targets at which the files have other data."""

    paths: list[ClientMount]
    named: dict[str, str]
    anonymous: dict[str, str]
    of_image: dict[str, str]
    differing: list[str]


def match_mounts(project: Project, container: ForeignContainer, image_volumes: Sequence[str]) -> Matched:
    """Mounts correspond by their service and target. Raises ComposeError."""
    matched = Matched([], {}, {}, {}, [])
    declared = {one.target: one for one in declared_by(project, container.service)}
    files = {target for target, _, _ in file_references(project, container.service)}
    for mount in container.mounts:
        target = posixpath.normpath(mount.target)
        if target in declared:
            _match(project, container, declared[target], mount, matched)
        elif mount.type == "volume" and is_anonymous(mount.source, {}) and target in image_volumes:
            matched.of_image[target] = mount.source
        elif target not in files:
            matched.differing.append(target)
    return matched


def _match(
    project: Project, container: ForeignContainer, one: Declared, old: ForeignMount, matched: Matched
) -> None:
    source = one.mount.get("source", "")
    if one.mount["type"] != old.type:
        matched.differing.append(one.target)
    elif old.type == "bind" and (portable := portable_of(project, source)):
        is_sent = source in project.written_binds and not one.is_writable and not old.is_writable
        on_server = posixpath.normpath(old.source)
        matched.paths.append(ClientMount(container, one.target, source, portable, on_server, is_sent))
    elif old.type == "bind":
        if posixpath.normpath(source) != posixpath.normpath(old.source):
            matched.differing.append(one.target)
    elif not source:
        if one.owner == container.service:
            matched.anonymous[one.target] = old.source
    elif project.model.get("volumes", {}).get(source, {}).get("name", old.source) == old.source:
        matched.named[one.target] = old.source
    else:
        matched.differing.append(one.target)


def declared_by(project: Project, service: str) -> list[Declared]:
    """The service's mounts. Raises ComposeError."""
    try:
        return declared_mounts(service, project.all_services)
    except InvalidValue as exc:
        raise project.error(*(int(key) if key.isdecimal() else key for key in exc.keys), message=str(exc)) from exc


def file_references(project: Project, service: str) -> Iterator[tuple[str, str, str]]:
    """The target, kind and key of each of the service's secrets and configs."""
    for kind, start in (("secrets", SECRETS_FOLDER), ("configs", "/")):
        for one in project.all_services[service].get(kind, ()):
            yield posixpath.normpath(posixpath.join(start, one.get("target", one["source"]))), kind, one["source"]


def portable_of(project: Project, source: str) -> str:
    """``./data`` for the source of a bind mount that depends on where the project is, also through ``$PWD``;
    empty for any other."""
    paths = _client_paths(project)
    if source in paths.written:
        return paths.portable(source)
    is_inside = paths.directory != "/" and is_within(posixpath.normpath(source), paths.directory)
    return paths._replace(written={source: ""}).portable(source) if is_inside else ""


def with_moved_data(project: Project, moved: MovedIn) -> Project:
    """The project as if its files named the server's paths, and its anonymous volumes."""
    paths = _client_paths(project)
    # The innermost one counts.
    places = sorted(((paths.absolute(portable), source) for portable, source in moved.paths.items()), reverse=True)

    def on_server(source: str) -> str:
        for path, place in places if portable_of(project, source) else ():
            if is_within(posixpath.normpath(source), path):
                return posixpath.normpath(posixpath.join(place, os.path.relpath(source, path)))
        return ""

    def pointed(service: str, mount: Config) -> Config:
        if mount["type"] == "bind":
            return {**mount, "source": on_server(mount.get("source", "")) or mount.get("source", "")}
        name = moved.volumes.get(service, {}).get(posixpath.normpath(mount["target"]))
        return (
            {**mount, "source": name} if name and mount["type"] == "volume" and not mount.get("source") else mount
        )

    def rewritten(services: Mapping[str, Config]) -> dict[str, Config]:
        return {
            key: {**each, "volumes": [pointed(key, mount) for mount in each["volumes"]]}
            if "volumes" in each
            else each
            for key, each in services.items()
        }

    anonymous = {name: {"name": name} for names in moved.volumes.values() for name in names.values()}
    volumes = {**project.model.get("volumes", {}), **anonymous}
    return project._replace(
        model={**project.model, "services": rewritten(project.model["services"]), "volumes": volumes},
        disabled=rewritten(project.disabled),
        written_binds={path: text for path, text in project.written_binds.items() if not on_server(path)},
        moved_in=moved,
    )


def _client_paths(project: Project) -> ClientPaths:
    return ClientPaths(
        os.path.normpath(project.directory), project.environment.get("HOME", ""), project.written_binds
    )
