"""Manages the cluster networks that this host has joined. A network is set up before its first task starts. After
its last task has ended, it is kept for a grace period, unless the leader no longer assigns it to this node or it
is in the way of another network.
"""

import asyncio
import ipaddress
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from pyswarm.agent.engine import Attachment, ContainerInfo, Engine, EngineError, EngineUnavailable
from pyswarm.agent.network.dataplane import DataPlane, local
from pyswarm.agent.network.isolation import NetworkMembers
from pyswarm.agent.network.overlay_clients import ClientInfo, OverlayClients
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import PyswarmError
from pyswarm.common.network.interfaces import needs_egress
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.published_ports import restricted_host_ports
from pyswarm.common.types import Finding, HostRoute, Network, Task, TaskNetwork
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.node import overlapping_route
from pyswarm.overlay.api import BandwidthLimits, LocalNetwork, Sender

log = get_logger("agent")

#: How long an unused network is kept, so that it is not taken down while one of its tasks is being replaced.
GRACE_S = 10.0
_RESTORE = "agent.networks"
_RETRY_FIRST_S = 0.5
_RETRY_MAX_S = 30.0
#: The delays before the attempts to remove networks when this host leaves the swarm. Nobody would retry after
#: that.
_LAST_PAUSES_S = (0.0, 0.5, 1.0, 2.0)


class UnknownNetwork(EngineError):
    """A task names a network that this node was not told about."""


class RouteConflict(EngineError):
    """Joining a network would cut the host off from addresses that it reaches by another route."""


