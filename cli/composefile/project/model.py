"""Defines a loaded Compose project, and the command-line options that choose it. This module imports no YAML
parser.
"""

import posixpath
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.cli.composefile.syntax.value import ComposeError, Value

OBJECT_KINDS = ("networks", "volumes", "secrets", "configs")


class ProjectOptions(NamedTuple):
    """The command-line options that choose a Compose project and its services.

    With ``services``, the project has only these services, whatever their profiles, and the services that they
    depend on. An optional dependency that has only inactive profiles stays out.
    """

    files: tuple[str, ...] = ()
    name: str | None = None
    profiles: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    directory: str | None = None
    services: tuple[str, ...] = ()


class MovedIn(NamedTuple):
    """What a project keeps from the server on which Docker Compose ran it, such as paths, volumes and DNS names,
    after the swarm has taken it over with ``compose up --move-in``.
    """

    #: The server's paths that the services go on using, by their spelling such as ``./data``.
    paths: Mapping[str, str]
    #: The names of the files' anonymous volumes, by service and target.
    volumes: Mapping[str, Mapping[str, str]]
    #: The services whose containers had the engine's socket.
    socket_users: tuple[str, ...]
    #: Whether the move has finished. Until then, pyswarm keeps Docker Compose's containers, to be able to go back.
    is_finished: bool
    #: The absolute paths, among the server's ``paths``, that count as data to back up even if the services only
    #: read them.
    live_paths: tuple[str, ...] = ()
    #: The server's paths that the services no longer mount, by their spelling. The services get a copy of the
    #: user's own files instead.
    copied_paths: Mapping[str, str] = {}
    #: The project's directory on the server. Release 0.5 did not record it.
    directory: str = ""
    #: The DNS names that the containers had beside those in the files, by service and by the name of the network.
    aliases: Mapping[str, Mapping[str, tuple[str, ...]]] = {}
    #: The ID of the server's node.
    node_id: str = ""

    def server_path(self, spelling: str) -> str:
        """Returns the absolute path that a project's path such as ``./certs`` has on the server on which Docker
        Compose ran the project. Returns "" if that is not known.
        """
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
    """A loaded Compose project.

    - ``model`` is its content as plain data, as ``docker compose config --format json`` prints it, but without
      ``$`` escaped.
    - ``source`` is all files merged, in Compose's long syntax. It has the file and line of the model's values.
    - ``environment`` has the project's variables, including those of ``.env``.
    - ``disabled`` are the services that profiles or the command line have left out. Their env files are not read.
    - ``written_binds`` has the sources of bind mounts that were written relative or with ``~``, by their absolute
      path.
    - ``environments`` has the variables for each file, because an included project has its own ``.env``.
    - ``moved_in`` is set if the swarm has taken the project over from Docker Compose, and has what it keeps from
      there.
    """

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
        """All services by name: the selected services, and then those that profiles or the command line have left
        out.
        """
        return {**self.model["services"], **self.disabled}

    def position(self, *keys: str | int) -> Value:
        """Returns the parsed value, with its file and line, that the merged Compose files have under the nested
        ``keys``. If not all of the keys are written, returns the value under as many of them as are.
        """
        found = self.source
        for key in keys:
            members = dict(enumerate(found.data)) if isinstance(found.data, list) else found.data
            if not isinstance(members, dict) or key not in members:
                break
            found = members[key]
        return found

    def error(self, *keys: str | int, message: str) -> ComposeError:
        """Returns an error with the file, line and key of the value that the Compose files have under the nested
        ``keys``. Items of lists are named by their index.
        """
        return ComposeError(self.position(*keys), ".".join(map(str, keys)), message)

    def image_of(self, service: str) -> str:
        """Returns the name of the service's image. Without the key ``image``, the image is built and named
        ``PROJECT-SERVICE``.
        """
        return str(self.all_services[service].get("image") or f"{self.name}-{service}".lower())

    def variable_of(self, *keys: str) -> str | None:
        """Returns the value of the variable whose name is written under ``keys``, such as a secret's
        ``environment``. None if the variable is not set.
        """
        name = self.position(*keys)
        return self.environments.get(name.file, self.environment).get(name.data)
