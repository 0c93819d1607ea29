"""This host's WireGuard device: the kernel's, or else that of wireguard-go. Blocking; raises OSError or
OverlayError. Both outlive the daemon."""

import hashlib
import os
import select
import signal
import time
from contextlib import suppress
from pathlib import Path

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


def why_unavailable() -> str:
    """Returns why this host cannot run WireGuard, and what to do; empty if it can."""
    if kernel_has_wireguard():
        return ""
    if find_program(_PROGRAM) is None:
        return "its kernel has no WireGuard: install the package wireguard-go"
    if not os.path.exists(tunnel.TUN_CLONE_DEVICE):
        return f"its kernel has neither WireGuard nor {tunnel.TUN_CLONE_DEVICE}: use another kernel"
    return ""


class Device:
    """The device of the daemon with this run directory."""

    def __init__(self, run_dir: Path) -> None:
        self.namespace = run_dir / "wireguard.netns"
        # wireguard-go names its socket after the device, in one directory for all network namespaces.
        self.name = "pswwg" + hashlib.sha256(os.fsencode(run_dir)).hexdigest()[:8]
        self._uapi = UapiDevice(self.name)
        #: The process of wireguard-go at the last `ensure`; None with the kernel's device.
        self.pid: int | None = None

    @property
    def exists(self) -> bool:
        """Whether the namespace is there, also from an earlier daemon."""
        return self.namespace.exists()

    def ensure(self) -> bool:
        """Makes the device unless it runs. Returns whether it was made, and so is without configuration."""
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
        """See `tunnel.set_link`."""
        with entered(str(self.namespace)):
            tunnel.set_link(self.name, mtu, addrs)

    def set_forwarding(self, forwards: bool) -> None:
        """Lets packets from one peer pass to another, or not. Redirects are off, as there is no shorter way."""
        with entered(str(self.namespace)):
            for device, name, value in (
                ("all", "send_redirects", "0"),
                (self.name, "send_redirects", "0"),
                (self.name, "forwarding", str(int(forwards))),
            ):
                if read_setting(device, name) != value:
                    write_setting(device, name, value)

    def read(self) -> DeviceStatus:
        """Returns the configuration and the counters."""
        with entered(str(self.namespace)):
            return self._client().read()

    def change(self, change: DeviceChange) -> None:
        """Applies a change of the configuration."""
        with entered(str(self.namespace)):
            self._client().change(change)

    def remove(self) -> None:
        """Removes the process, the device and the namespace, as far as they exist."""
        self._end_process()
        tunnel.remove_namespace(self.namespace, self.name)
        self._uapi.path.unlink(missing_ok=True)

    def _client(self) -> KernelWireguardDevice | UapiDevice:
        return KernelWireguardDevice(self.name) if self.pid is None else self._uapi

    def _start_process(self) -> int:
        """Starts wireguard-go in the host's namespace, where its UDP socket stays, and moves its TUN device.

        It notices within a second that the device is up. It could be given a device that is up already, but its
        releases differ in the flags that they expect of one.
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
        with suppress(ProcessLookupError), open(os.pidfd_open(pid), "rb", buffering=0) as process:
            signal.pidfd_send_signal(process.fileno(), signal.SIGKILL)
            ended = select.poll()
            ended.register(process, select.POLLIN)
            ended.poll(_TIMEOUT_S * 1000)
