"""The interface that the agent needs of the package ``overlay``, which sets up this host's overlay networks,
service discovery, published ports and HTTPS proxy.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Protocol

from msgspec.structs import replace

from pyswarm.agent.engine import EngineError
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.types import Finding, Network, NodeReport
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.types.refusals import HostRefusals
from pyswarm.common.types.usage import RequestCounts, ServedRequests
from pyswarm.overlay.api import AcceptQueues, BandwidthLimits, LocalIsolation, LocalNetwork, Sender
from pyswarm.proto import queries

#: How long ``network check`` waits for the engine, so that a host whose engine hangs still sends its report.
_ENGINE_TIMEOUT_S = 3.0


class DataPlane(Protocol):
    """The operations of this host's overlay that the agent uses: joining networks, service discovery, published
    ports and the HTTPS proxy. ``overlay.api.Overlay`` implements them.
    """

    async def attach(self, network: LocalNetwork) -> None:
        """Connects a network's existing bridge to the other hosts. It may be called again for a connected network,
        as after a restart of the engine.
        """
        ...

    async def detach(self, network_id: str) -> None:
        """Disconnects a network's bridge from the other hosts. It may also be called for a network that this
        process has not connected, to remove what an earlier process left.
        """
        ...

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        """Removes the leftover network devices of overlay networks that this host is not connected to, except
        those of the networks in ``keep_network_ids``.
        """
        ...

    async def leave_mesh(self) -> None:
        """Stops this host's routing mesh, HTTPS proxy, DNS resolver and WireGuard tunnel for good, because the
        host leaves the swarm.
        """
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

    def take_task_requests(self) -> Mapping[str, ServedRequests]:
        """Returns the requests that this host's proxy has sent to each task since the last call, by task ID."""
        ...

    async def until_withdrawn(self) -> None:
        """Waits until the overlay's shared state, from which all hosts take their load balancing, lists no
        container of this host any more.
        """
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
        queries and the networks that it is on. ``client_id`` is the ID of its task.

        ``egress_addr`` is its address on ``docker_gwbridge``, the bridge to the outside, once that is known, and
        ``pid`` is set once it runs. ``upstreams`` are the name servers for names outside the cluster, in place of
        the host's.
        """
        ...

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Tells the filter against forged source addresses about the container of the task ``client_id``: its
        addresses, and whether it has NET_ADMIN. They decide which source addresses the container may use.
        """
        ...

    def set_isolation(self, networks: Mapping[str, LocalIsolation]) -> None:
        """Sets all networks that the agent knows, by ID, with this host's containers on the isolated networks."""
        ...

    async def require_isolation(self, network_ids: Iterable[str]) -> None:
        """Waits until this host keeps the projects apart on those of the networks that are isolated. Raises
        OverlayError if it cannot.
        """
        ...

    async def confirm_isolation(self, network_id: str, settings: NetworkIsolation) -> None:
        """Waits until this host has received and applied these settings of a network. Raises OverlayError."""
        ...

    async def refusals(self, network_ids: Collection[str]) -> list[HostRefusals]:
        """Returns which packets between projects this host has refused on these networks."""
        ...

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """Checks and repairs this host's setup of the overlay networks, and tests whether the other hosts answer.
        Returns a report on the networks in ``network_ids``, or on all networks if that is empty, and on the parts
        that all networks share.
        """
        ...

    def last_paths(self) -> ProbedPaths:
        """Returns how each other host answered this host's last regular pings, together with this host's own
        network faults. It sends no ping.
        """
        ...

    async def accept_queues(self, pids: Sequence[int]) -> Mapping[int, AcceptQueues]:
        """Returns the state of the listening TCP sockets of the containers with these processes, by process ID. A
        container whose sockets cannot be read is left out.
        """
        ...

    async def filter_rules(self) -> bytes:
        """Returns this host's table ``filter``, as ``iptables -S`` prints it."""
        ...

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Forwards published ports to the container of the task ``client_id`` at ``egress_addr``, its address on
        ``docker_gwbridge``. Returns after the attempt to apply that in the kernel.
        """
        ...

    async def restrict_ports(self, task_id: str) -> None:
        """Waits until the firewall lets only the clients that a task's service allows (label
        ``pyswarm.ports.allow``) reach the ports that the task publishes in mode ``host``. Raises OverlayError if
        that fails.
        """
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
        """Removes the container of the task ``client_id`` from service discovery, and drops the overlay's other
        settings for it; does nothing if it is unknown.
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
        internal=network.spec.internal,
    )


def register_network_queries(
    handlers: QueryHandlers, overlay: DataPlane, repair: Callable[[Sequence[str]], Awaitable[list[Finding]]]
) -> None:
    """Registers the handlers of the leader's queries about this host's overlay networks, such as ``network
    check``. ``repair`` makes the networks with the given IDs again if the engine has lost them.
    """

    async def check(network_ids: Sequence[str]) -> NodeReport:
        try:
            async with asyncio.timeout(_ENGINE_TIMEOUT_S):
                findings = await repair(network_ids)
        except (EngineError, TimeoutError) as exc:
            text = f"the networks in Docker Engine cannot be checked: {str(exc) or 'it did not answer in time'}"
            findings = [Finding("network", "failed", text, repaired=False)]
        report = await overlay.check(network_ids)
        return replace(report, findings=(*findings, *report.findings))

    handlers.register(queries.CHECK_NETWORKS, lambda query: check(query.networks))
    handlers.register(queries.NETWORK_PATHS, lambda _: overlay.last_paths())
    handlers.register(queries.FILTER_RULES, lambda _: overlay.filter_rules())
    handlers.register(
        queries.ISOLATE_NETWORK, lambda order: overlay.confirm_isolation(order.network_id, order.isolation)
    )
    handlers.register(queries.LIST_REFUSALS, overlay.refusals)
