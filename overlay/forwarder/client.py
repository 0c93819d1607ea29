"""The client of the UDP forwarder, the process that does VXLAN for a kernel that cannot. It reaches the forwarder
of the calling thread's network namespace. Blocking.

The forwarder needs no supervisor of its own. Its devices vanish when it ends, the kernel reports that, and the
pass that recreates them starts another forwarder. A forwarder that does not answer is killed, with the same
result.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.forwarder import control
from pyswarm.overlay.types.tap import TapParams

TIMEOUT_S = 10.0
_START_TIMEOUT_S = 30.0


class _NotRunning(OverlayError):
    def __init__(self) -> None:
        super().__init__("the UDP forwarder has ended")


def devices() -> dict[int, TapParams]:
    """Returns the settings of each TAP device of the forwarder (the process that does VXLAN in userspace) by
    interface index. The result is empty if no forwarder runs. When it returns, the forwarder has closed the UDP
    ports that only deleted devices used.
    """
    try:
        found = _ask("devices")
    except _NotRunning:
        return {}
    return {index: TapParams(vni, addr, port, link_index=0) for index, vni, addr, port in found}


def create(name: str, params: TapParams, mac: str) -> None:
    """Asks the forwarder (the process that does VXLAN in userspace) to create a TAP device, and starts the
    forwarder if necessary. With an empty ``mac``, the kernel chooses the MAC. Raises OverlayError.
    """
    request = ("create", name, params.vni, params.local, params.port, mac)
    try:
        _ask(*request)
    except _NotRunning:
        _start()
        _ask(*request)


def fdb(index: int) -> dict[str, str]:
    """Returns the forwarding table (FDB) of a TAP device: the address of the remote host for each MAC. Raises
    OverlayError.
    """
    return dict(_ask("fdb", index))


def change_fdb(index: int, entries: Mapping[str, str | None]) -> None:
    """Changes the forwarding table (FDB) of a TAP device. ``entries`` has the address of the remote host for each
    MAC, or None to remove that MAC. Raises OverlayError.
    """
    _ask("change fdb", index, entries)


def _ask(*request: object) -> Any:
    """Sends one request to the forwarder (the process that does VXLAN in userspace), and returns its result. Kills
    a forwarder that does not answer in time. Raises OverlayError.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(TIMEOUT_S)
        if connection.connect_ex(control.ADDRESS) or (pid := control.trusted_pid(connection)) is None:
            raise _NotRunning
        try:
            control.send(connection, request)
            reply = control.receive(connection)
        except TimeoutError:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            raise OverlayError(f"the UDP forwarder did not answer for {TIMEOUT_S:g} s, and was killed") from None
        except (OSError, ValueError) as exc:
            raise _NotRunning from exc
    if "error" in reply:
        raise OverlayError(f"the UDP forwarder failed: {reply['error']}")
    return reply["result"]


def _start() -> None:
    try:
        started = subprocess.run(
            [sys.executable, "-P", "-m", "pyswarm.overlay.forwarder"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            cwd="/",
            start_new_session=True,
            timeout=_START_TIMEOUT_S,
            check=True,
        )
    except (OSError, subprocess.SubprocessError) as exc:
        raise OverlayError(f"cannot start the UDP forwarder: {exc}") from exc
    if lines := started.stderr.strip().splitlines():
        raise OverlayError(f"cannot start the UDP forwarder: {lines[-1]}")
