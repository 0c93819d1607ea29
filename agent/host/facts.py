"""Polls the facts about the host that a node reports and that may change at any time, such as its ports and
routes.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable
from typing import Generic, TypeVar

import msgspec

from pyswarm.agent.engine.support import cpuset_cpus
from pyswarm.agent.host.kernel import needs_reboot
from pyswarm.agent.host.listening import ListeningPorts, OwnPorts
from pyswarm.common.drbd.kernel_module import find_drbd
from pyswarm.common.drbd.support import DrbdSupport, with_drbd_support
from pyswarm.common.errors import PyswarmError
from pyswarm.common.network.host_addresses import public_candidates
from pyswarm.common.nodes.engine_support import with_cpuset
from pyswarm.common.nodes.reboots import with_reboot_required
from pyswarm.common.runtime.asyncio_tasks import until_first_ends, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.system.changes import mount_changes, network_changes
from pyswarm.common.system.interfaces import links
from pyswarm.common.system.mount_table import read_mounts
from pyswarm.common.text import escaped
from pyswarm.common.types import HostRoute, NodeDescription, Platform
from pyswarm.common.types.node import MAX_ROUTES
from pyswarm.overlay.api import host_routes, overlay_mtu

log = get_logger("agent")

#: The polling interval for ports and routes. Somebody who starts a server and then publishes its port expects the
#: swarm to know by then that the port is taken.
POLL_INTERVAL_S = 2.0
#: The polling interval for facts that hardly ever change, such as the MTU, the public addresses and what is
#: installed.
SLOW_POLL_INTERVAL_S = 30.0
#: The polling interval for network file systems. The kernel's table of mounts grows with the number of containers.
_SHARES_INTERVAL_S = 10.0
_MAX_SHARES = 64
#: How long a fact stays unread while the kernel reports no change. It removes some routes without a notification.
MAX_UNREAD_S = 60.0

T = TypeVar("T")


class WatchedFact(Generic[T]):
    """Polls one fact about the host with ``read``. ``seen`` is the last value, and ``on_change`` is called when
    the value changes. ``what`` names the fact in the log when it cannot be read.
    """

    def __init__(
        self, clock: Clock, what: str, read: Callable[[], Awaitable[T]], first: T, on_change: Callable[[], None]
    ) -> None:
        self._clock = clock
        self._read = read
        self._on_change = on_change
        self._what = what
        self._has_warned = False
        self.seen = first
        #: Setting this event has the fact read at once, before the next poll is due.
        self.is_due = asyncio.Event()

    async def run(self, every_s: float) -> None:
        """Reads the watched fact about the host, such as its routes, every ``every_s`` seconds and whenever the
        event ``is_due`` is set, until cancelled.
        """
        while True:
            self.is_due.clear()
            await self.refresh()
            await wait_at_most(self.is_due, self._clock, every_s)

    async def follow(self, every_s: float, has_changed: Callable[[], bool]) -> None:
        """Asks ``has_changed`` every ``every_s`` seconds, and reads the fact if that returns true, if the last
        reading has failed, or after `MAX_UNREAD_S`. Runs until cancelled.
        """
        due_s = self._clock.monotonic()
        while True:
            now_s = self._clock.monotonic()
            if has_changed() or now_s >= due_s:
                was_read = await self.refresh()
                due_s = now_s + MAX_UNREAD_S if was_read else now_s
            await self._clock.sleep(every_s)

    async def refresh(self) -> bool:
        """Reads the watched fact about the host, such as its routes, once, and calls the callback ``on_change`` if
        the value has changed. Returns whether the fact could be read; if not, the last value stays.
        """
        try:
            seen = await self._read()
        except (OSError, ValueError, PyswarmError) as exc:
            if not self._has_warned:
                log.warning(f"cannot determine {self._what}", reason=str(exc))
            self._has_warned = True
            return False
        if seen != self.seen:
            self.seen = seen
            self._on_change()
        return True


class HostFacts:
    """Polls the facts about the host that go into the node's description: listening ports, routes, MTU, public
    addresses, CPUs, network file systems, support for DRBD, and whether a reboot is needed.

    ``mtu`` is an upper bound for the MTU, unless it is 0. ``public_addrs``, if given, replace the detected
    addresses. ``host_ports`` returns the ports that this node's tasks publish in mode
    ``host``, which do not count as the host's own. ``on_change`` is called when a fact has changed.
    """

    def __init__(
        self,
        clock: Clock,
        underlay_addr: str,
        host_ports: Callable[[], Iterable[HostPort]],
        on_change: Callable[[], None],
        mtu: int = 0,
        public_addrs: tuple[str, ...] = (),
    ) -> None:
        self._configured_addrs = public_addrs
        self._underlay_addr = underlay_addr
        ports = ListeningPorts(clock, host_ports)
        self._ports = WatchedFact(clock, "on which ports this host listens", ports.now, OwnPorts(), on_change)
        self._routes = WatchedFact[tuple[HostRoute, ...]](
            clock, "where this host's routes lead", routes_now, (), on_change
        )
        self._mtu = WatchedFact[int](
            clock,
            "the MTU between hosts",
            lambda: asyncio.to_thread(overlay_mtu, self._underlay_addr, mtu),
            0,
            on_change,
        )
        self._public_addrs = WatchedFact[tuple[str, ...]](
            clock, "this host's public addresses", _public_addrs_now, (), on_change
        )
        self._drbd = WatchedFact(clock, "whether this host has DRBD", find_drbd, DrbdSupport(), on_change)
        self._cpus = WatchedFact(clock, "this host's CPUs", lambda: asyncio.to_thread(cpuset_cpus), "", on_change)
        self._reboot = WatchedFact(clock, "whether this host needs a reboot", _needs_reboot_now, False, on_change)
        self._shares = WatchedFact[dict[str, str]](
            clock, "this host's network file systems", lambda: asyncio.to_thread(_shares_now), {}, on_change
        )

    @property
    def public_addrs(self) -> tuple[str, ...]:
        """The addresses at which clients reach this host: the configured ones, or else the public IP addresses of
        its interfaces.
        """
        return self._configured_addrs or self._public_addrs.seen

    def move(self, underlay_addr: str) -> None:
        """Sets this host's address for containers' traffic with other nodes, which is its data-path address if it
        has a separate one. From the next poll on, the MTU is determined for that address.
        """
        self._underlay_addr = underlay_addr

    def container_ended(self) -> None:
        """Has the host's listening ports read again at once, because a standalone container has ended. A service
        may be waiting for that container's ports, as when the swarm takes a project over from Docker Compose.
        """
        self._ports.is_due.set()

    async def run(self) -> None:
        """Polls the facts about the host that the node reports, such as its listening ports, routes and MTU, until
        cancelled.
        """
        with network_changes() as has_network_changed, mount_changes() as have_mounts_changed:
            await until_first_ends(
                self._ports.run(POLL_INTERVAL_S),
                self._routes.follow(POLL_INTERVAL_S, has_network_changed),
                self._mtu.run(SLOW_POLL_INTERVAL_S),
                self._public_addrs.run(SLOW_POLL_INTERVAL_S),
                self._drbd.run(SLOW_POLL_INTERVAL_S),
                self._cpus.run(SLOW_POLL_INTERVAL_S),
                self._reboot.run(SLOW_POLL_INTERVAL_S),
                self._shares.follow(_SHARES_INTERVAL_S, have_mounts_changed),
            )

    async def refresh(self) -> None:
        """Reads each of the facts about the host that the node reports, such as its listening ports, routes and
        MTU, once.
        """
        for watch in (
            self._ports,
            self._routes,
            self._mtu,
            self._public_addrs,
            self._drbd,
            self._cpus,
            self._reboot,
            self._shares,
        ):
            await watch.refresh()

    def added_to(self, description: NodeDescription) -> NodeDescription:
        """Returns the node's ``description`` with the host's last polled listening ports, routes, MTU, CPUs,
        network file systems, support for DRBD and need for a reboot filled in. The public addresses are not filled
        in.
        """
        description = with_cpuset(with_drbd_support(description, self._drbd.seen), self._cpus.seen)
        return msgspec.structs.replace(
            with_reboot_required(description, self._reboot.seen),
            listening=self._ports.seen.names,
            listening_addrs=self._ports.seen.addrs,
            routes=self._routes.seen,
            mtu=self._mtu.seen,
            shares=self._shares.seen,
        )


def first_description() -> NodeDescription:
    """Returns the node's description for the time before the engine has answered: only the hostname and the
    platform, with an engine error.
    """
    system = os.uname()
    return NodeDescription(
        hostname=system.nodename,
        platform=Platform(architecture=system.machine, os=system.sysname.lower()),
        engine_error="the engine has not answered yet",
    )


async def routes_now() -> tuple[HostRoute, ...]:
    """Returns at most ``MAX_ROUTES`` of the host's current routes, for the description that the node reports to
    the leader. The cluster's own routes and catch-all routes, such as default routes, are left out. Raises
    OverlayError if the routes cannot be read.
    """
    return (await asyncio.to_thread(host_routes))[:MAX_ROUTES]


async def _public_addrs_now() -> tuple[str, ...]:
    return public_candidates(await asyncio.to_thread(links))


async def _needs_reboot_now() -> bool:
    return await asyncio.to_thread(needs_reboot)


def _shares_now() -> dict[str, str]:
    """Returns at most ``_MAX_SHARES`` of the host's mounted network file systems, as a mapping from mount point to
    source. Mount points that end in ``/_data`` are left out, because the engine mounts its volumes there, and
    these mounts come and go with tasks.
    """
    shares = [mount for mount in read_mounts() if mount.is_network and not mount.point.endswith("/_data")]
    return {escaped(mount.point): escaped(mount.source) for mount in shares[:_MAX_SHARES]}
