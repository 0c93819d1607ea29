"""Runs the WireGuard tunnel while the swarm or one of its networks is encrypted, or a volume is replicated
synchronously, and restarts wireguard-go when it ends.
"""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from prometheus_client import CollectorRegistry

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import linux_calls, strict_path
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, needs_tunnel, replicates
from pyswarm.overlay.linux.links import find_underlay
from pyswarm.overlay.linux.rtnetlink import RouteSocket
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.types.wireguard import DeviceStatus
from pyswarm.overlay.wireguard.device import Device, why_unavailable
from pyswarm.overlay.wireguard.keys import WireguardKeys
from pyswarm.overlay.wireguard.metrics import TunnelMetrics
from pyswarm.overlay.wireguard.plan import Tunnel, desired_tunnel, has_rotated
from pyswarm.overlay.wireguard.reconcile import TunnelReconciler

log = get_logger("overlay")

RESYNC_S = 5.0
_TUNNEL = "overlay.wireguard-tunnel"
#: How long peers wait before they switch to a host's new key. The host itself switches as soon as etcd has the
#: key. In that order WireGuard queues the host's packets meanwhile; in the other order, the peers would drop them.
ROTATION_DELAY_S = 0.1
#: The wait before a key is rotated. Keys are rotated with certificates, for which managers restart. Only after
#: those restarts do all hosts hear of a new key at the same time.
ROTATION_START_S = 60.0
#: A further wait for each mesh index, so that hosts rotate one after the other. Two hosts that rotate at once
#: would lose what they have queued for each other.
_ROTATION_SPACING_S = 1.0


class TunnelPaths(NamedTuple):
    """The paths that the WireGuard tunnel uses: the file with its keys, and the daemon's run directory."""

    key_file: Path
    run_dir: Path


