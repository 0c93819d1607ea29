"""What a swarm is told about the Docker Swarm that it takes over. Nothing here is stored."""

from pyswarm.common.types.base import Object
from pyswarm.common.types.cluster import ReservedNode
from pyswarm.common.types.service import PortConfig, ServiceSpec


class FormerSwarm(Object, frozen=True):
    """The identity of a Docker Swarm, which a new swarm takes."""

    cluster_id: str = ""
    #: The ID of the node that creates the new swarm.
    node_id: str = ""
    #: In the form ``SWMKEY-1-...``; empty without autolock.
    unlock_key: str = ""
    other_nodes: tuple[ReservedNode, ...] = ()

    def __repr__(self) -> str:
        return f"FormerSwarm(cluster_id={self.cluster_id!r})"


class FormerReplica(Object, frozen=True):
    """Where a replica has run in Docker Swarm. The slot of a global service is 0."""

    slot: int = 0
    node_id: str = ""
    #: False for a replica that has only left its data, as in a service that is scaled to 0.
    is_wanted: bool = False
    #: None unless the replica has ended, and its restart policy does not replace it.
    exit_code: int | None = None
    #: The names of its anonymous volumes, by their paths in the container.
    anonymous_volumes: dict[str, str] = {}


class ServiceStart(Object, frozen=True):
    """What a service has had in Docker Swarm besides its spec."""

    #: The published ports, with the numbers that Docker Swarm has chosen.
    ports: tuple[PortConfig, ...] = ()
    #: The paths of the hosts in which its replicas keep data.
    paths: tuple[str, ...] = ()
    replicas: tuple[FormerReplica, ...] = ()


class FormerService(Object, frozen=True):
    """A service of Docker Swarm. Without ``start``, the new swarm only prepares it."""

    id: str = ""
    spec: ServiceSpec = ServiceSpec()
    start: ServiceStart | None = None
    #: Its addresses without their masks, by the names of their networks. Only the preparation reads them.
    virtual_ips: dict[str, str] = {}
