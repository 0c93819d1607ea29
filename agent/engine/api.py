"""What the agent needs of an engine: a small protocol, so that tests can use a double."""

import socket
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from typing import Protocol

import msgspec

from pyswarm.agent.engine.imagestore import ImageStore, LocalImage, Otherwise
from pyswarm.common.types import NodeDescription, PortConfig, RegistryAuth, Task, VolumeInfo
from pyswarm.overlay.api import LocalNetwork

NODE_LABEL = "com.docker.swarm.node.id"
#: For registries that ask for no credentials.
NO_AUTH = RegistryAuth()
#: The action of the event that an engine sends after it has read its configuration again.
RELOADED = "reload"
#: The action of the event that says that a volume was removed.
VOLUME_REMOVED = "volume-destroy"


class Attachment(msgspec.Struct, frozen=True):
    """An address of a container in a network: ``addr`` without mask; ``mac`` may be empty. ``options`` are for the
    engine's driver."""

    network: LocalNetwork
    addr: str
    mac: str = ""
    options: dict[str, str] = {}


class FileMount(msgspec.Struct, frozen=True):
    """A file or folder of this host that the container sees at ``target``, and cannot change."""

    source: str
    target: str


class ContainerMount(msgspec.Struct, frozen=True):
    """What a container has at ``target``. ``volume`` is the name of a volume, and ``source`` its directory."""

    target: str
    volume: str = ""
    source: str = ""


class MountUser(msgspec.Struct, frozen=True, kw_only=True):
    """A container and a ``source`` that it mounts: the name of a volume, or a path of the host. A volume with
    ``o: bind`` counts as both."""

    container_id: str
    container_name: str
    source: str
    is_writable: bool = True
    is_task: bool = False
    #: The stack of a task, or the project of a container of Docker Compose. Empty for other containers.
    project: str = ""
    #: A paused container counts as running.
    is_running: bool = True
    is_paused: bool = False


class ContainerInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A container as the engine last knew it. ``started``: its process has run, or was tried, at least once.

    ``egress_addr`` is its address on the egress bridge, from which it asks for names; empty without one. ``ports``
    are those published on its host, ``macs`` its MAC addresses by the engine's names of its networks; both only
    while it runs. ``bridge_addr`` is its address on the engine's default bridge, if it has one.
    """

    id: str
    name: str
    #: Empty unless pyswarm has made the container for a task.
    task_id: str
    #: A paused container counts as running.
    running: bool = False
    paused: bool = False
    started: bool = False
    pid: int = 0
    egress_addr: str = ""
    bridge_addr: str = ""
    #: Whether it has the capability NET_ADMIN; None if it was not inspected.
    net_admin: bool | None = None
    ports: tuple[PortConfig, ...] = ()
    macs: Mapping[str, str] = {}
    #: The engine's names of the networks that it is connected to; None if the engine was not asked.
    networks: frozenset[str] | None = None
    exit_code: int = 0
    oom_killed: bool = False
    error: str = ""
    #: ``starting``, ``healthy``, ``unhealthy``, or empty without a health check. It is also ``starting`` from a
    #: pause until the next check has passed.
    health: str = ""
    #: The last line that the last health check printed, if that check failed.
    complaint: str = ""
    #: The rest is known once it was inspected. The times are in seconds since 1970.
    exposes_port: bool = False
    has_health_check: bool = False
    mounts: tuple[ContainerMount, ...] = ()
    #: The ``VOLUME`` lines of its image.
    declared_paths: tuple[str, ...] = ()
    created_s: float = 0.0
    started_s: float = 0.0


class EngineEvent(msgspec.Struct, frozen=True):
    """An event of a container: a task's, or, with an empty ``task_id``, a user's own. Without a container, the
    event is about the engine itself or a volume."""

    task_id: str
    action: str
    container_id: str = ""


class ExecProcess(msgspec.Struct, frozen=True):
    """A process that a user started in a container."""

    pid: int
    container_id: str


class LogQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Which part of a log to read. Times are seconds[.nanoseconds] since the epoch, or empty; ``tail`` -1 is
    all."""

    stdout: bool = True
    stderr: bool = True
    follow: bool = False
    since: str = ""
    until: str = ""
    tail: int = -1
    details: bool = False
    tty: bool = False


