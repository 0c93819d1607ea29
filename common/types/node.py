"""Nodes: the settings for a host, its description and its status."""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv4Network
from typing import Annotated

import msgspec

from pyswarm.common.causes import Caused, NodeCause, caused
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.failures import Failure
from pyswarm.common.types.network import network_of


class NodeRole(StrEnum):
    """What a node may do: workers run tasks, managers also keep the cluster's state."""

    WORKER = "worker"
    MANAGER = "manager"


class NodeAvailability(StrEnum):
    """Whether a node takes tasks. With ``pause`` it gets no new tasks, and with ``drain`` the managers also take
    its present tasks off it.
    """

    ACTIVE = "active"
    PAUSE = "pause"
    DRAIN = "drain"


class NodeState(StrEnum):
    """Whether a node is up, which mostly depends on whether the managers hear from its agent. A node is also
    ``DOWN`` if its Docker Engine has been unreachable for too long.
    """

    #: The node has never had a session.
    UNKNOWN = "unknown"
    DOWN = "down"
    READY = "ready"
    #: The agent is silent or has closed its connection, and the leader still waits for it to return.
    DISCONNECTED = "disconnected"


class NodeExtras(Object, frozen=True):
    """A node's settings that Docker's nodes do not have. In the API's JSON they are under ``Pyswarm``."""

    #: How a drain replaces tasks: ``stop-first``, or ``start-first`` to start each replacement before its task
    #: ends.
    drain_order: str = "stop-first"


class NodeSpec(Object, frozen=True):
    """What the user sets on a node."""

    name: str = ""
    labels: dict[str, str] = {}
    role: NodeRole = NodeRole.WORKER
    availability: NodeAvailability = NodeAvailability.ACTIVE
    pyswarm: NodeExtras = NodeExtras()


class Platform(Object, frozen=True):
    """A CPU architecture and an operating system, such as ``x86_64`` and ``linux``."""

    architecture: str = ""
    os: str = ""


class NamedGenericResource(Object, frozen=True):
    """One particular generic resource of a kind, such as the GPU that is called ``GPU-2``."""

    kind: str = ""
    value: str = ""


class DiscreteGenericResource(Object, frozen=True):
    """A number of interchangeable generic resources of a kind."""

    kind: str = ""
    value: int = 0


class GenericResource(Object, frozen=True):
    """A user-defined resource of a host, such as a GPU, as its engine's configuration names it. Exactly one field
    is set.
    """

    named_resource_spec: NamedGenericResource | None = None
    discrete_resource_spec: DiscreteGenericResource | None = None


class Resources(Object, frozen=True):
    """The resources that a node has or a task reserves: CPU in billionths of a core, memory in bytes, and generic
    resources. 0 reserves nothing.
    """

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: tuple[GenericResource, ...] = ()


class PluginDescription(Object, frozen=True):
    """An entry in an engine's list of drivers, whose ``type`` is ``Volume``, ``Network`` or ``Log``.

    Agents also report facts about their node as entries of the type ``Pyswarm``.
    """

    type: str = ""
    name: str = ""


class EngineDescription(Object, frozen=True):
    """What a node reports about its Docker Engine."""

    engine_version: str = ""
    labels: dict[str, str] = {}
    plugins: tuple[PluginDescription, ...] = ()
    api_version: str = ""
    #: Whether the engine's containers keep running while the engine is stopped.
    live_restore: bool = False
    #: Whether the engine has the firewall backend nftables, with which it cannot return to Docker Swarm.
    has_nftables: bool = False


class HostRoute(Object, frozen=True):
    """A route of a host's own to a subnet, through ``device``. No network of the swarm may overlap that subnet on
    this host.
    """

    subnet: str = ""
    device: str = ""

    def described_for(self, host: str) -> str:
        """Returns the route as a phrase for a message: ``10.8.0.0/16, to which host h1 has a route (tun0)``."""
        return f"{self.subnet}, to which {host} has a route" + (f" ({self.device})" if self.device else "")


