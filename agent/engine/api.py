"""The interface that the agent needs of a Docker Engine, with its data types. It is a protocol, so that tests can
use a fake engine.
"""

import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from pyswarm.agent.engine.imagestore import ImageStore, LocalImage, Otherwise
from pyswarm.common.services.start_times import DEFAULT_CHECK_RETRIES
from pyswarm.common.types import NodeDescription, PortConfig, RegistryAuth, Task, VolumeInfo
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.overlay.api import LocalNetwork

NODE_LABEL = "com.docker.swarm.node.id"
#: The empty credentials, for registries that need no login.
NO_AUTH = RegistryAuth()
#: The action of the event that an engine sends after it has read its configuration again.
RELOADED = "reload"
#: The action of the event that says that a volume was removed.
VOLUME_REMOVED = "volume-destroy"


class Attachment(msgspec.Struct, frozen=True):
    """A container's connection to one overlay network. ``addr`` is its IP address without a prefix length, ``mac``
    may be empty, and ``options`` are passed to the engine's network driver.
    """

    network: LocalNetwork
    addr: str
    mac: str = ""
    options: dict[str, str] = {}


class FileMount(msgspec.Struct, frozen=True):
    """A read-only bind mount of the host's file or directory ``source`` at ``target`` in a container."""

    source: str
    target: str


class ContainerMount(msgspec.Struct, frozen=True):
    """One mount of an existing container, at the path ``target``. ``volume`` is the name of the mounted volume, if
    there is one, and ``source`` is the mounted path on the host.
    """

    target: str
    volume: str = ""
    source: str = ""
    #: Whether the container has asked for the volume by its name, so that the engine has not chosen the name.
    is_named: bool = False


class MountUser(msgspec.Struct, frozen=True, kw_only=True):
    """A container together with one ``source`` that it mounts, which is the name of a volume or a path of the
    host. A volume with ``o: bind`` gives two instances, one with its name and one with its path.
    """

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


class HealthCheck(msgspec.Struct, frozen=True, kw_only=True):
    """A container's health check as the engine runs it, with the image's settings and the engine's defaults.
    ``start_interval_s`` is 0 unless the service or the image sets it.
    """

    command: tuple[str, ...]
    interval_s: float
    timeout_s: float
    start_period_s: float = 0.0
    start_interval_s: float = 0.0
    retries: int = DEFAULT_CHECK_RETRIES


class ContainerInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a container at the moment when the engine was asked. Only an inspection fills all fields: the
    entries of a container list and the result of ``Engine.create`` may have default values instead.

    ``started`` means that the engine has started the container at least once. ``egress_addr`` is the
    container's address on ``docker_gwbridge``, the bridge through which it reaches the outside and sends DNS
    queries, and ``bridge_addr`` is its address on the engine's default bridge; either may be empty. ``ports`` are
    the ports that it publishes on its host, and ``macs`` are its MAC addresses by network name; both may be empty
    while it does not run.
    """

    id: str
    name: str
    #: The ID of the task for which pyswarm created the container; empty for any other container, and for a task's
    #: container that was renamed.
    task_id: str
    #: A paused container counts as running.
    running: bool = False
    paused: bool = False
    started: bool = False
    pid: int = 0
    egress_addr: str = ""
    bridge_addr: str = ""
    #: Whether the container has the capability NET_ADMIN; None if that is not known, as in a container list.
    net_admin: bool | None = None
    ports: tuple[PortConfig, ...] = ()
    macs: Mapping[str, str] = {}
    #: The engine's names of the networks that it is connected to; None if the engine was not asked.
    networks: frozenset[str] | None = None
    #: Whether pyswarm has paused it to copy its volumes. ``paused`` is false then.
    is_paused_for_backup: bool = False
    exit_code: int = 0
    #: Whether the kernel has ever killed one of its processes for lack of memory.
    oom_killed: bool = False
    #: Whether a container that has ended went on running after the last of these kills.
    has_outlived_oom: bool = False
    error: str = ""
    #: After an inspection: ``starting``, ``healthy``, ``unhealthy``, or empty without a health check. A healthy
    #: container is ``starting`` again from a pause until the next check has passed. In a container list:
    #: ``unhealthy`` or empty.
    health: str = ""
    #: The last line that the last health check printed, if that check failed.
    complaint: str = ""
    #: The remaining fields are set only if the container was inspected. The times are in seconds since 1970.
    #: The exposed ports have the engine's form, such as ``80/tcp``.
    exposed_ports: frozenset[str] = frozenset()
    health_check: HealthCheck | None = None
    mounts: tuple[ContainerMount, ...] = ()
    #: The paths that the container's configuration declares as volumes, such as its image's ``VOLUME`` lines.
    declared_paths: tuple[str, ...] = ()
    created_s: float = 0.0
    started_s: float = 0.0
    has_tty: bool = False
    #: The log driver and its collector's address, such as ``syslog tcp://logs:514``; empty if the driver keeps the
    #: log on this host.
    log_collector: str = ""
    #: The service that the container's label names, in pyswarm or in Docker Swarm.
    service_id: str = ""
    #: The engine's ID of the container's image. Only an inspection has it.
    image_id: str = ""

    @property
    def is_ended_by_oom(self) -> bool:
        """Whether a kill for lack of memory has ended the container."""
        return self.oom_killed and not self.has_outlived_oom


class EngineEvent(msgspec.Struct, frozen=True):
    """An event that the engine has reported.

    ``task_id`` is set for an event of a task's container, and empty for a standalone container and for the events
    of networks. ``container_id`` is empty if the event is about the engine itself or a volume.
    ``volume_name`` is set for the removal of a volume.
    """

    task_id: str
    action: str
    container_id: str = ""
    volume_name: str = ""


class ExecProcess(msgspec.Struct, frozen=True):
    """A process that a user started in a container with ``exec``."""

    pid: int
    container_id: str


class LogQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The options for reading a container's log. ``since`` and ``until`` are seconds[.nanoseconds] since the
    epoch, or empty. A ``tail`` of -1 means all lines.
    """

    stdout: bool = True
    stderr: bool = True
    follow: bool = False
    since: str = ""
    until: str = ""
    tail: int = -1
    details: bool = False
    tty: bool = False


