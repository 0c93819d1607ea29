"""Keeps each published port that shall answer over IPv6 relayed to IPv4, and records which ports fail to be
relayed or exceed the host's limit.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.port_families import MAX_IPV6_PORTS
from pyswarm.common.text import abridged
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, ServiceEntry
from pyswarm.overlay.ipv6.own_connections import OwnConnections
from pyswarm.overlay.ipv6.plan import RelayPort, plan_relays, ports_with_allowlist, wanted_ports
from pyswarm.overlay.ipv6.process import RelayProcesses, host_has_ipv6
from pyswarm.overlay.ipv6.tcp_relay import MAX_CONNECTIONS
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.state.shares import StateSplitter
from pyswarm.overlay.types.mesh import Publication

log = get_logger("overlay")

#: The delay before a failed relay is started again. It is short, because a port often passes from a container that
#: is just stopping to the mesh.
_RETRY_S = 1.0
_PART = "overlay.relayed-ports"
_BEYOND_LIMIT = f"a host relays at most {MAX_IPV6_PORTS} ports"


class Ipv6Relays(OverlayPart):
    """Relays each published port that should answer over IPv6 to the IPv4 routing mesh. At most ``MAX_IPV6_PORTS``
    are relayed, and no relay is started while the host has no IPv6 address.

    A background loop starts and stops the relays when the wanted ports or the mesh's ports change, after
    `resync`, and shortly after a relay has failed.
    """

    def __init__(self, run_dir: Path, clock: Clock) -> None:
        self._clock = clock
        self._processes = RelayProcesses(run_dir, self._restart_later)
        self._own_connections = OwnConnections(self._processes)
        self._passes = PassLoop("ipv6-relays", self._pass)
        self._retries = TaskGroupOwner("ipv6-retries")
        self._is_retry_due = False
        self._containment = PlanContainment(_PART, StateSplitter())
        #: None before the first state is known, so that the relays of an earlier daemon stay.
        self._services: Mapping[str, ServiceEntry] | None = None
        self._kept_by_mesh: Mapping[str, ServiceEntry] = {}
        self._wanted: dict[RelayPort, int] = {}
        self._restricted: frozenset[RelayPort] = frozenset()
        self._in_mesh: frozenset[RelayPort] = frozenset()
        self._with_local_task: frozenset[int] = frozenset()  # TCP ports
        self._has_left = False
        #: The ports whose relay failed to start or exceeds the limit, as of the last pass: one text for each
        #: reason.
        self.faults: tuple[str, ...] = ()

    async def start(self) -> None:
        """Takes over the relay processes of an earlier daemon, and starts the background loop that starts and
        stops relays.
        """
        self._processes.adopt()
        self._passes.start()

    async def stop(self) -> None:
        """Stops the background loop. The relay processes keep running."""
        await self._passes.stop()
        self._processes.release()
        await self._retries.stop()

    async def leave(self) -> None:
        """Kills all processes that relay published ports from IPv6, and starts no new ones, as this host leaves
        the swarm.
        """
        self._has_left = True
        async with self._passes.turn:
            await self._processes.remove_all()
            await self._own_connections.keep(frozenset())
            self.faults = ()

    def update(self, state: OverlayState) -> None:
        """Reads from the cluster's state which services should answer over IPv6. If they have changed, wakes the
        background loop that starts and stops the relay processes for their ports.
        """
        before, self._services = self._services, state.services
        if before is None or _relayed(before) != _relayed(state.services) or self._kept_by_mesh:
            self._passes.wake()

    def follow_mesh(self, publications: Iterable[Publication], kept: Mapping[str, ServiceEntry]) -> None:
        """Records which published ports the routing mesh now forwards over IPv4, as a process that relays a port
        from IPv6 is started only for those. If they have changed, wakes the background loop that starts and stops
        these processes. ``kept`` has the entries that the mesh uses for services whose own entries it cannot plan.
        """
        ports = list(publications)
        in_mesh = frozenset(RelayPort(port.protocol, port.published) for port in ports)
        local = frozenset(port.published for port in ports if port.protocol == "tcp" and port.has_local_task)
        if (in_mesh, local, kept) != (self._in_mesh, self._with_local_task, self._kept_by_mesh):
            self._in_mesh, self._with_local_task, self._kept_by_mesh = in_mesh, local, kept
            self._passes.wake()

    def resync(self) -> None:
        """Wakes the background loop that starts and stops the processes which relay published ports from IPv6, as
        the host may have gained an IPv6 address since the loop last ran, and a relay too many connections. A flush
        may also have removed the table for the host's own connections.
        """
        self._passes.wake()

    async def _pass(self) -> None:
        async with self._passes.turn:
            if self._services is None or self._has_left:
                return
            services = {key: self._kept_by_mesh.get(key, service) for key, service in self._services.items()}
            self._wanted, self._restricted = self._containment.plan(
                OverlayState(services=services), lambda state: (wanted_ports(state), ports_with_allowlist(state))
            )
            await self._processes.refresh()
            for port in await self._processes.end_hung(self._clock.monotonic()):
                log.warning("the IPv6 relay of a published port hangs: replacing it", port=port.number)
            if self._processes.may_hang:
                self._retry_later()  # Two looks far apart can each find a new connection at a healthy relay.
            await self._restrict_relays()
            plan = plan_relays(wanted=self._wanted, in_mesh=self._in_mesh, running=self._processes.running)
            await self._processes.stop(plan.stop)
            failed: dict[str, list[RelayPort]] = {}
            if host_has_ipv6():
                await self._own_connections.vacate(plan.start)
                failed = await self._start_relays(plan.start)
                if failed:
                    self._retry_later()
                if plan.beyond_limit:
                    failed[_BEYOND_LIMIT] = plan.beyond_limit
            await self._own_connections.keep(self._with_local_task)
            faults = tuple(
                f"{abridged([str(port) for port in ports])}: {reason}" for reason, ports in failed.items()
            )
            if faults and faults != self.faults:
                log.warning("published ports do not answer over IPv6", reasons=faults)
            self.faults = faults
            for port, count in (await self._processes.end_idle_connections(MAX_CONNECTIONS)).items():
                log.warning("ended idle IPv6 connections beyond a port's limit", port=str(port), count=count)

    async def _restrict_relays(self) -> None:
        """Gives the running relays the present restrictions. A relay that does not take them ends, and is started
        again like any missing one.
        """
        for port in self._processes.running:
            # A port that is no longer published has no allowlist either, but must not open before its relay ends.
            if port in self._wanted:
                with suppress(OverlayError):
                    await self._processes.restrict(port, is_restricted=port in self._restricted)

    async def _start_relays(self, ports: Iterable[RelayPort]) -> dict[str, list[RelayPort]]:
        """Starts to relay each of ``ports``. Returns the ports that have failed, grouped by the error message."""
        failed: dict[str, list[RelayPort]] = {}
        for port in ports:
            try:
                await self._processes.start(port, is_restricted=port in self._restricted)
            except OverlayError as exc:
                failed.setdefault(str(exc), []).append(port)
            except Exception as exc:  # noqa: BLE001 - the other ports get their relays
                failed.setdefault(FAILURES.report(_PART, exc, self._service_of(port)).error, []).append(port)
        return failed

    def _service_of(self, port: RelayPort) -> FailedObject | None:
        for service in (self._containment.last_good or OverlayState()).services.values():
            if any(port == (published.protocol, published.published) for published in service.ipv6_ports or ()):
                return FailedObject("service", service.service_id)
        return None

    def _restart_later(self, port: RelayPort) -> None:
        log.debug("the IPv6 relay of a published port has ended", port=str(port))
        self._retry_later()

    def _retry_later(self) -> None:
        if not self._is_retry_due:
            self._is_retry_due = True
            self._retries.spawn(self._retry(), "retry")

    async def _retry(self) -> None:
        await self._clock.sleep(_RETRY_S)
        self._is_retry_due = False
        self._passes.wake()


def _relayed(services: Mapping[str, ServiceEntry]) -> list[ServiceEntry]:
    """Returns the services that have ports which should answer over IPv6."""
    return [service for service in services.values() if service.ipv6_ports]
