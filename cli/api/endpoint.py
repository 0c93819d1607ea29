"""Types for the address of a daemon and for a swarm's known managers, and the paths of the files that store Docker
contexts.
"""

import os
from typing import NamedTuple

from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import is_visible

DEFAULT_SOCKET = "/run/pyswarm/docker.sock"
DEFAULT_HOST = f"unix://{DEFAULT_SOCKET}"
DAEMON_DATA_DIRECTORY = "/var/lib/pyswarm"
#: The name that is used when no stored context is in effect, as in Docker.
DEFAULT_CONTEXT = "default"


class TlsFiles(NamedTuple):
    """The paths of the PEM files for a TLS connection. Without ``ca``, the system's CAs are trusted."""

    ca: str = ""
    cert: str = ""
    key: str = ""
    verify: bool = True


class DaemonEndpoint(NamedTuple):
    """The URL of a daemon, its TLS files, and the name of the Docker context from which they come."""

    url: str
    tls: TlsFiles | None = None
    context: str = DEFAULT_CONTEXT

    @property
    def is_remote(self) -> bool:
        """Whether the daemon is reached over the network."""
        return not self.url.startswith("unix://")

    def __str__(self) -> str:
        return self.url if self.context == DEFAULT_CONTEXT else f"{self.url} (context {self.context})"


class KnownManager(NamedTuple):
    """One URL at which a manager can be reached, with the manager's node id and hostname."""

    url: str
    node_id: str = ""
    hostname: str = ""


class KnownSwarm(NamedTuple):
    """What commands have learned about the swarm of a Docker context: the swarm's id, its managers, and the
    manager that was last used. All fields are empty until a command has learned them from a manager.
    """

    id: str = ""
    #: The node id of the host with which the context was created.
    own_node_id: str = ""
    #: The URL of the manager that was last used.
    current: str = ""
    managers: tuple[KnownManager, ...] = ()


def docker_directory() -> str:
    """Returns the directory of the Docker client's configuration."""
    return os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")


def used_context_path() -> str:
    """Returns the path of the file in which ``pyswarm context use`` stores the selected name. The file is in
    Docker's configuration directory, but Docker does not read it.
    """
    return os.path.join(docker_directory(), "pyswarm-context")


def used_context() -> str:
    """Returns the name of the context that ``pyswarm context use`` has selected; empty if there is none."""
    path = used_context_path()
    if not is_visible(path):
        return ""
    try:
        with open(path, encoding="utf-8-sig", errors="replace") as file:
            return file.readline(1024).strip()
    except OSError as exc:
        raise CliError(f"cannot read {path}: {exc.strerror}") from exc
