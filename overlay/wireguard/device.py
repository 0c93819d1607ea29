"""Manages this host's WireGuard device, which is the kernel's if possible, and otherwise that of wireguard-go.
Both outlive the daemon. Blocking; raises OSError or OverlayError.
"""

import hashlib
import os
import select
import signal
import time
from contextlib import suppress
from pathlib import Path

from pyswarm.common.system import linux_calls, strict_path
from pyswarm.common.system.held_sockets import start_detached
from pyswarm.common.system.programs import find_program
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import tunnel
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.settings import read_setting, write_setting
from pyswarm.overlay.linux.wireguard import KernelWireguardDevice, kernel_has_wireguard
from pyswarm.overlay.types.wireguard import DeviceChange, DeviceStatus
from pyswarm.overlay.wireguard.uapi import UapiDevice

_PROGRAM = "wireguard-go"
_TIMEOUT_S, _POLL_S = 10.0, 0.005
#: After this many requests in a row without an answer, wireguard-go counts as hung.
_MAX_TIMEOUTS = 4


def why_unavailable() -> str:
    """Returns why this host cannot run WireGuard, and what to do; empty if it can."""
    if kernel_has_wireguard():
        return ""
    if find_program(_PROGRAM) is None:
        return "its kernel has no WireGuard: install the package wireguard-go"
    if not strict_path.exists(tunnel.TUN_CLONE_DEVICE):
        return f"its kernel has neither WireGuard nor {tunnel.TUN_CLONE_DEVICE}: use another kernel"
    return ""


class Device:
    """Creates, configures and removes this host's WireGuard device, in the kernel or through wireguard-go. Its
    name and its network namespace are derived from the daemon's run directory.
    """

    def __init__(self, run_dir: Path) -> None:
        self.namespace = run_dir / "wireguard.netns"
        # wireguard-go names its socket after the device, in one directory for all network namespaces.
        self.name = "pswwg" + hashlib.sha256(os.fsencode(run_dir)).hexdigest()[:8]
        self._uapi = UapiDevice(self.name)
        #: The process of wireguard-go at the last `ensure`; None with the kernel's device.
        self.pid: int | None = None
        self._timeouts = 0

    @property
    def exists(self) -> bool:
        """Whether the tunnel's network namespace exists. An earlier daemon may have created it."""
        return strict_path.exists(self.namespace)

    def ensure(self) -> bool:
        """Creates the WireGuard device, or starts wireguard-go, unless the device works already. Returns whether
        the device is new, and so has no configuration.
        """
        self.pid = self._uapi.pid()
        kind = tunnel.device_kind(self.namespace, self.name)
        if kind == "wireguard" or (kind == "tun" and self.pid is not None):
            return False
        self._end_process()
        if kernel_has_wireguard():
            tunnel.create_kernel_device(self.namespace, self.name)
        else:
            self.pid = self._start_process()
        return True

    def set_link(self, mtu: int, addrs: frozenset[str] | None) -> None:
        """Brings the WireGuard device up with this MTU, and sets its addresses unless ``addrs`` is None."""
        with entered(str(self.namespace)):
            tunnel.set_link(self.name, mtu, addrs)

    def set_forwarding(self, forwards: bool) -> None:
        """Turns IP forwarding between the WireGuard device's peers on or off. A manager needs it to relay packets
        for hosts behind NAT. ICMP redirects are always turned off, as there is no shorter path.
        """
        with entered(str(self.namespace)):
            for device, name, value in (
                ("all", "send_redirects", "0"),
                (self.name, "send_redirects", "0"),
                (self.name, "forwarding", str(int(forwards))),
            ):
                if read_setting(device, name) != value:
                    write_setting(device, name, value)

    def read(self) -> DeviceStatus:
        """Returns the device's public key and port, and its peers with their handshake times and byte counters.
        Kills a wireguard-go that keeps failing to answer, so that the next `ensure` replaces it.
        """
        try:
            with entered(str(self.namespace)):
                status = self._client().read()
        except TimeoutError:
            self._timeouts += 1
            if self.pid is None or self._timeouts < _MAX_TIMEOUTS:
                raise
            self._timeouts = 0
            self._end_process()
            raise OverlayError(f"{_PROGRAM} did not answer, and was killed") from None
        self._timeouts = 0
        return status

    def change(self, change: DeviceChange) -> None:
        """Applies a change of the device's private key, port and peers."""
        with entered(str(self.namespace)):
            self._client().change(change)

    def remove(self) -> None:
        """Ends wireguard-go, and removes the device and its network namespace, as far as they exist."""
        self._end_process()
        tunnel.remove_namespace(self.namespace, self.name)
        self._uapi.path.unlink(missing_ok=True)

    def _client(self) -> KernelWireguardDevice | UapiDevice:
        return KernelWireguardDevice(self.name) if self.pid is None else self._uapi

    def _start_process(self) -> int:
        """Starts wireguard-go, moves its TUN device into the tunnel's network namespace, and returns its process
        ID. The process runs in the host's namespace, where its UDP socket stays.

        wireguard-go notices within a second that the device is up. It could be given a device that is up already,
        but its releases differ in the flags that they expect of such a device.
        """
        program = find_program(_PROGRAM)
        if program is None:
            raise OverlayError(why_unavailable())
        process = start_detached([program, "--foreground", self.name], ())
        deadline_s = time.monotonic() + _TIMEOUT_S
        while self._uapi.pid() is None:
            if process.poll() is not None or time.monotonic() > deadline_s:
                process.kill()
                raise OverlayError(f"{program} did not start: exit code {process.wait()}")
            time.sleep(_POLL_S)
        tunnel.move_device(self.namespace, self.name)
        return process.pid

    def _end_process(self) -> None:
        pid, self.pid = self._uapi.pid(), None
        if pid is None:
            return
        with suppress(ProcessLookupError), open(linux_calls.pidfd_open(pid), "rb", buffering=0) as process:
            linux_calls.pidfd_send_signal(process.fileno(), signal.SIGKILL)
            ended = select.poll()
            ended.register(process, select.POLLIN)
            ended.poll(_TIMEOUT_S * 1000)
