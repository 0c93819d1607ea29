"""An encrypted network between two hosts, with a real WireGuard: wireguard-go unless the kernel has one."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.env import wait_until
from support.overlay_net import NETWORK, VXLAN, Net, OverlayHost, state, three_hosts

from pyswarm.overlay.wireguard.device import Device
from pyswarm.overlay.wireguard.uapi import UapiDevice

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

ENCRYPTED = {**NETWORK, "mtu": 1370, "transport": "encrypted"}
A, B = "10.50.0.2", "10.50.0.3"
_ECHO = """
import socket
echo = socket.socket(type=socket.SOCK_DGRAM)
echo.bind(("", 90))
print(flush=True)
while True:
    echo.sendto(*echo.recvfrom(2000))
"""
#: Sends 200 packets a second until its input ends, then prints how many were sent and how many came back.
_LOAD = """
import contextlib, select, socket, sys
client = socket.socket(type=socket.SOCK_DGRAM)
client.setsockopt(socket.SOL_SOCKET, 33, 1 << 24)  # SO_RCVBUFFORCE: the answers are counted at the end
sent = received = 0
while not select.select([sys.stdin], [], [], 0.005)[0]:
    sent += bool(client.sendto(bytes(1300), (sys.argv[1], 90)))
    if sent == 20:
        print(flush=True)
client.settimeout(2)
with contextlib.suppress(TimeoutError):
    while received < sent:
        received += bool(client.recv(2000))
print(sent, received)
"""


class Pair:
    """Two hosts with a container each."""

    def __init__(self, net: Net, directory: Path) -> None:
        self.hosts = self.one, self.two = net.hosts[:2]
        self.directories = {host: directory / host.node_id for host in self.hosts}
        self.a, self.b = net.container(self.one, A), net.container(self.two, B)

    def start(self, host: OverlayHost) -> None:
        """Starts a host's overlay, and attaches it."""
        host.start(directory=self.directories[host])
        host.tell("attach", ENCRYPTED)

    def device(self, host: OverlayHost) -> UapiDevice:
        """Returns the host's wireguard-go."""
        return UapiDevice(Device(self.directories[host]).name)

    def state(self) -> dict[str, Any]:
        """Returns what managers would store."""
        made = state({A: "n1", B: "n2"}, ("n1", "n2"))
        for number, (node, host) in enumerate(zip(made["nodes"], self.hosts, strict=True), 1):
            node.update(mesh_index=number, wireguard_key=host.tell("key"), underlay_addr=host.addr)
        return {**made, "networks": [ENCRYPTED]}

    def publish(self) -> None:
        """Tells both hosts."""
        made = self.state()
        for host in self.hosts:
            host.tell("update", made)

    def talks(self) -> bool:
        """Whether a packet of full size is answered."""
        return " 0% packet loss" in self.a.sh("busybox", "ping", "-c1", "-W1", "-s1342", B, ok=False)

    @contextmanager
    def load(self) -> Iterator[list[int]]:
        """Sends packets meanwhile. Afterwards the list has how many were sent and how many were answered."""
        counts: list[int] = []
        with subprocess.Popen(self.b.inside(sys.executable, "-c", _ECHO), stdout=subprocess.PIPE) as echo:
            try:
                assert echo.stdout is not None
                echo.stdout.readline()
                argv = self.a.inside(sys.executable, "-c", _LOAD, B)
                with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
                    assert client.stdout is not None
                    client.stdout.readline()
                    yield counts
                    counts += map(int, client.communicate()[0].split())
            finally:
                echo.kill()


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with three_hosts() as net:
        made = Pair(net, tmp_path_factory.mktemp("wireguard"))
        try:
            for host in made.hosts:
                made.start(host)
            yield made
        finally:
            for host, directory in made.directories.items():
                host.stop(signal.SIGKILL)
                Device(directory).remove()


@pytest.fixture
def pair(started: Pair) -> Pair:
    started.publish()
    wait_until(started.talks, 20, "the containers talk")
    return started