class JoinedNetworks:
    """Tracks which tasks use which cluster network, and sets the networks up and takes them down on this host, one
    at a time.
    """

    def __init__(
        self,
        engine: Engine,
        overlay: DataPlane,
        clock: Clock,
        tasks: TaskGroupOwner,
        routes: Callable[[], Iterable[HostRoute]],
        *,
        grace_s: float = GRACE_S,
    ) -> None:
        self._engine = engine
        self._overlay = overlay
        self._clients = OverlayClients(overlay)
        self._members = NetworkMembers(overlay)
        self._clock = clock
        self._tasks = tasks
        self._routes = routes
        self._grace_s = grace_s
        self._known: dict[str, Network] = {}
        self._users: dict[str, set[str]] = {}
        self._in_place: dict[str, LocalNetwork] = {}
        #: The IDs of the networks that are set up, or of which the engine or the overlay may have a part after a
        #: failure.
        self._begun: set[str] = set()
        self._refusals: dict[str, str] = {}  # why a network could not be taken down, by its id
        self._leaving: set[str] = set()
        self._lock = asyncio.Lock()

    def know(self, network: Network) -> None:
        """Records a cluster network that tasks may use. It is not set up until a task needs it."""
        self._known[network.id] = network
        self._members.know(network)

    def forget(self, network_id: str) -> None:
        """Forgets a network that was removed or is no longer assigned to this node. Once no task uses it, it is
        taken down without a grace period.
        """
        self._known.pop(network_id, None)
        self._members.forget(network_id)
        if network_id in self._begun and not self._users.get(network_id):
            self._start_leaving(network_id)

    def attachments(self, task: Task) -> Sequence[Attachment]:
        """Returns the task's connection to each of its overlay networks: the network, and the task's IP address,
        MAC address and driver options on it. Raises UnknownNetwork if the leader has not sent this node one of the
        networks.
        """
        found = []
        options = {attached.target: attached.driver_opts for attached in task.spec.networks}
        for wanted in task.networks:
            network = self._known.get(wanted.network_id)
            if network is None:
                raise UnknownNetwork(f"network {wanted.network_id} is not known on this node")
            addr = wanted.addr.partition("/")[0]
            found.append(Attachment(local(network), addr, wanted.mac, options.get(network.id, {})))
        return found

    def macs(self, task: Task, container: ContainerInfo) -> dict[str, str]:
        """Returns the MAC addresses of the task's container, by network ID. A network is left out if it is not
        known here or the engine shows no address for it, as is usual while the container does not run.
        """
        macs = {}
        for attached in task.networks:
            network = self._known.get(attached.network_id)
            if network is not None and (mac := container.macs.get(network.spec.name)):
                macs[network.id] = mac
        return macs

    def needs_egress(self, task: Task) -> bool:
        """Returns whether the task's container needs the egress network, if it has overlay networks."""
        known = filter(None, (self._known.get(wanted.network_id) for wanted in task.networks))
        return needs_egress((network.spec.internal for network in known), has_ports=bool(task.ports))

    def is_internal(self, network_id: str) -> bool:
        """Returns whether a network is known and internal, which means that it has no connection to the outside of
        the cluster.
        """
        network = self._known.get(network_id)
        return network is not None and network.spec.internal

    def use(self, task: Task) -> None:
        """Records that the task uses its networks, so that they are not taken down until ``release``."""
        for wanted in task.networks:
            self._users.setdefault(wanted.network_id, set()).add(task.id)

    def resume(self, task: Task, pid: int) -> None:
        """Records that the task had a container with the process ``pid`` when the agent last ran. So its networks
        stay, and it keeps its connections on isolated networks, before the engine has confirmed that.
        """
        self.use(task)
        self._members.put(task, pid, {})

    async def bring_up(self, task: Task) -> None:
        """Sets up each of the task's overlay networks that this host lacks: creates its bridge in the engine, and
        connects the bridge to the other hosts. The engine is asked each time, because a prune removes every
        network without a running container.

        Raises RouteConflict if a network's subnet overlaps with a route of this host, and UnknownNetwork if the
        leader has not sent a network. Errors of the engine and the overlay are passed on.
        """
        for attachment in self.attachments(task):
            async with self._lock:
                network = attachment.network
                if self._in_place.get(network.network_id) != network:
                    self._check_routes(network)
                    await self._take_down_conflicting(network)
                    await self._set_up(network)
                elif network.network_id not in await self._engine.network_ids():
                    await self._set_up(network)

    async def repair(self, network_ids: Sequence[str] = ()) -> list[Finding]:
        """Sets up the networks again that this host has joined and that the engine has lost, and returns a finding
        for each. ``network_ids`` limits that to some networks. Raises EngineError if the engine lists no networks.
        """
        findings = []
        async with self._lock:
            for network_id in self._in_place.keys() - await self._engine.network_ids():
                if network_ids and network_id not in network_ids:
                    continue
                network = self._in_place[network_id]
                try:
                    await self._set_up(network)
                    findings.append(Finding("network", "missing", "its network in Docker Engine", network.name))
                except PyswarmError as exc:
                    text = f"Docker Engine has lost the network: {exc}"
                    findings.append(Finding("network", "failed", text, network.name, repaired=False))
        return findings

    async def restrict_ports(self, task: Task) -> None:
        """Waits until the firewall lets only the clients that the task's service allows reach the ports that the
        task publishes in mode ``host``. Does nothing unless the task has such ports and was created with the label
        ``pyswarm.ports.allow``. Call it before the container starts. Raises OverlayError if the restriction cannot
        be applied.
        """
        if restricted_host_ports(task):
            await self._overlay.restrict_ports(task.id)

    async def require_isolation(self, task: Task) -> None:
        """Waits until the task's isolated networks keep their projects apart on this host. Call it after
        ``introduce``, and before the container starts. Raises OverlayError if they cannot.
        """
        await self._overlay.require_isolation([attached.network_id for attached in task.networks])

    def _check_routes(self, network: LocalNetwork) -> None:
        """Raises RouteConflict if the network's subnet overlaps with a route of this host. Default routes and the
        cluster's own routes do not count.

        Subnets are chosen to avoid the routes that the hosts have at that time, but a host may join or change
        later.
        """
        subnet = ipaddress.IPv4Network(network.subnet)
        if route := overlapping_route(subnet, self._routes()):
            raise RouteConflict(
                f"network {network.name} ({subnet}) overlaps with {route.described_for('this host')}"
            )

    def introduce(self, task: Task, container: ContainerInfo) -> None:
        """Tells the overlay about the task's container, with those of its addresses that are known so far. The
        container is registered for service discovery and isolation if the task has overlay networks, and for
        anti-spoofing once it is known whether the container has NET_ADMIN.
        """
        self._members.put(task, container.pid if container.running else 0, self.macs(task, container))
        if container.net_admin is not None:
            self._overlay.set_sender(task.id, sender_of(task, container))
        if task.networks:
            attachment_spec = task.spec.network_attachment_spec
            upstreams = (
                attachment_spec.nameservers
                if attachment_spec is not None
                else task.spec.container_spec.dns_config.nameservers
            )
            client = ClientInfo(
                container_id=container.id,
                own=task.is_attachment,
                addrs=tuple(wanted.addr.partition("/")[0] for wanted in task.networks),
                network_ids=tuple(
                    attached.network_id for attached in task.networks if self._has_service_discovery(attached)
                ),
                egress_addr=container.egress_addr,
                pid=container.pid if container.running else 0,
                upstreams=upstreams,
            )
            self._clients.put(task.id, client)

    async def let_in(self, task: Task, container: ContainerInfo) -> None:
        """Has the routing mesh forward the task's published ports to its container, if the task has such ports."""
        if task.mesh_network_id and container.egress_addr:
            await self._overlay.let_in(task.id, container.egress_addr)

    async def prepare_stop(self, task: Task, container: ContainerInfo) -> None:
        """Deletes the conntrack entries of closed connections to a task in the routing mesh. Call it before the
        container is stopped.
        """
        if task.mesh_network_id and container.egress_addr:
            inside = (at.addr.partition("/")[0] for at in task.networks if at.network_id == task.mesh_network_id)
            await self._overlay.forget_ended((container.egress_addr, *inside))

    async def limit(self, task: Task, container: ContainerInfo) -> None:
        """Limits the bandwidth of the task's container, if its spec says so."""
        given = task.spec.pyswarm.bandwidth
        if given.ingress_bps or given.egress_bps:
            await self._overlay.limit(task.id, container.pid, BandwidthLimits(given.ingress_bps, given.egress_bps))

    def _has_service_discovery(self, attached: TaskNetwork) -> bool:
        """Returns whether a network has service discovery. Only the ingress network has none, because unrelated
        services share it.
        """
        network = self._known.get(attached.network_id)
        return network is None or not network.spec.ingress

    def release(self, task: Task) -> None:
        """Records that the task no longer uses its networks, and removes its container from the overlay. A network
        that is now unused is taken down after the grace period, or at once if it is no longer assigned.
        """
        self._clients.remove(task.id)
        self._members.remove(task)
        for wanted in task.networks:
            users = self._users.get(wanted.network_id, set())
            users.discard(task.id)
            if users or wanted.network_id not in self._begun:
                continue
            if wanted.network_id not in self._known:
                self._start_leaving(wanted.network_id)
            elif wanted.network_id not in self._leaving:
                self._leaving.add(wanted.network_id)
                self._tasks.spawn(self._leave_later(wanted.network_id), "leave-network-later")

    async def restore(self) -> bool:
        """Sets up every known overlay network that a task uses again, as after a restart of this process or of the
        engine. Returns whether that succeeded for all of them, but raises EngineUnavailable if the engine does not
        answer.
        """
        succeeded = True
        for network_id in [network_id for network_id, users in self._users.items() if users]:
            network = self._known.get(network_id)
            if network is None:
                continue
            failed_object = FailedObject("network", network_id)
            try:
                async with self._lock:
                    if self._users.get(network_id):  # else its tasks have ended meanwhile
                        await self._set_up(local(network))
            except EngineUnavailable:
                raise
            except PyswarmError as exc:
                log.warning("cannot restore a network in use", network=network.spec.name, reason=str(exc))
                FAILURES.note(_RESTORE, exc, failed_object)
                succeeded = False
            except Exception as exc:  # noqa: BLE001 - the other networks are restored
                FAILURES.report(_RESTORE, exc, failed_object)
                succeeded = False
            else:
                FAILURES.succeeded(_RESTORE, failed_object)
        return succeeded

    async def sweep(self) -> None:
        """Removes the bridge networks and network devices that an earlier run of the agent left for overlay
        networks, and that no task here uses.
        """
        in_use = {network_id for network_id, users in self._users.items() if users}
        for network_id in await self._engine.network_ids():
            if network_id not in in_use and network_id not in self._begun:
                self._begun.add(network_id)
                self._start_leaving(network_id)
        # The devices of those that are being taken down are needed to find the rest of them.
        await self._overlay.prune(in_use | self._begun)

    async def leave_all(self) -> list[str]:
        """Takes down every cluster network on this host, used or not, the routing mesh, and the bridge
        ``docker_gwbridge`` if pyswarm created it and no standalone container uses it. Returns the names of the
        cluster networks that could not be removed.
        """
        self._users.clear()
        self._begun.update(await self._engine.network_ids())
        staying = list(self._begun)
        for pause_s in _LAST_PAUSES_S:
            await self._clock.sleep(pause_s)
            staying = [network_id for network_id in staying if not await self._try_to_leave(network_id)]
            if not staying:
                break
        await self._engine.remove_egress()
        await self._overlay.leave_mesh()
        await self._overlay.prune()
        return [self._name_of(network_id) for network_id in staying]

    def _name_of(self, network_id: str) -> str:
        """Returns a network's name, or its ID if the network is not known."""
        network = self._known.get(network_id)
        return network.spec.name if network is not None else network_id

    async def leave_overlay(self) -> None:
        """Disconnects every network from the overlay and leaves the routing mesh, without calling the engine."""
        for network_id in list(self._in_place):
            await self._overlay.detach(network_id)
        await self._overlay.leave_mesh()
        await self._overlay.prune()

    async def _set_up(self, network: LocalNetwork) -> None:
        """Creates a network's bridge in the engine, and connects it to the other hosts."""
        self._begun.add(network.network_id)
        known = self._known.get(network.network_id)
        stack = known.spec.labels.get(STACK_LABEL, "") if known is not None else ""
        await self._engine.ensure_network(network, stack)
        await self._overlay.attach(network)
        self._in_place[network.network_id] = network

    async def _take_down_conflicting(self, network: LocalNetwork) -> None:
        """Takes down the networks that are still set up on this host although no task uses them, and that share a
        name, a VXLAN ID (VNI) or addresses with ``network``.
        """
        for other in list(self._in_place.values()):
            if not self._users.get(other.network_id) and _clash(other, network):
                await self._take_down(other.network_id)

    async def _leave_later(self, network_id: str) -> None:
        await self._clock.sleep(self._grace_s)
        self._leaving.discard(network_id)
        self._start_leaving(network_id)

    def _start_leaving(self, network_id: str) -> None:
        self._tasks.keep(partial(self._leave, network_id), "leave-network", FailedObject("network", network_id))

    async def _leave(self, network_id: str) -> None:
        """Takes a network down, unless it is used again, and retries until that succeeds. The engine refuses the
        removal, for example, while a container on the network is still being cleaned up.
        """
        retry = Backoff(_RETRY_FIRST_S, _RETRY_MAX_S)
        while not await self._try_to_leave(network_id):
            await self._clock.sleep(retry.next_s())

    async def _try_to_leave(self, network_id: str) -> bool:
        """Makes one attempt to take a network down, if it is set up and unused. Returns False only if the attempt
        failed.
        """
        async with self._lock:
            if network_id not in self._begun or self._users.get(network_id):
                return True
            try:
                await self._take_down(network_id)
            except PyswarmError as exc:
                reason = str(exc)
                if self._refusals.get(network_id) != reason:
                    log.warning("cannot remove a local network yet", network=network_id, reason=reason)
                self._refusals[network_id] = reason
                return False
            return True

    async def _take_down(self, network_id: str) -> None:
        """Disconnects a network from the overlay, and removes its bridge from the engine."""
        # The bookkeeping comes first, because a task may begin to use the network again while it is being taken
        # down.
        self._users.pop(network_id, None)
        self._in_place.pop(network_id, None)
        await self._overlay.detach(network_id)
        await self._engine.remove_network(network_id)
        self._begun.discard(network_id)
        self._refusals.pop(network_id, None)


def sender_of(task: Task, container: ContainerInfo) -> Sender:
    """Returns the facts by which the filter against forged source addresses decides which addresses the task's
    container may use: its addresses, and whether it has NET_ADMIN.

    For a container without overlay networks, the result has its address on the default bridge, or is empty if the
    container has NET_ADMIN.
    """
    if task.networks:
        addrs = frozenset(wanted.addr.partition("/")[0] for wanted in task.networks)
        return Sender(addrs, net_admin=bool(container.net_admin))
    # The default bridge checks only the ports that it is told about. Its addresses are reused at once, so one of
    # them must not stand for a privilege.
    if container.net_admin:
        return Sender()
    return Sender(frozenset({container.bridge_addr} - {""}), is_awaited=not container.started)


def _clash(first: LocalNetwork, second: LocalNetwork) -> bool:
    """Returns whether two networks cannot exist together on a host, because they share a name, a VXLAN ID (VNI) or
    addresses.
    """
    if first.name == second.name or first.vni == second.vni:
        return True
    first_subnet, second_subnet = (
        ipaddress.ip_network(network.subnet, strict=False) for network in (first, second)
    )
    return first_subnet.version == second_subnet.version and first_subnet.overlaps(second_subnet)
