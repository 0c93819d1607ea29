"""The forwarder: a process that does VXLAN in userspace, usually for a kernel that cannot.

It forks into the background, and outlives the daemon. It ends shortly after its last device is gone. It imports
little, as it must start quickly after a crash.
"""

import contextlib
import os
import socket
import sys
from typing import Any

from pyswarm.overlay.forwarder import control
from pyswarm.overlay.forwarder.switch import Switch

#: How long the forwarder stays without a device before it ends. This is longer than it takes to replace a device.
_IDLE_TIMEOUT_S = 2.0
#: The timeout of a control request. It is short, as no frame is forwarded while a request is read.
_REQUEST_TIMEOUT_S = 2.0


def _mac_bytes(text: str) -> bytes:
    return bytes.fromhex(text.replace(":", ""))


def _execute(switch: Switch, request: object) -> Any:
    """Carries out one request to the userspace VXLAN forwarder, and returns its result. A request lists the TAP
    devices, creates one, or reads or changes a device's FDB. Raises ValueError or OSError.
    """
    switch.forget_deleted()
    match request:
        case ["devices"]:
            return [[index, tap.vni, *tap.local] for index, tap in switch.taps.items()]
        case ["create", str(name), int(vni), str(addr), int(port), str(mac)]:
            switch.create(name, vni, (addr, port), _mac_bytes(mac))
        case ["fdb", int(index)]:
            fdb = switch.taps[index].fdb if index in switch.taps else {}
            return {mac.hex(":"): host for mac, (host, _) in fdb.items()}
        case ["change fdb", int(index), dict(entries)]:
            if index not in switch.taps:
                raise ValueError("the device was deleted")
            by_mac = {_mac_bytes(mac): host for mac, host in entries.items()}
            switch.change_fdb(switch.taps[index], by_mac)
        case _:
            raise ValueError("unknown request")
    return None


def _serve(switch: Switch, listener: socket.socket) -> None:
    """Accepts one connection on the forwarder's control socket, and answers its request if the peer has the same
    user and PID namespace as this process.
    """
    with contextlib.suppress(OSError), listener.accept()[0] as connection:
        if control.trusted_pid(connection) is None:
            return
        connection.settimeout(_REQUEST_TIMEOUT_S)
        try:
            reply = {"result": _execute(switch, control.receive(connection))}
        except (OSError, ValueError) as exc:
            reply = {"error": str(exc)}
        control.send(connection, reply)


def main() -> None:
    """Runs the userspace VXLAN forwarder: forks into the background, listens on the control socket, and forwards
    frames until it has had no TAP device and no request for two seconds.

    The process that started it reads standard error until that is closed, to learn whether the start has
    succeeded.
    """
    if os.fork():
        return
    listener = socket.socket(socket.AF_UNIX)
    try:
        listener.bind(control.ADDRESS)
    except OSError as exc:
        sys.exit(f"cannot listen on @{control.ADDRESS[1:]}: {exc.strerror}; 'ss -xlp' shows who does")
    listener.listen()
    listener.setblocking(False)
    os.dup2(sys.stdout.fileno(), sys.stderr.fileno())
    switch = Switch()
    switch.watch(listener.fileno(), lambda: _serve(switch, listener))
    while switch.poll(None if switch.taps else _IDLE_TIMEOUT_S):
        pass


if __name__ == "__main__":
    main()
