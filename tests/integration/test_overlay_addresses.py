"""An address that passes to a container with another MAC, and one that two machines have at once."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.env import require_binary, require_root, wait_until
from support.overlay_net import NETWORK, Net, Space, state, three_hosts

from pyswarm.overlay.linux.arp import rival_mac
from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

NEAR, FAR, REUSED = "10.50.0.11", "10.50.0.12", "10.50.0.50"
NEW_MAC = "02:11:22:33:44:55"


@pytest.fixture
def net() -> Iterator[Net]:
    require_root()
    require_binary("nft", "busybox")
    with three_hosts() as made:
        yield made


def pings(container: Space, addr: str) -> bool:
    return " 0% packet loss" in container.sh("busybox", "ping", "-c", "1", "-W", "1", addr, ok=False)


@pytest.mark.parametrize("transport", ["vxlan", "routed"])
def test_containers_of_all_hosts_reach_the_new_holder_at_once(net: Net, transport: str) -> None:
    network = NETWORK | {"transport": transport}
    one, two, _ = net.hosts
    askers = [net.container(one, NEAR), net.container(two, FAR)]
    holder = net.container(one, REUSED)

    def update(**changed: Any) -> None:
        what = state({NEAR: "n1", FAR: "n2", REUSED: "n1"}, ("n1", "n2"))
        what["endpoints"][-1] |= changed
        what["nodes"] = [node | {"mesh_index": index} for index, node in enumerate(what["nodes"], 1)]
        for host in (one, two):
            host.tell("update", what | {"networks": [network]})

    for host in (one, two):
        host.start()
    update()
    for host in (one, two):
        host.tell("attach", network)
    if transport == "routed":
        wait_until(lambda: f"{REUSED} : {one.addr}" in two.sh("nft", "list", "ruleset"), 15, "it is routed")
    wait_until(lambda: all(pings(asker, REUSED) for asker in askers), 10, "the first holder answers")

    net.remove(holder)
    heir = net.container(one, "10.50.0.51")
    heir.ip("link", "set", "eth0", "address", NEW_MAC)
    heir.ip("addr", "flush", "dev", "eth0")
    heir.ip("addr", "add", f"{REUSED}/16", "dev", "eth0")
    update(mac=NEW_MAC)

    for asker in askers:
        wait_until(lambda a=asker: NEW_MAC in a.ip("neigh", "show", REUSED), 5, "it is told the new MAC")
    wait_until(lambda: all(pings(asker, REUSED) for asker in reversed(askers)), 4, "the new holder answers")


def test_a_host_finds_another_machine_with_its_address(net: Net) -> None:
    one, two, _ = net.hosts

    def rival() -> str:
        with entered(f"/run/netns/{one.name}"):
            return rival_mac(one.addr)

    assert rival() == ""
    two.ip("addr", "add", f"{one.addr}/32", "dev", "eth0")
    found = rival()
    assert found
    assert f"link/ether {found}" in two.ip("link", "show", "eth0")