def follow_new_key(pair: Pair, old: str) -> None:
    """Publishes the first host's next key, and waits until it is in use."""
    wait_until(lambda: pair.one.tell("key") != old, 20, "there is a new key")
    assert pair.talks(), "the old key works until the swarm has the new one"
    pair.publish()
    file = pair.directories[pair.one] / "key"
    wait_until(lambda: file.stat().st_size == 32, 20, "the old key is erased")
    wait_until(pair.talks, 20, "the containers talk with the new key")


def test_rotation_under_load_loses_no_packet(pair: Pair) -> None:
    old = pair.one.tell("key")
    with pair.load() as counts:
        pair.one.tell("rotate")
        follow_new_key(pair, old)
        if pair.device(pair.two).pid():
            wait_until(lambda: old not in pair.device(pair.two).read().peers, 20, "the peer drops the old key")
        assert pair.talks()
    assert counts[0] == counts[1]


def test_a_host_whose_clock_was_set_back_takes_a_new_key(pair: Pair) -> None:
    old, in_an_hour = pair.one.tell("key"), time.time() + 3600
    os.utime(pair.directories[pair.one] / "key", (in_an_hour, in_an_hour))
    follow_new_key(pair, old)


def test_a_restart_of_the_daemon_loses_no_packet(pair: Pair) -> None:
    key, pid = pair.one.tell("key"), pair.device(pair.one).pid()
    with pair.load() as counts:
        pair.one.stop(signal.SIGKILL)
        pair.start(pair.one)
        pair.publish()
        pair.one.tell("reconcile")
    assert counts[0] == counts[1]
    assert (pair.one.tell("key"), pair.device(pair.one).pid()) == (key, pid)


def test_wireguard_go_is_restarted_when_killed_under_load(pair: Pair) -> None:
    device, vxlan = pair.device(pair.one), pair.one.ip("-br", "link", "show", VXLAN)
    if (pid := device.pid()) is None:
        pytest.skip("this kernel has WireGuard")
    with pair.load():
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: device.pid() not in (None, pid), 20, "it runs again")
        wait_until(pair.talks, 20, "the containers talk again")
    assert pair.one.ip("-br", "link", "show", VXLAN) == vxlan


@pytest.mark.long
def test_wireguard_go_is_replaced_when_it_hangs(pair: Pair) -> None:
    device = pair.device(pair.one)
    if (pid := device.pid()) is None:
        pytest.skip("this kernel has WireGuard")
    os.kill(pid, signal.SIGSTOP)
    wait_until(lambda: device.pid() not in (None, pid), 60, "another process runs")
    wait_until(pair.talks, 20, "the containers talk again")


def test_a_host_whose_address_changes_is_reached_at_the_new_one(pair: Pair) -> None:
    pair.two.ip("addr", "del", f"{pair.two.addr}/24", "dev", "eth0")
    pair.two.addr = "192.168.7.22"
    pair.two.ip("addr", "add", f"{pair.two.addr}/24", "dev", "eth0")
    pair.two.tell("move", pair.two.addr)
    pair.publish()
    wait_until(pair.talks, 20, "the containers talk again")


def test_a_removed_host_is_no_peer_any_more(pair: Pair) -> None:
    without = pair.state()
    del without["nodes"][0]
    pair.two.tell("update", without)
    wait_until(lambda: pair.two.tell("metric", "pyswarm_wireguard_peers") == 0, 20, "the peer is gone")
    assert not pair.talks()


def test_leaving_removes_the_tunnel_and_the_key(pair: Pair) -> None:
    pair.one.tell("leave mesh")
    assert not list(pair.directories[pair.one].iterdir())
    assert not pair.device(pair.one).path.exists()
    assert not pair.one.sh("ss", "-Hul", "sport", "=", ":4790")
    wait_until(lambda: not pair.one.ip("link", "show", "type", "vxlan"), 20, "the devices are gone")
