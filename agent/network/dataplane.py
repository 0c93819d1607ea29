"""The interface that the agent needs of the overlay on this host."""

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
    """The operations of this host's overlay that the agent uses: joining networks, service discovery, published
    ports and the HTTPS proxy. ``overlay.api.Overlay`` implements them.
    """

    async def attach(self, network: LocalNetwork) -> None:
        """Connects a network's existing bridge to the other hosts; does nothing if the network was joined
        before.
        """
        ...

    async def detach(self, network_id: str) -> None:
        """Disconnects a network's bridge from the other hosts; does nothing if the network was not joined."""
        ...

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        """Removes the leftover devices of networks that are neither attached nor in ``keep_network_ids``."""
        ...

    async def leave_mesh(self) -> None:
        """Stops serving published ports, domains and DNS names, for good."""
        ...

    def configure_proxy(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        """Runs the HTTPS proxy with these settings and certificates (PEM by domain name). Without settings, it
        stops the proxy.
        """
        ...

    def request_totals(self) -> Mapping[str, RequestCounts]:
        """Returns the cumulative counts of the requests to this host's proxy by their outcome, for each service's
        name.
        """
        ...

    async def until_withdrawn(self) -> None:
        """Waits until no host sends traffic to this host's containers any more."""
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
        """Registers a container for service discovery and virtual IPs, with the addresses from which it sends DNS
        queries and the networks that it is on.

        ``egress_addr`` is its address on the egress bridge, once that is known, and ``pid`` is set once it runs.
        ``upstreams`` are the name servers for names outside the cluster, in place of the host's.
        """
        ...

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Gives anti-spoofing the facts that decide which source addresses a container may use."""
        ...

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """Checks and repairs this host's data plane, and probes the other hosts. Returns a report on these
        networks and on the parts that all networks share.
        """
        ...

    def last_paths(self) -> ProbedPaths:
        """Returns the results of the last regular probes of the paths to the other hosts."""
        ...

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Forwards published ports to a container at its egress address, and returns once that is in effect."""
        ...

    async def restrict_ports(self, task_id: str) -> None:
        """Waits until only the allowed clients can reach a task's ports in mode ``host``. Raises OverlayError."""
        ...

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        """Deletes the conntrack entries of closed connections to a container's addresses. Call it before the
        container is stopped.
        """
        ...

    async def limit(self, client_id: str, pid: int, limits: BandwidthLimits) -> None:
        """Limits the bandwidth of a running container; returns once that is in effect."""
        ...

    def forget_client(self, client_id: str) -> None:
        """Removes a container from service discovery and the rest of the data plane; does nothing if it is
        unknown.
        """
        ...


def local(network: Network) -> LocalNetwork:
    """Converts a cluster network into the LocalNetwork from which the engine and the overlay set it up on this
    host.
    """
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
    """Registers the handlers of the leader's queries that check the data plane and read the results of its
    probes.
    """
    handlers.register(queries.CHECK_NETWORKS, lambda query: overlay.check(query.networks))
    handlers.register(queries.NETWORK_PATHS, lambda _: overlay.last_paths())
