"""The address of a daemon, and where the contexts that name one are stored."""

import os
from typing import NamedTuple

from pyswarm.cli.shared.errors import CliError

DEFAULT_SOCKET = "/run/pyswarm/docker.sock"
DEFAULT_HOST = f"unix://{DEFAULT_SOCKET}"
DAEMON_DATA_DIRECTORY = "/var/lib/pyswarm"
#: Stands for no stored context, as in Docker.
DEFAULT_CONTEXT = "default"


class TlsFiles(NamedTuple):
    """Paths of PEM files. Without ``ca``, the system's CAs are trusted."""

    ca: str = ""
    cert: str = ""
    key: str = ""
    verify: bool = True


class DaemonEndpoint(NamedTuple):
    """The address of a daemon, and the context that has it, if any."""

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
    """One address of a manager."""

    url: str
    node_id: str = ""
    hostname: str = ""


class KnownSwarm(NamedTuple):
    """What a context has learned about its swarm. All is empty before its first command."""

    id: str = ""
    #: The node of the host with which the context was created.
    own_node_id: str = ""
    #: The URL of the manager that was last used.
    current: str = ""
    managers: tuple[KnownManager, ...] = ()


def docker_directory() -> str:
    """The directory of the Docker client's configuration."""
    return os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")


def used_context_path() -> str:
    """The file with the name that ``pyswarm context use`` was given. It is beside the contexts, and Docker does
    not read it."""
    return os.path.join(docker_directory(), "pyswarm-context")


def used_context() -> str:
    """The context that ``pyswarm context use`` chose, or an empty name."""
    path = used_context_path()
    # Also false in a home directory that is somebody else's, as under sudo or in a system service.
    if not os.path.exists(path):
        return ""
    try:
        with open(path, encoding="utf-8-sig", errors="replace") as file:
            return file.readline(1024).strip()
    except OSError as exc:
        raise CliError(f"cannot read {path}: {exc.strerror}") from exc
