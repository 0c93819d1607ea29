"""The hosts of `mesh_world` with a real WireGuard, and faults for them."""

import signal
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from pyswarm.overlay.linux.ping import checksum
from pyswarm.overlay.types import names
from pyswarm.overlay.wireguard.device import Device
from support.env import wait_until
from support.mesh_net import ask, mesh_state
from support.mesh_world import CLIENT, HOSTS, NODES, PORTS, B, World
from support.outside import PYTHON
from support.overlay_net import NETWORK, OverlayHost, Space, state, three_hosts

EGRESS_ADDR = "172.18.0.9"
_CAPTURE = """
import select, socket, sys
tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0); tap.bind(("eth0", 3)); print(flush=True)
frames = []
while tap in select.select([tap, sys.stdin], [], [])[0]:
    frames.append(tap.recv(1 << 16))
print(b"".join(frames).hex())
"""


@contextmanager
def encrypted_world(directory: Path) -> Iterator[World]:
    """Yields three hosts with running overlays that can use WireGuard. Each host has its files below
    ``directory``, by its ID, and a default route on which leaked packets would leave.
    """
    with three_hosts() as net:
        world = World(net)
        try:
            for host in net.hosts:
                (directory / host.node_id).mkdir()
                host.start(directory=directory / host.node_id)
                host.ip("route", "add", "default", "via", CLIENT)
                host.sh("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/eth0/rp_filter")
            world.introduce()
            yield world
        finally:
            for server in world.servers:
                server.stop()
            for host in net.hosts:
                host.stop(signal.SIGKILL)
                Device(directory / host.node_id).remove()


def publish(world: World, mode: str, others: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Publishes the task on host 2. ``mode`` says what is encrypted: nothing (``clear``), the ``network`` or the
    ``swarm``. ``others`` has the node for each further address on the network. Returns the state."""
    made = mesh_state({B: ("n2", True)}, [*PORTS, ("tcp", 8082, 82), ("udp", 8082, 82)], NODES)
    made["networks"] = [{**NETWORK, "transport": "encrypted"} if mode == "network" else NETWORK]
    made["endpoints"] += state(dict(others or {}))["endpoints"]

    def has_keys() -> bool:
        for node, host in zip(made["nodes"], world.net.hosts, strict=True):
            node.update(encrypted=mode == "swarm", wireguard_key="" if mode == "clear" else host.tell("key"))
        for host in world.net.hosts:
            host.tell("update", made)
        return mode == "clear" or all(node["wireguard_key"] for node in made["nodes"])

    def has_devices() -> bool:
        wanted = {"clear": [True, False], "network": [True, True], "swarm": [False, True]}[mode]
        return all([name in host.ip("link") for name in names.DEVICES] == wanted for host in world.net.hosts)

    wait_until(has_keys, 20, "the hosts have keys")
    wait_until(has_devices, 20, "the hosts have their devices")
    for host in world.net.hosts:
        host.tell("reconcile")
    wait_until(lambda: all(ask(world.net.switch, a, 8080)[0] == "b" for a in HOSTS), 20, "the port answers")
    return made


@contextmanager
def without_firewall(*hosts: OverlayHost) -> Iterator[None]:
    """Flushes all rules of these hosts, whose overlays cannot repair them meanwhile."""
    with ExitStack() as stack:
        for host in hosts:
            host.signal(signal.SIGSTOP)
            stack.callback(host.signal, signal.SIGCONT)
            saved = host.sh("iptables-save")
            stack.callback(subprocess.run, host.inside("iptables-restore"), input=saved, text=True, check=True)
            host.sh("sh", "-ec", "iptables -F; iptables -t nat -F; iptables -P FORWARD ACCEPT; nft flush ruleset")
        yield


@contextmanager
def running(space: Space, program: str, *argv: str) -> Iterator[Callable[[], str]]:
    """Runs Python source code in a namespace during the block, and yields a function that reads the next line of
    its output.
    """
    with subprocess.Popen(space.inside(*PYTHON, program, *argv), stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline
        finally:
            process.kill()


@contextmanager
def captured(space: Space) -> Iterator[bytearray]:
    """Captures the frames that pass ``eth0`` during the block. The yielded buffer is filled when the block
    ends.
    """
    frames = bytearray()
    argv = space.inside(*PYTHON, _CAPTURE)
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield frames
        frames += bytes.fromhex(process.communicate()[0])


def vxlan_frame(vni: int, source: tuple[str, str], destination: tuple[str, str], port: int) -> bytes:
    """Returns a frame with a datagram for ``port``. Both ends are (MAC, address)."""
    header = struct.pack("!BBHIBBH", 0x45, 0, 29, 0, 64, socket.IPPROTO_UDP, 0)
    header += socket.inet_aton(source[1]) + socket.inet_aton(destination[1])
    header = header[:10] + checksum(header).to_bytes(2, "big") + header[12:]
    macs = bytes.fromhex((destination[0] + source[0]).replace(":", ""))
    datagram = struct.pack("!4Hc", 7, port, 9, 0, b"x")
    return struct.pack("!II", 1 << 27, vni << 8) + macs + b"\x08\x00" + header + datagram