class WireGuard(OverlayPart):
    """Runs this host's end of the WireGuard tunnel while the swarm needs it, and manages its keys.

    ``key`` is the host's public key. If that is empty, ``error`` says why. ``on_change`` is called with both when
    either changes. ``on_namespace`` is called when the tunnel's network namespace was created, so that VXLAN
    devices can use it.
    """

    def __init__(
        self,
        *,
        node_id: str,
        underlay_addr: str,
        transport: Encrypted,
        paths: TunnelPaths,
        clock: Clock,
        collectors: CollectorRegistry | None = None,
        on_change: Callable[[str, str], None],
        on_namespace: Callable[[], None],
    ) -> None:
        self.key = ""
        self.error = ""
        self.device = Device(paths.run_dir)
        self._node_id = node_id
        self._underlay_addr = underlay_addr
        self._transport = transport
        self._key_file = paths.key_file
        #: A file that exists while a key rotation is scheduled, so that a restart does not cancel the rotation.
        self._rotation_file = paths.key_file.with_suffix(".rotate")
        self._clock = clock
        self._on_change = on_change
        self._on_namespace = on_namespace
        self._metrics = TunnelMetrics(collectors)
        self._reconciler = TunnelReconciler(self.device, transport.wireguard_port)
        self._thread = KernelThread("overlay-wireguard")
        self._loop = PassLoop("wireguard", self._pass)
        self._tasks = TaskGroupOwner("overlay")
        self._keys: WireguardKeys | None = None
        self._state: OverlayState | None = None
        self._attached: set[str] = set()
        self._mtu = 0
        self._failure = ""
        self._rotation: asyncio.Task[None] | None = None
        self._left = self._rotation_due = False
        self._watched: tuple[int, int] | None = None  # pid, pidfd

    async def start(self) -> None:
        """Loads or generates the host's key, and starts the loop that maintains the tunnel. That loop takes over a
        tunnel that an earlier daemon left, and a scheduled key rotation is resumed.
        """
        self._thread.start()
        await self._find_key()
        self._loop.start()
        self._tasks.keep(self._resync, "wireguard-resync")
        if strict_path.exists(self._rotation_file):
            self.rotate(ROTATION_START_S)

    async def stop(self) -> None:
        """Stops the loop that maintains the tunnel. The tunnel itself stays, so containers keep their
        connections.
        """
        await self._tasks.stop()
        await self._loop.stop()
        self._watch(None)
        self._thread.stop()

    def update(self, state: OverlayState) -> None:
        """Stores the newest desired state, and schedules a reconciliation if the nodes or the need for a tunnel
        have changed.
        """
        before, self._state = self._state, state
        if before is None or before.nodes != state.nodes or needs_tunnel(before) != needs_tunnel(state):
            self._loop.wake()

    def move(self, underlay_addr: str) -> None:
        """Sets this host's new data-path address, and schedules a reconciliation of the tunnel."""
        self._underlay_addr = underlay_addr
        self._loop.wake()

    async def attach(self, network_id: str) -> None:
        """Records that an encrypted network needs the tunnel until `detach`, and reconciles the tunnel at once,
        which starts it if necessary. Raises OverlayError if this host cannot run WireGuard, or if the
        reconciliation fails.
        """
        self._attached.add(network_id)
        await self._pass()
        if reason := self.error or self._failure:
            self._attached.discard(network_id)
            raise OverlayError(f"this host cannot run encrypted networks: {reason}")

    def detach(self, network_id: str) -> None:
        """Records that an encrypted network no longer needs the tunnel on this host. An unknown network is
        ignored.
        """
        self._attached.discard(network_id)

    def rotate(self, delay_s: float = ROTATION_START_S) -> None:
        """Schedules the generation of a new WireGuard key after ``delay_s``, plus a wait that differs from host to
        host. Another call restarts the delay.
        """
        if self._rotation is not None:
            self._rotation.cancel()
        with suppress(OSError):
            self._rotation_file.touch()
        self._rotation = self._tasks.spawn(self._rotate_after(delay_s), "rotation")

    async def _rotate_after(self, delay_s: float) -> None:
        await self._clock.sleep(delay_s)
        own = None if self._state is None else self._state.nodes.get(self._node_id)
        await self._clock.sleep(0 if own is None else own.mesh_index * _ROTATION_SPACING_S)
        self._rotation_due = True
        self._loop.wake()

    async def leave(self) -> None:
        """Removes the tunnel and the keys for good. Raises OverlayError."""
        async with self._loop.turn:
            self._left, self._keys = True, None
            self._watch(None)
            try:
                await self._thread.run(self._reconciler.remove)
                self._key_file.unlink(missing_ok=True)
                self._rotation_file.unlink(missing_ok=True)
            except OSError as exc:
                raise OverlayError(f"cannot remove the WireGuard tunnel: {exc}") from exc

    async def _resync(self) -> None:
        while True:
            self._loop.wake()
            await self._clock.sleep(RESYNC_S)

    async def _find_key(self) -> None:
        """Loads or generates this host's WireGuard key, and passes its public key to ``on_change``. If this host
        cannot run WireGuard or store a key, passes the reason instead.
        """
        if reason := await self._thread.run(why_unavailable):
            self._report("", reason)
            return
        try:
            self._keys = await self._thread.run(lambda: WireguardKeys(self._key_file))
        except OSError as exc:
            self._report("", f"cannot store a key in {self._key_file}: {exc.strerror}")
        else:
            self._report(self._keys.newest, "")

    def _report(self, key: str, error: str) -> None:
        if (key, error) != (self.key, self.error):
            self.key, self.error = key, error
            self._on_change(key, error)

    def _is_needed(self) -> bool:
        """Returns whether this host needs the WireGuard tunnel, because the swarm or one of its networks is
        encrypted, or a volume is replicated synchronously. Without a complete state from etcd, an existing tunnel
        counts as needed.
        """
        state = self._state
        if self._attached or (state is not None and (needs_tunnel(state) or replicates(state))):
            return True
        return (state is None or state.synced is None) and self.device.exists

    async def _pass(self) -> None:
        async with self._loop.turn:
            if self._left:
                return
            try:
                if self._is_needed():
                    await self._reconcile()
                elif self.device.exists:
                    self._watch(None)
                    await self._thread.run(self._reconciler.remove)
                    self._metrics.report(DeviceStatus(), self._clock.now())
                # Last, so that a full disk does not keep a removed peer in the tunnel.
                await self._renew_key()
            except (OSError, OverlayError) as exc:
                self._metrics.failures.inc()
                if str(exc) != self._failure:
                    log.warning("the WireGuard tunnel is not as it should be", reason=str(exc))
                self._failure = str(exc)
                FAILURES.note(_TUNNEL, exc)
            else:
                FAILURES.succeeded(_TUNNEL)
                self._failure = ""

    async def _renew_key(self) -> None:
        if self._keys is None:
            await self._find_key()  # wireguard-go may have been installed since
        elif self._rotation_due:
            await self._thread.run(self._keys.rotate)
            self._rotation_due = False
            self._report(self._keys.newest, "")
            self._rotation_file.unlink(missing_ok=True)

    async def _reconcile(self) -> None:
        if (keys := self._keys) is None:
            return
        want = self._desired()
        if want is not None and has_rotated(want.peers, self._reconciler.peers):
            await self._clock.sleep(ROTATION_DELAY_S)
        if await self._thread.run(self._reconciler.ensure_namespace):
            self._on_namespace()
        now_s = self._clock.now()
        outcome = await self._thread.run(lambda: self._reconciler.run(want, keys, self._tunnel_mtu(), now_s))
        self._watch(self.device.pid)
        self._metrics.report(outcome.status, now_s)
        if outcome.device_made:
            self._metrics.starts.inc()
            log.info("started WireGuard", implementation="kernel" if self.device.pid is None else "wireguard-go")
        await self._thread.run(lambda: keys.follow_clock(self._clock.now()))
        self._report(keys.newest, "")

    def _desired(self) -> Tunnel | None:
        nodes = {} if self._state is None else self._state.nodes
        return desired_tunnel(nodes, self._node_id, self._underlay_addr, self._transport.wireguard_port)

    def _tunnel_mtu(self) -> int:
        """Returns the MTU for the WireGuard device, derived from the data-path interface. While this host lacks
        its data-path address, it returns the last known MTU, as the tunnel does not depend on that address. It
        raises OverlayError if no MTU is known yet.
        """
        try:
            with RouteSocket() as route:
                self._mtu = self._transport.tunnel_mtu(find_underlay(route, self._underlay_addr))
        except OverlayError:
            if not self._mtu:
                raise
        return self._mtu

    def _watch(self, pid: int | None) -> None:
        """Watches the wireguard-go process ``pid``, so that a reconciliation begins when it ends. It need not be a
        child of this process. None stops watching.
        """
        loop = asyncio.get_running_loop()
        if self._watched is not None:
            if self._watched[0] == pid:
                return
            (_, pidfd), self._watched = self._watched, None
            loop.remove_reader(pidfd)
            os.close(pidfd)
        if pid is not None:
            try:
                self._watched = (pid, linux_calls.pidfd_open(pid))
            except ProcessLookupError:
                self._loop.wake()
            else:
                loop.add_reader(self._watched[1], self._ended)

    def _ended(self) -> None:
        log.warning("wireguard-go has ended: starting it again")
        self._watch(None)
        self._loop.wake()
