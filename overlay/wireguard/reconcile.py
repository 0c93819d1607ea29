"""Reconciles the WireGuard tunnel: reads the device, plans, and applies the changes. Runs in a worker thread."""

import socket
from typing import NamedTuple

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.tunnel import ensure_namespace
from pyswarm.overlay.types.wireguard import DeviceChange, DeviceStatus, WireguardPeer
from pyswarm.overlay.wireguard.device import Device
from pyswarm.overlay.wireguard.keys import WireguardKeys, public_key
from pyswarm.overlay.wireguard.plan import Tunnel, plan_peers


class TunnelOutcome(NamedTuple):
    """The result of reconciling the WireGuard device once: its status afterwards, and whether it had to be
    created.
    """

    status: DeviceStatus
    device_made: bool


class TunnelReconciler:
    """Keeps this host's WireGuard device, with its key, port and peers, equal to the desired state. Blocking, and
    for one thread at a time.
    """

    def __init__(self, device: Device, port: int) -> None:
        self._device = device
        self._port = port
        #: The peers that the last pass wanted.
        self.peers: dict[str, WireguardPeer] = {}
        self._public_key = ""

    def ensure_namespace(self) -> bool:
        """Creates the tunnel's network namespace unless it exists, and returns whether it or its ID was missing.
        Raises OSError.
        """
        return ensure_namespace(self._device.namespace)

    def run(self, want: Tunnel | None, keys: WireguardKeys, mtu: int, now_s: float) -> TunnelOutcome:
        """Creates the WireGuard device if necessary, configures it as ``want`` says, and returns the outcome. If
        ``want`` is None, the device keeps its key and peers, and a recreated device gets those of this object's
        last run, if there was one. Raises OSError and OverlayError.
        """
        made = self._device.ensure()
        self._device.set_link(mtu, None if want is None else want.addrs)
        have = self._device.read()
        if want is not None:
            self._device.set_forwarding(want.is_relay)
            peers, self._public_key = want.peers, want.public_key
        elif have.public_key:
            peers, self._public_key = {key: status.peer for key, status in have.peers.items()}, have.public_key
        else:
            peers = self.peers
        private_key = keys.use(self._public_key)
        change = DeviceChange(
            b"" if public_key(private_key) == have.public_key else private_key,
            0 if have.port == self._port else self._port,
            *plan_peers(peers, self.peers, have, now_s),
        )
        if change.port:
            self._check_port()
        if change != DeviceChange():
            self._device.change(change)
            have = self._device.read()
        self.peers = peers
        return TunnelOutcome(have, made)

    def remove(self) -> None:
        """Removes the tunnel. Raises OSError."""
        self._device.remove()
        self.peers = {}

    def _check_port(self) -> None:
        """Raises OverlayError if WireGuard's UDP port is in use. wireguard-go itself does not report a port that
        it cannot open.
        """
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            try:
                probe.bind(("", self._port))
            except OSError as exc:
                raise OverlayError(f"UDP port {self._port} is in use: stop the program that has it") from exc
