"""The interface through which the gateway controls the node that it runs on, for example to join or leave a swarm.
The daemon, ``pyswarmd``, implements it.
"""

from collections.abc import Mapping
from typing import Protocol

import msgspec

from pyswarm.common.types import ClusterSpec, NetworkMap, VolumeInfo, VolumePrune
from pyswarm.common.types.image import ImageFilter, ImagesPruned, RemovalCheck
from pyswarm.common.types.takeover import FormerSwarm


class NodeInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The local node's identity and its membership in a swarm, from which, for example, the swarm's part of
    ``docker info`` is made.
    """

    #: Docker's LocalNodeState: inactive, pending, active, locked or error.
    local_state: str = "inactive"
    node_id: str = ""
    cluster_id: str = ""
    role: str = ""
    addr: str = ""
    #: ``ip:port`` of this node's own manager, if it is one.
    manager_addr: str = ""
    error: str = ""
    manager_addrs: tuple[str, ...] = ()
    engine: str = ""
    certs_dir: str = ""
    version: str = ""
    #: Whether the agent has a session with the leader.
    has_session: bool = False

    @property
    def is_manager(self) -> bool:
        """Whether this node is an active manager of a swarm, so that it can answer commands such as ``service
        ls``.
        """
        return self.local_state == "active" and self.role == "manager"


class InitOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``swarm init``. ``given_settings`` names the options that were given for ``spec``, such as
    ``--cert-expiry``, even if their values are the defaults."""

    advertise_addr: str = ""
    listen_addr: str = "0.0.0.0:2377"
    data_path_addr: str = ""
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: int = 0
    data_path_port: int = 0
    availability: str = "active"
    force_new_cluster: bool = False
    spec: ClusterSpec = ClusterSpec()
    given_settings: tuple[str, ...] = ()
    #: Whether the swarm is encrypted if this host's address for the data path is public, whatever ``spec`` says.
    encrypt_if_public: bool = False
    #: Whether ``encrypt_if_public`` has no effect on a host without WireGuard. Otherwise that host is refused.
    clear_without_wireguard: bool = False
    etcd_endpoints: tuple[str, ...] = ()
    #: For a restore: the workers are lost too, so new hosts may have their addresses.
    hosts_lost: bool = False
    #: The Docker Swarm that the new swarm is to take over. The host may still be in it.
    former_swarm: FormerSwarm | None = None


class JoinOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``swarm join``."""

    remote_addrs: tuple[str, ...]
    token: str
    advertise_addr: str = ""
    listen_addr: str = "0.0.0.0:2377"
    data_path_addr: str = ""
    availability: str = "active"
    #: Whether the host may still be in the Docker Swarm that this swarm is to take over.
    is_takeover: bool = False

    def __repr__(self) -> str:
        return f"JoinOptions(remote_addrs={self.remote_addrs!r})"


class AttachOptions(msgspec.Struct, frozen=True, kw_only=True):
    """A request to attach a standalone container to an overlay network. The container is about to be created or
    connected.
    """

    #: The network's ID or name.
    network: str
    #: The wanted address; empty for any.
    addr: str = ""
    #: The container's own name, which may be empty, and then its aliases.
    names: tuple[str, ...] = ()
    #: The servers that the container asks for names outside the cluster.
    nameservers: tuple[str, ...] = ()
    #: Whether the container also needs the egress bridge, unless its network is internal.
    egress: bool = False
    #: Set if the container exists already.
    container_id: str = ""
    #: Empty if the engine chooses it.
    hostname: str = ""


#: How long the engine may take to create or connect a container with a reserved address. A creation may include
#: copying the image's volumes.
CREATE_OR_CONNECT_TIMEOUT_S = 120.0


class ContainerAttachment(msgspec.Struct, frozen=True, kw_only=True):
    """The networks, addresses and nameservers that were reserved for a standalone container on an overlay
    network.
    """

    #: Identifies the attachment for ``NodeControl.detach``.
    place_id: str
    #: The engine's name for the network.
    network: str
    #: The IP address, without a mask.
    addr: str
    mac: str
    #: The container's nameservers, in this order.
    nameservers: tuple[str, ...]
    #: The engine's name for the egress bridge; empty if the container gets none.
    egress: str = ""


class NodeMembership(Protocol):
    """The interface that reads and changes this node's membership in a swarm, and attaches its standalone
    containers to overlay networks.
    """

    async def info(self) -> NodeInfo:
        """Returns this node's identity and its present membership in a swarm."""
        ...

    async def init(self, options: InitOptions) -> str:
        """Starts a new cluster with this node as its first manager, and returns the node's ID. With
        ``options.force_new_cluster``, if this host has a manager's data of an existing swarm, it instead makes
        this node the only manager of that swarm.
        """
        ...

    async def restore(self, backup: bytes, options: InitOptions) -> str:
        """Starts a swarm from the content of its backup file, with this node as its only manager, and returns the
        node's ID. The swarm's settings come from the backup. From ``options`` come this node's addresses,
        ``hosts_lost`` and ``force_new_cluster``.
        """
        ...

    async def join(self, options: JoinOptions) -> NodeInfo:
        """Joins the cluster to which the token belongs. Returns once the node has its certificate and has started.
        A node that is already in that cluster, but has lost its managers, only looks for them at the given
        addresses.
        """
        ...

    async def advertise(self, addr: str) -> str:
        """Changes the address at which other nodes reach this node's manager to ``addr`` or, if that is empty, to
        the address that the host has now. Returns the address once the leader knows it.
        """
        ...

    async def leave(self, force: bool) -> tuple[str, ...]:
        """Leaves the cluster and forgets it. A manager leaves only with ``force``, unless it no longer counts as a
        member, for example because it was removed from the swarm.

        Returns warnings, such as of something that could not be removed from this host, or of a lost quorum.
        """
        ...

    async def note_daily_backup(self, directory: str) -> None:
        """Remembers that a daily backup of the swarm was written to ``directory`` on this host."""
        ...

    async def unlock(self, key: str) -> None:
        """Decrypts the data of this host's manager with the swarm's unlock key, and starts the manager. A host
        that is in no swarm, but holds a lost manager's encrypted data, only remembers the key.
        """
        ...

    async def network_map(self, ref: str) -> NetworkMap:
        """Returns the names and hosts behind the addresses of a network, as this host knows them."""
        ...

    async def attach(self, options: AttachOptions) -> ContainerAttachment:
        """Reserves an address on an overlay network for a standalone container on this host, and returns the
        settings that the container needs. The network is ready on the host when this returns.

        The address is released when no such container appears soon, or when the container is removed or
        disconnected from the network.
        """
        ...

    async def detach(self, place_id: str) -> None:
        """Releases the address on an overlay network that ``attach`` has reserved under ``place_id``, unless a
        container has the address by now. Does nothing if the ID is unknown.
        """
        ...


class HostRemovals(Protocol):
    """The interface that removes this host's images and volumes, and says which of them the swarm needs. It also
    saves the logs of the containers that a takeover removes.
    """

    async def save_former_logs(self, stacks: Mapping[str, str]) -> list[str]:
        """Saves the logs of containers of Docker Swarm's tasks. ``stacks`` has their stacks by container ID.
        Returns a text for each log that could not be saved.
        """
        ...

    async def prune_images(self, wanted: ImageFilter) -> ImagesPruned | None:
        """Prunes this host's images, except for those that services need. If services need no image of this host,
        or the node is in no swarm, it does nothing and returns None.
        """
        ...

    async def check_image_removal(self, ref: str) -> RemovalCheck:
        """Checks whether the image with this name or ID may be removed from this host. The result's ``needed_by``
        names a service that needs the image, and is empty if the image may be removed.
        """
        ...

    async def task_volumes(self) -> frozenset[str]:
        """Returns the names of this host's volumes that the swarm may need, whichever labels they have, or no
        names if the host is in no swarm. Raises an error if they cannot be told.
        """
        ...

    async def remove_volume(self, name: str, *, force: bool) -> bool:
        """Has the agent remove a volume of this host. Does nothing and returns False if the host is in no
        swarm.
        """
        ...

    async def prune_volumes(self, order: VolumePrune) -> list[VolumeInfo] | None:
        """Has the agent prune this host's volumes, except those that ``task_volumes`` names, and returns the
        removed volumes. Does nothing and returns None if the host is in no swarm.
        """
        ...


class NodeControl(NodeMembership, HostRemovals, Protocol):
    """All that the gateway can ask of the daemon. A method that fails raises a ``PyswarmError`` whose text is for
    the user.
    """
