"""What the agent needs of the overlay on this host."""

from collections.abc import Iterable, Mapping
from typing import Protocol

from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.types import Network, NodeReport
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.types.usage import RequestCounts
from pyswarm.overlay.api import BandwidthLimits, LocalNetwork, Sender
from pyswarm.proto import queries


class DataPlane(Protocol):
    """Connects local bridges to their cluster networks. ``overlay.api.Overlay`` is the real one."""

    async def attach(self, network: LocalNetwork) -> None:
        """Joins a network whose bridge exists; does nothing if it was joined before."""
        ...

    async def detach(self, network_id: str) -> None:
        """Leaves a network; does nothing if it was not joined."""
        ...

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        """Removes what is left of networks that are neither attached nor to be kept."""
        ...

    async def leave_mesh(self) -> None:
        """Stops serving published ports, domains and names, for good."""
        ...

    def configure_proxy(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        """Runs the HTTPS proxy with these settings and the PEM of each name; without settings, ends it."""
        ...

    def request_totals(self) -> Mapping[str, RequestCounts]:
        """Returns how the requests to this host's proxy have ended, by the service's name."""
        ...

    async def until_withdrawn(self) -> None:
        """Waits until no host sends traffic to containers of this one any more."""
        ...

    def set_client(
        self,
        client_id: str,
        addrs: Iterable[str],
        network_ids: Iterable[str],
        *,
        egress_addr: str = "",
        pid: int = 0,
        upstreams: Iterable[str] = (),
    ) -> None:
        """Sets from which addresses a container asks for names, and which networks it is on. ``egress_addr``: its
        address on the egress bridge, once known; ``pid``: once it runs; ``upstreams``: the servers to ask for
        names outside the cluster, in place of the host's."""
        ...

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Sets what decides which source addresses a container may use."""
        ...

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """Compares, repairs and probes everything; reports on these networks and on what serves all of them."""
        ...

    def last_paths(self) -> ProbedPaths:
        """How the other hosts were reached by the last regular probes."""
        ...

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Forwards published ports to a container; returns once that is in effect."""
        ...

    async def restrict_ports(self, task_id: str) -> None:
        """Returns once a task's ports in mode ``host`` are limited to their clients. Raises OverlayError."""
        ...

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        """Forgets the ended connections to a container, which has these addresses and is about to be stopped."""
        ...

    async def limit(self, client_id: str, pid: int, limits: BandwidthLimits) -> None:
        """Limits the bandwidth of a running container; returns once that is in effect."""
        ...

    def forget_client(self, client_id: str) -> None:
        """Forgets a container; does nothing if it is unknown."""
        ...


def local(network: Network) -> LocalNetwork:
    """A cluster network as engine and overlay see it."""
    return LocalNetwork(
        network_id=network.id,
        name=network.spec.name,
        vni=network.vni,
        subnet=network.subnet,
        gateway=network.gateway,
        mtu=network.mtu,
        transport=network.transport,
    )


def register_network_queries(handlers: QueryHandlers, overlay: DataPlane) -> None:
    """Lets the leader have the data plane checked, and read what its probes have found."""
    handlers.register(queries.CHECK_NETWORKS, lambda query: overlay.check(query.networks))
    handlers.register(queries.NETWORK_PATHS, lambda _: overlay.last_paths())