def overlapping_route(subnet: IPv4Network, routes: Iterable[HostRoute]) -> HostRoute | None:
    """Returns the first of a host's routes that keeps the host from setting up a network with this subnet."""
    for route in routes:
        if subnet.overlaps(network_of(route.subnet)):
            return route
    return None


#: The most listening ports and routes that a node reports; more are refused. A node chooses its lowest ports and
#: its widest routes.
MAX_LISTENING = 4096
MAX_ROUTES = 128
#: The most addresses of listening ports that a node reports. Further ports count as being on all addresses.
MAX_LISTENING_ADDRS = 256
MAX_REPORTED_VOLUMES = 256


#: How many early deletions from its trash a node reports.
MAX_TRASH_LOSSES = 10


class TrashLoss(Object, frozen=True):
    """An early deletion of entries from a node's trash, for lack of disk space or inodes."""

    #: The ID of the first entry, which tells the losses apart.
    entry_id: str = ""
    #: The names of the volumes, as an abridged list for messages.
    names: str = ""
    disk_bytes: int = 0
    at: datetime = EPOCH


class VolumeSpace(Object, frozen=True):
    """A node's report of its disk space for volumes with a fixed size, each of which is a file system in a
    preallocated file.
    """

    #: The space for new volumes, without the reserve that the disk keeps free. A change of this number alone is
    #: reported only if it exceeds both 5% and 64 MiB.
    free_bytes: int = 0
    #: The file systems for which the node has the programs.
    file_systems: tuple[str, ...] = ()
    #: The size in bytes of each of the node's volumes with a fixed size, by name, for at most
    #: ``MAX_REPORTED_VOLUMES`` volumes. These bytes are not part of ``free_bytes``.
    sizes: dict[str, int] = {}
    #: The names of the volumes that are nearly full.
    nearly_full: tuple[str, ...] = ()
    #: The size of the disk, and the reserve that it keeps free. A change of these numbers alone is not reported.
    disk_bytes: int = 0
    reserve_bytes: int = 0
    #: How much can be written before the trash deletes entries early, which is negative if it is about to. None if
    #: the trash has no entry that it would delete.
    trash_margin_bytes: int | None = None
    #: The trash's early deletions of the last day.
    trash_losses: tuple[TrashLoss, ...] = ()


class NodeDescription(Object, frozen=True):
    """What a node reports to the leader about itself, such as its hostname, resources and Docker Engine, when it
    connects and after changes.
    """

    hostname: str = ""
    platform: Platform = Platform()
    resources: Resources = Resources()
    engine: EngineDescription = EngineDescription()
    #: Why the node's engine cannot run tasks.
    engine_error: str = ""
    #: Whether the engine has been away for so long that its tasks are to run elsewhere.
    engine_lost: bool = False
    #: Ports on which the host itself listens, as ``tcp/22``.
    listening: tuple[str, ...] = ()
    #: Why the node does not yet do what its role says.
    role_error: str = ""
    #: Addresses that no cluster network may cover: the host's LAN, its engine's bridges, a VPN.
    routes: tuple[HostRoute, ...] = ()
    #: The largest packet of a container that reaches other hosts without being split; 0 if not known.
    mtu: int = 0
    #: The space for volumes with a size.
    volume_space: VolumeSpace | None = None
    #: The host's public WireGuard key in base64; empty if it cannot run encrypted networks.
    wireguard_key: str = ""
    #: Why the host cannot run encrypted networks, and what to do.
    wireguard_error: str = ""
    #: Why the host's HTTPS proxy does not run, or does not follow changes, and what to do.
    proxy_error: str = ""
    #: The source of each network file system that the host has mounted, by its mount point.
    shares: dict[str, str] = {}
    #: What fails in pyswarm's own processes on this host.
    failures: tuple[Failure, ...] = ()
    #: What ``engine_error`` says.
    engine_cause: NodeCause | None = msgspec.field(default=None, name="NotedEngineCause")
    #: The WireGuard key that ``wireguard_error`` calls a copy of another node's key, if it does.
    refused_key: str = msgspec.field(default="", name="NotedRefusedKey")
    #: The addresses of the ports in ``listening``, by port. A port that is missing here is on all addresses.
    listening_addrs: Annotated[dict[str, tuple[str, ...]], Since(11)] = {}


