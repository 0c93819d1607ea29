"""UDP clients that keep their source port while a published port gets other targets."""

import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from support.env import wait_until
from support.mesh_net import Server, ask, put_egress_bridge
from support.mesh_world import HOSTS, A, B, World
from support.overlay_net import Space

pytestmark = pytest.mark.integration_netns

#: The clients: one outside, a host itself, its container, and a container of another host.
WAYS = {
    "outside": ("switch", HOSTS[0]),
    "outside, by a host without the task": ("switch", HOSTS[2]),
    "the host": ("one", HOSTS[0]),
    "the host, by its loopback": ("one", "127.0.0.1"),
    "its container": ("c", HOSTS[2]),
    "another host's container": ("c", HOSTS[0]),
    "another host": ("three", HOSTS[0]),
}
A_ONLY, B_ONLY = {A: ("n1", True)}, {B: ("n2", True)}
ONLY_UDP, OTHER_TARGET, OTHER_PORT = [("udp", 5300, 80)], [("udp", 5300, 81)], [("tcp", 8080, 80)]


class Senders:
    """One client for each of `WAYS`, with a source port that it keeps."""

    def __init__(self, world: World) -> None:
        self._spaces: dict[str, Space] = {"switch": world.net.switch, "one": world.one, "three": world.three}
        self._spaces["c"] = world.c

    def ask(self, timeout_s: float = 2.0) -> dict[str, str]:
        """Returns who answers each of them."""

        def one(number: int, place: str, addr: str) -> str:
            source = 4500 + number
            return ask(self._spaces[place], addr, 5300, kind="udp", source=source, timeout_s=timeout_s)[0]

        with ThreadPoolExecutor() as pool:
            asked = {name: pool.submit(one, number, *way) for number, (name, way) in enumerate(WAYS.items())}
        return {name: answer.result() for name, answer in asked.items()}


@pytest.fixture
def senders(world: World) -> Iterator[Senders]:
    """The clients, which exist before the port is published."""
    for host in world.net.hosts:
        # A busy machine may take longer from one packet to the next than the kernel's 30 s.
        host.sh("sh", "-c", "echo 600 > /proc/sys/net/netfilter/nf_conntrack_udp_timeout")
    world.update(A_ONLY, OTHER_PORT)
    made = Senders(world)
    assert set(made.ask(0.2).values()) == {"error"}
    yield made
    world.update(A_ONLY, [])  # the kernel forgets their flows


def test_udp_clients_from_before_the_port_was_published_are_answered(world: World, senders: Senders) -> None:
    # First without a ready task, as a service begins.
    world.update({A: ("n1", False)}, ONLY_UDP)
    assert set(senders.ask(0.2).values()) == {"error"}
    world.update(A_ONLY, ONLY_UDP)
    assert set(senders.ask().values()) == {"a"}


def test_udp_clients_follow_a_service_when_its_tasks_move(world: World, senders: Senders) -> None:
    world.update(A_ONLY, ONLY_UDP)
    assert set(senders.ask().values()) == {"a"}
    world.update({}, [])  # the service is removed, and made again
    assert set(senders.ask(0.2).values()) == {"error"}
    world.update(B_ONLY, ONLY_UDP)
    assert set(senders.ask().values()) == {"b"}, "on another host"
    world.update({}, ONLY_UDP)  # scaled to 0, and back
    assert set(senders.ask(0.2).values()) == {"error"}
    world.update(A_ONLY, ONLY_UDP)
    assert set(senders.ask().values()) == {"a"}
    world.update(A_ONLY, OTHER_TARGET)
    assert set(senders.ask().values()) == {"private"}


def test_udp_clients_that_began_while_the_rules_were_missing_are_answered_later(
    world: World, senders: Senders
) -> None:
    """This happens when the host's firewall is reloaded."""
    world.update(A_ONLY, ONLY_UDP)
    world.one.tell("reconcile")
    # The table is back within milliseconds, so the client has to start before it is removed.
    late = [sys.executable, "-c", _SENDER, HOSTS[0], "5300"]
    with subprocess.Popen(world.net.switch.inside(*late), stdout=subprocess.PIPE, text=True) as sender:
        assert sender.stdout is not None
        assert sender.stdout.readline() == "sending\n"
        for _ in range(5):
            world.one.sh("nft", "flush", "ruleset")
            wait_until(lambda: "udp_5300" in world.one.sh("nft", "list", "ruleset"), 5, "it is back")
        assert sender.stdout.readline() == "every port was answered\n"


#: Sends continuously from new ports, and keeps each until it was answered.
_SENDER = """
import select, socket, sys, time
to, waiting, end = (sys.argv[1], int(sys.argv[2])), [], time.monotonic() + 2
print("sending", flush=True)
while waiting or time.monotonic() < end:
    if time.monotonic() < end:
        waiting.append(socket.socket(type=socket.SOCK_DGRAM))
    for each in waiting:
        try:
            each.sendto(b"x", to)
        except OSError:
            pass
    answered = select.select(waiting, [], [], 0.01)[0]
    for each in answered:
        try:
            each.recv(99); each.close(); waiting.remove(each)
        except OSError:
            pass
    if time.monotonic() > end + 10:
        sys.exit(f"{len(waiting)} are not answered")
print("every port was answered", flush=True)
"""


def test_a_reused_address_reaches_the_new_task(world: World, senders: Senders) -> None:
    """Other hosts use the task's address on the network, its own host the one on the egress bridge, which may
    change."""
    world.update(A_ONLY, ONLY_UDP)
    assert set(senders.ask().values()) == {"a"}
    with ExitStack() as stack:
        heir = world.net.container(world.one, "10.50.0.21")
        stack.callback(world.net.remove, heir)
        put_egress_bridge(heir, world.one, "172.18.0.21")
        stack.callback(Server(heir, "heir", 80).stop)
        world.update({}, ONLY_UDP)
        world.one.tell("introduce", [f"task-{A}-n1", A, "172.18.0.21"])
        stack.callback(world.introduce)
        world.update(A_ONLY, ONLY_UDP)
        assert set(senders.ask().values()) == {"heir"}