class Engine(Protocol):
    """The operations that the agent needs of a Docker Engine. Each call may raise ``EngineError``, which is
    retryable when the engine cannot be reached.
    """

    #: The engine's images, for exchanging them with other hosts.
    image_store: ImageStore
    #: If set, ``remove`` first awaits it with the container's name or ID.
    before_removal: Callable[[str], Awaitable[None]] | None

    async def describe(self) -> NodeDescription:
        """Returns the description of the host and its engine. The agent also calls it to find out whether the
        engine answers.
        """
        ...

    async def ensure_image(
        self, image: str, auth: RegistryAuth = NO_AUTH, otherwise: Otherwise | None = None
    ) -> None:
        """Pulls the image with the credentials ``auth``, unless it is on this host or was when last checked.

        If the registry does not deliver the image, the fallback ``otherwise`` is called to get the image, and its
        errors are passed on; without a fallback, NoSuchImage is raised. Other errors, such as an unavailable
        engine, are raised without trying the fallback.
        """
        ...

    async def architectures_in_registry(self, image: str, auth: RegistryAuth) -> list[str]:
        """Returns the CPU architectures for which the image's registry has it, which are none if the registry
        lacks the image or denies access. Raises EngineError if the registry gives no such answer.
        """
        ...

    async def look_up_tag(self, tag: str, auth: RegistryAuth) -> TagLookup:
        """Returns the digest that a tag has in its registry, or why the registry has not named it. Downloads no
        layer. Raises EngineUnavailable if the engine or the registry does not answer.
        """
        ...

    async def pull_image(self, image: str, auth: RegistryAuth) -> None:
        """Pulls the image even if this host has one of that name. Raises NoSuchImage if the registry does not
        deliver the image.
        """
        ...

    async def ensure_network(self, network: LocalNetwork, stack: str = "") -> None:
        """Makes sure that the engine has a bridge network for an overlay network of the cluster.

        ``stack`` is the name of the network's stack: an unused network of the same name that Docker Compose
        created for the project of that name is replaced. Raises NameConflict if any other network that pyswarm did
        not create has the name.
        """
        ...

    async def remove_network(self, network_id: str) -> None:
        """Removes the engine's bridge network that represents the overlay network ``network_id`` on this host, if
        there is one. Fails while a container runs on it.
        """
        ...

    async def remove_egress(self) -> None:
        """Removes the egress network if pyswarm created it and no standalone container uses it. It is created
        again when it is needed.
        """
        ...

    async def network_ids(self) -> Sequence[str]:
        """Returns the IDs of the cluster networks that have a bridge network in this engine."""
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
        """Creates the task's container and connects it to its networks, without starting it. A container from an
        earlier attempt for the same task is reused.

        With ``egress``, a container that has overlay networks is also connected to the egress network. With
        ``image``, a new container gets exactly that image; the retryable ImageGone is raised if the image was
        removed, or has lost the task's image name, since it was found. Raises NameConflict when another container
        has the name.
        """
        ...

    async def start(self, name: str) -> None:
        """Starts a container. At most a few start at the same time."""
        ...

    async def inspect(self, name: str) -> ContainerInfo:
        """Returns the current state of a container. Raises NoSuchContainer if it does not exist."""
        ...

    async def until_exited(self, container_id: str, pid: int) -> bool:
        """Waits until a container's main process has ended, even while the engine is down, and returns True.
        Returns False if the process cannot be watched. It raises no error.
        """
        ...

    async def interruption(self, name: str) -> str:
        """Returns a message that says what stopped an exited container, such as a user's signal or the engine's
        shutdown. The message is empty if the engine shows no sign of such a cause, as when the container ended by
        itself. Raises NoSuchContainer if the container does not exist.
        """
        ...

    async def image_ports(self, name: str) -> Sequence[int]:
        """Returns the TCP ports that a container's image exposes. Raises NoSuchContainer if the container does not
        exist.
        """
        ...

    async def image_digests(self, image_id: str) -> Sequence[str]:
        """Returns the references of the form ``REPOSITORY@DIGEST`` that the engine has for an image."""
        ...

    async def disk_usage(self, name: str) -> int:
        """Returns the size of a container's writable layer, in bytes."""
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
        """Removes a container, running or not, if it exists. Its anonymous volumes may have data to keep, so they
        are removed only if ``with_volumes`` is set.
        """
        ...

    async def containers(self, node_id: str) -> Sequence[ContainerInfo]:
        """Returns the containers that were created for tasks of this node, running or not, except those that were
        renamed. Details that need an inspection, such as exit codes, are not filled in.
        """
        ...

    async def attached(self, network: str, addr: str) -> ContainerInfo | None:
        """Returns the container, running or not, that was given the fixed address ``addr`` on the named network;
        None if there is no such container.
        """
        ...

    async def reconnect(self, container_id: str) -> None:
        """Connects a stopped container to those of pyswarm's networks that were made again after a prune."""
        ...

    async def disconnect(self, network: str, container_id: str) -> None:
        """Disconnects a container from a network; does nothing if it is gone or not connected."""
        ...

    async def ensure_egress(self) -> str:
        """Makes sure that the egress network exists, and returns its name."""
        ...

    def events(self, since_s: float) -> AsyncIterator[EngineEvent]:
        """Yields those of the engine's events that the agent needs, such as a container's start and end, from
        ``since_s`` (seconds since 1970) on. Raises EngineUnavailable when the stream of events ends.
        """
        ...

    def logs(self, name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        """Yields a container's log up to its current end or, when following, until the container ends. The lines
        come in Docker's log frames, each with a header that gives its stream and length.

        Raises NoSuchContainer if the container does not exist, LogsUnreadable if its log driver cannot be read
        back, EngineUnavailable when the connection breaks, and EngineError for other failures.
        """
        ...

    async def connect(self) -> socket.socket:
        """Opens a raw connection to the engine's API, which the caller relays to a user on another host. Raises
        EngineUnavailable if the engine accepts no connection.
        """
        ...

    async def exec_process(self, exec_id: str) -> ExecProcess | None:
        """Returns the process of an ``exec`` instance, or None if the process has ended. Raises NotFound for an
        unknown ID, and Unavailable if the process has not started yet.
        """
        ...

    async def start_exec(self, container_id: str, command: Sequence[str]) -> str:
        """Starts a command in a running container, with the container's user, variables and working directory, and
        returns the ID of the ``exec`` instance. The command's output is discarded. Raises Unavailable while the
        container is paused for a copy of its volumes.
        """
        ...

    async def exec_exit_code(self, exec_id: str) -> int | None:
        """Returns the exit code of an ``exec`` instance, or None if its process has not ended. Raises NotFound for
        an unknown ID.
        """
        ...

    async def volumes(self, name: str = "") -> Sequence[VolumeInfo]:
        """Returns all volumes of this host, or only the volume called ``name``, each with the containers that use
        it.
        """
        ...

    async def create_volume(
        self, name: str, options: Mapping[str, str], labels: Mapping[str, str], *, as_given: bool = False
    ) -> VolumeInfo:
        """Creates a volume of the driver ``local``, unless a volume of that name exists, and returns the
        volume. It also gets ``VOLUME_LABEL``, unless its labels are wanted ``as_given``.
        """
        ...

    async def remove_volume(self, name: str, *, force: bool) -> None:
        """Removes a volume with its data. Raises VolumeInUse if a container uses the volume, even with ``force``.
        Without ``force``, it raises NotFound if the volume does not exist.
        """
        ...

    async def mount_users(self) -> Sequence[MountUser]:
        """Lists the volumes and paths that each container mounts, whether it runs or not."""
        ...

    async def volume_sizes(self) -> Mapping[str, int]:
        """Returns the size in bytes of each volume, by name. Volumes that are empty or whose size the engine does
        not know are left out.
        """
        ...

    async def close(self) -> None:
        """Closes the connections to the engine."""
        ...
