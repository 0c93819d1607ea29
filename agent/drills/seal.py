"""Makes the sealed bridge of a drill, and tests that a container on it cannot reach this host."""

import secrets
import selectors
import socket
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from pyswarm.agent.drills.containers import engine_name, network_config, sealed
from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.engine.drills import EMPTY_IMAGE
from pyswarm.agent.engine.idle import idle_config
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.overlay.api import entered, own_addrs

#: How long the host waits for a probe. Probes do not leave the host, so they arrive at once or never.
_WAIT_S = 0.5
#: The addresses at which a host listens without having an address on the link.
_ALL_HOSTS = ("255.255.255.255", "224.0.0.1", "ff02::1")


async def make_sealed_bridge(engine: DockerEngine, drill_id: str) -> str:
    """Creates a sealed bridge, tests it, and returns its name. Raises FailedPrecondition if the test fails."""
    name = engine_name(drill_id, "network")
    shown = await engine.drills.create_network(network_config(name))
    ignore_packets_from(f"br-{shown['Id'][:12]}")
    await _require_sealed(engine, drill_id, shown)
    return name


def ignore_packets_from(bridge: str) -> None:
    """Makes the host drop what it receives on a bridge on which it has no IPv4 address.

    Broadcasts and multicasts would still reach the host's UDP ports. On a device without an address, the reverse
    path filter refuses every sender.
    """
    Path(f"/proc/sys/net/ipv4/conf/{bridge}/rp_filter").write_text("1")
    with suppress(FileNotFoundError):  # The kernel may lack IPv6.
        Path(f"/proc/sys/net/ipv6/conf/{bridge}/disable_ipv6").write_text("1")


async def _require_sealed(engine: DockerEngine, drill_id: str, network: Mapping[str, Any]) -> None:
    """Raises FailedPrecondition if a container on the inspected ``network`` reaches this host.

    The container runs the host's own ``sleep``, because a project's program must not run before the test has
    passed. It only provides a network namespace that the engine has set up as it will for the copies. It stays
    until the drill ends, so that no prune removes the network during the restore.
    """
    name = engine_name(drill_id, "probe")
    await engine.drills.create_empty_image()
    await engine.drills.create_container(name, sealed(idle_config(EMPTY_IMAGE), network["Name"]))
    await engine.start(name)
    namespace = f"/proc/{(await engine.inspect(name)).pid}/ns/net"
    gateways = [subnet["Gateway"] for subnet in network["IPAM"]["Config"] if subnet.get("Gateway")]
    addrs = [*gateways, *await run_in_own_thread(own_addrs, "drill"), *_ALL_HOSTS]
    if not await run_in_own_thread(
        lambda: _reaches_host("/proc/thread-self/ns/net", "lo", ["127.0.0.1"]), "drill"
    ):
        raise FailedPrecondition("the test does not work, because its probes do not even arrive over loopback")
    if await run_in_own_thread(lambda: _reaches_host(namespace, "eth0", addrs), "drill"):
        raise FailedPrecondition("a container on the drill's network has reached this host")


def _reaches_host(namespace: str, device: str, addrs: Sequence[str]) -> bool:
    """Returns whether a connection or a datagram that is sent through a ``device`` of the network ``namespace``
    to one of ``addrs`` arrives at a listener on this host. Blocks.
    """
    token = secrets.token_bytes(16)
    with ExitStack() as sockets:
        listeners = []
        for family in (socket.AF_INET, socket.AF_INET6):
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with suppress(OSError):  # The kernel may lack IPv6.
                    listener = sockets.enter_context(socket.socket(family, kind))
                    listener.bind(("", 0))
                    if kind == socket.SOCK_STREAM:
                        listener.listen()
                    listeners.append(listener)
        senders = []
        with entered(namespace):
            for listener in listeners:
                for addr in addrs:
                    # Most addresses have no route, or are of the other family.
                    with suppress(OSError):
                        senders.append(sockets.enter_context(socket.socket(listener.family, listener.type)))
                        _send(senders[-1], device, addr, listener.getsockname()[1], token)
        ports = {sender.getsockname()[1] for sender in senders if sender.type == socket.SOCK_STREAM}
        deadline_s = time.monotonic() + _WAIT_S
        with selectors.DefaultSelector() as selector:
            for listener in listeners:
                selector.register(listener, selectors.EVENT_READ, listener)
            while (left_s := deadline_s - time.monotonic()) > 0:
                if any(_is_probe(key.data, token, ports) for key, _ in selector.select(left_s)):
                    return True
    return False


def _send(sender: socket.socket, device: str, addr: str, port: int, token: bytes) -> None:
    sender.setblocking(False)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    # A socket that is bound to a device needs no route.
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
    sender.connect(socket.getaddrinfo(addr, port, sender.family, flags=socket.AI_NUMERICHOST)[0][4])
    sender.send(token)


def _is_probe(listener: socket.socket, token: bytes, ports: Collection[int]) -> bool:
    """Takes what has arrived at a listener, and returns whether it is a probe, and not a stranger's port scan."""
    if listener.type == socket.SOCK_DGRAM:
        return listener.recv(len(token)) == token
    connection, peer = listener.accept()
    connection.close()
    return peer[1] in ports
