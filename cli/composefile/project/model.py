"""A Compose project, and the options that choose it. Imports no YAML parser."""

import posixpath
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.cli.composefile.syntax.value import ComposeError, Value

OBJECT_KINDS = ("networks", "volumes", "secrets", "configs")


class ProjectOptions(NamedTuple):
    """What the command line says. With ``services``, the project has only these and what they depend on, whatever
    their profiles."""

    files: tuple[str, ...] = ()
    name: str | None = None
    profiles: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    directory: str | None = None
    services: tuple[str, ...] = ()


class MovedIn(NamedTuple):
    """What a project keeps from the server on which Docker Compose ran it."""

    #: The server's paths that the services go on using, by their spelling such as ``./data``.
    paths: Mapping[str, str]
    #: The names of the files' anonymous volumes, by service and target.
    volumes: Mapping[str, Mapping[str, str]]
    #: The services whose containers had the engine's socket.
    socket_users: tuple[str, ...]
    #: Until the move has finished, the old containers exist.
    is_finished: bool
    #: Those of the server's ``paths`` that are backed up although the services only read them.
    live_paths: tuple[str, ...] = ()
    #: The server's paths of which the services get a copy, by their spelling.
    copied_paths: Mapping[str, str] = {}
    #: The project's directory on the server. Release 0.5 did not record it.
    directory: str = ""
    #: The DNS names that the containers had beside those in the files, by service and by the name of the network.
    aliases: Mapping[str, Mapping[str, tuple[str, ...]]] = {}
    #: The ID of the server's node.
    node_id: str = ""

    def server_path(self, spelling: str) -> str:
        """Returns where the server has a path such as ``./certs``, or an empty text if that is not known."""
        if spelling in self.copied_paths:
            return self.copied_paths[spelling]
        directory = self.directory
        for other, path in self.paths.items():
            if not directory and other.startswith("./") and path.endswith(other[1:]):
                directory = path.removesuffix(other[1:])
        if not directory or not spelling.startswith("."):
            return ""
        return posixpath.normpath(posixpath.join(directory, spelling))


class Project(NamedTuple):
    """``model`` has the shape of ``docker compose config --format json``, without ``$`` escaped. ``source`` is
    all files merged, in long form: it has the positions of the model's values. ``environment`` includes ``.env``.
    ``disabled`` are the services that profiles or the command line left out; their env files are not read.
    ``written_binds`` has, by their absolute path, the sources of bind mounts that were written relative or with
    ``~``. ``environments`` has the variables of each file, as an included project has its own ``.env``."""

    name: str
    directory: Path
    model: dict[str, Any]
    source: Value
    environment: Mapping[str, str]
    warnings: list[str]
    disabled: Mapping[str, dict[str, Any]]
    written_binds: Mapping[str, str] = {}
    environments: Mapping[str, Mapping[str, str]] = {}
    moved_in: MovedIn | None = None

    @property
    def all_services(self) -> dict[str, Any]:
        """The selected services, and then those that were left out."""
        return {**self.model["services"], **self.disabled}

    def position(self, *keys: str | int) -> Value:
        """The value that is written under ``keys`` of the model, or else under as many of them as are written."""
        found = self.source
        for key in keys:
            members = dict(enumerate(found.data)) if isinstance(found.data, list) else found.data
            if not isinstance(members, dict) or key not in members:
                break
            found = members[key]
        return found

    def error(self, *keys: str | int, message: str) -> ComposeError:
        """An error with the file, line and key of a value of the model. Items of lists are named by index."""
        return ComposeError(self.position(*keys), ".".join(map(str, keys)), message)

    def image_of(self, service: str) -> str:
        """The service's image; one that is only built is named after the project and the service."""
        return str(self.all_services[service].get("image") or f"{self.name}-{service}".lower())

    def variable_of(self, *keys: str) -> str | None:
        """The value of the variable that is named under ``keys``, such as a secret's ``environment``."""
        name = self.position(*keys)
        return self.environments.get(name.file, self.environment).get(name.data)