class Engine(Protocol):
    """A Docker Engine. Each call raises ``EngineError``; a retryable one when the engine cannot be reached."""

    #: What it has, for exchange with other hosts.
    image_store: ImageStore

    async def describe(self) -> NodeDescription:
        """Describes the host as the engine knows it; also used to find out whether the engine answers."""
        ...

    async def ensure_image(
        self, image: str, auth: RegistryAuth = NO_AUTH, otherwise: Otherwise | None = None
    ) -> None:
        """Makes sure that the image is on this host; pulls it with the credentials ``auth`` if it is not. If no
        registry gives it, ``otherwise`` has to bring it. Raises NoSuchImage, and what ``otherwise`` raises."""
        ...

    async def pull_image(self, image: str, auth: RegistryAuth) -> None:
        """Pulls the image even if this host has one of that name. Raises NoSuchImage."""
        ...

    async def ensure_network(self, network: LocalNetwork, stack: str = "") -> None:
        """Makes sure that a cluster network, which belongs to ``stack``, has its local bridge network. Raises
        NameConflict if somebody else's network has the name."""
        ...

    async def remove_network(self, network_id: str) -> None:
        """Removes the local network of a cluster network, if there is one. Fails while a container runs on it."""
        ...

    async def remove_egress(self) -> None:
        """Removes the network that leads out of the host, if there is one; it is created again when it is
        needed."""
        ...

    async def network_ids(self) -> Sequence[str]:
        """The cluster networks that have a local network here."""
        ...

    async def create(
        self,
        task: Task,
        attachments: Sequence[Attachment],
        *,
        egress: bool,
        mounts: Sequence[FileMount] = (),
        image: LocalImage | None = None,
    ) -> ContainerInfo:
        """Creates the task's container, attached to its networks and not started, or adopts that of an earlier
        try. ``egress``: also attach it to the network that leads out of the host, if it has overlay networks.
        With ``image``, the container is made from that, whatever the name in the task means by now.
        Raises NameConflict when another container has the name.
        """
        ...

    async def start(self, name: str) -> None:
        """Starts a container. At most a few start at the same time."""
        ...

    async def inspect(self, name: str) -> ContainerInfo:
        """The container as it is now. Raises NoSuchContainer."""
        ...

    async def interruption(self, name: str) -> str:
        """Says what stopped a container that has ended; empty if it ended by itself. Raises NoSuchContainer."""
        ...

    async def image_ports(self, name: str) -> Sequence[int]:
        """The TCP ports that a container's image exposes. Raises NoSuchContainer."""
        ...

    async def disk_usage(self, name: str) -> int:
        """The bytes in a container's writable layer."""
        ...

    async def cut_off(self, name: str) -> None:
        """Disconnects a container, if it exists, from all cluster networks while it goes on running."""
        ...

    async def stop(self, name: str, grace_s: float) -> None:
        """Asks a container to end, and kills it after ``grace_s`` seconds; does nothing if it does not run or
        exist."""
        ...

    async def kill(self, name: str, signal: int) -> None:
        """Sends a signal to a container; does nothing if it does not run or exist."""
        ...

    async def remove(self, name: str, *, with_volumes: bool = False) -> None:
        """Removes a container, running or not, if it exists. Its anonymous volumes may have data to keep."""
        ...

    async def containers(self, node_id: str) -> Sequence[ContainerInfo]:
        """Every container created for a task of this node. Their exit codes are not filled in."""
        ...

    async def attached(self, network: str, addr: str) -> ContainerInfo | None:
        """The container, running or not, that was given ``addr`` on the engine's network of that name."""
        ...

    async def disconnect(self, network: str, container_id: str) -> None:
        """Disconnects a container from a network; does nothing if it is gone or not connected."""
        ...

    async def ensure_egress(self) -> str:
        """Makes sure that the network that leads out of the host exists; returns the engine's name for it."""
        ...

    def events(self, since_s: float) -> AsyncIterator[EngineEvent]:
        """Yields the engine's events from ``since_s`` (epoch) on. Raises EngineUnavailable when they end."""
        ...

    def logs(self, name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        """A container's log in frames, to its present end or, when following, until the container ends.

        Raises NoSuchContainer, LogsUnreadable, and EngineUnavailable when the connection breaks.
        """
        ...

    async def connect(self) -> socket.socket:
        """A connection to the engine's API, for a user of another host. Raises EngineUnavailable."""
        ...

    async def exec_process(self, exec_id: str) -> ExecProcess | None:
        """A process that a user started in a container; None if it has ended. Raises NotFound, and Unavailable
        before it runs."""
        ...

    async def volumes(self, name: str = "") -> Sequence[VolumeInfo]:
        """The volumes of this host, or the one called ``name``, each with the containers that use it."""
        ...

    async def create_volume(self, name: str, options: Mapping[str, str], labels: Mapping[str, str]) -> VolumeInfo:
        """Creates a volume of the driver ``local``, unless one has the name, and returns it."""
        ...

    async def remove_volume(self, name: str, *, force: bool) -> None:
        """Removes a volume with its data. Raises NotFound, unless ``force``, and VolumeInUse."""
        ...

    async def mount_users(self) -> Sequence[MountUser]:
        """Lists the volumes and paths that each container mounts, whether it runs or not."""
        ...

    async def volume_sizes(self) -> Mapping[str, int]:
        """Bytes in each volume whose size the engine knows, by name."""
        ...

    async def close(self) -> None:
        """Closes the connection."""
        ...