class NodeStatus(Object, frozen=True):
    """The managers' view of whether a node is up."""

    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    addr: str = ""
    #: Since when ``state`` has its present value.
    since: datetime | None = None
    #: Whether the node is down only because its engine is. The agent is heard, and the rest of the node goes on
    #: working.
    engineless: bool = False
    #: What the message says.
    cause: NodeCause | None = msgspec.field(default=None, name="NotedCause")

    @property
    def is_away(self) -> bool:
        """Whether the node is down because its agent does not report, and not only because its engine is down."""
        return self.state is NodeState.DOWN and not self.engineless

    @property
    def is_suspect(self) -> bool:
        """Whether the agent is silent, and it is not known yet whether its host is slow or lost."""
        return self.state is NodeState.DISCONNECTED and self.cause is NodeCause.SUSPECT

    def turned(
        self, state: NodeState, message: str | Caused[NodeCause], at: datetime, *, engineless: bool = False
    ) -> "NodeStatus":
        """Returns a copy of the status with the given state and message. ``since`` changes to ``at`` only if the
        state changes.
        """
        since = self.since if state is self.state else at
        text, cause = caused(message)
        return NodeStatus(
            state=state, message=text, addr=self.addr, since=since, engineless=engineless, cause=cause
        )


class ManagerStatus(Object, frozen=True):
    """What a node has only as a manager: its address ``ip:port`` (port 2377 by default), and whether it leads and
    is reachable. The last two are filled in when the node is read.
    """

    leader: bool = False
    reachability: str = "reachable"
    addr: str = ""


class NodeImage(Object, frozen=True):
    """A service's container image that a node has. ``key`` is the hash of the image's content. ``source_tags`` are
    its tags of the form ``NAME:TAG-source-DIGEST``, which say from which source ``pyswarm compose`` built it.
    """

    key: str = ""
    source_tags: tuple[str, ...] = ()


class Node(Object, frozen=True):
    """The stored record of a host that has joined the cluster."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: NodeSpec = NodeSpec()
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    manager_status: ManagerStatus | None = None
    #: The address that the node advertises.
    underlay_addr: str = ""
    #: This host's number in the routing mesh, from 1; 0 until it has one.
    mesh_index: int = 0
    #: The last version of the node that had another spec.
    spec_after: int = 0
    #: Until this time, the node gets a new certificate although its old one has expired.
    readmit_until: datetime | None = None
    #: Where other hosts send the packets of containers, if that is not the advertised address.
    data_path_addr: str = ""
    #: The images of services that the node has and that no registry is known to have, as of the node's last
    #: answer.
    images: tuple[NodeImage, ...] = ()
    #: The images that the node's processor cannot run, although their services' specs do not say so. Each is a
    #: hash of the image's name and key, with the time at which the leader noted it.
    foreign_images: dict[str, datetime] = {}

    @property
    def display_name(self) -> str:
        """What messages call the node: its hostname, or its ID until the node has reported a hostname."""
        return self.description.hostname or self.id

    @property
    def effective_data_path_addr(self) -> str:
        """The IP address to which other hosts send the packets for this node's containers: its
        ``--data-path-addr`` if it has one, or else its advertised address.
        """
        return self.data_path_addr or self.underlay_addr

    @property
    def runs_on(self) -> bool:
        """Whether the node's containers keep running although it is down: only its engine is down, and that has
        live restore.
        """
        return self.status.engineless and self.description.engine.live_restore

    @property
    def is_live(self) -> bool:
        """Whether the node's containers still run, as far as the managers know."""
        return self.status.state is not NodeState.DOWN or self.runs_on
