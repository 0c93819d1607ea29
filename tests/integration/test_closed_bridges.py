"""What a host forwards after a flush of its firewall, in a real kernel with the rules of an engine before 28."""

from collections.abc import Iterator

import pytest
from support.env import require_binary, require_root
from support.mesh_net import Server, add_egress, ask, put_egress_bridge
from support.overlay_net import Net, three_hosts

from pyswarm.overlay.enginerules import closing
from pyswarm.overlay.enginerules.closed_bridges import OPENED_S, ClosedBridges
from pyswarm.overlay.enginerules.saved import make_readable
from pyswarm.overlay.linux.netns import entered

pytestmark = pytest.mark.integration_netns

HOST, CONTAINER, BEHIND_VPN = "192.168.7.1", "172.18.0.9", "10.8.0.2"
ENGINES_RULES = f"""
iptables -N DOCKER
iptables -I FORWARD -o pswgw -j DOCKER
iptables -I FORWARD -o pswgw -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -I FORWARD -i pswgw ! -o pswgw -j ACCEPT
iptables -A DOCKER -d {CONTAINER} ! -i pswgw -o pswgw -p tcp --dport 80 -j ACCEPT
iptables -t nat -N DOCKER
iptables -t nat -A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
iptables -t nat -A DOCKER -p tcp --dport 8080 -j DNAT --to-destination {CONTAINER}:80
"""


class Host:
    """A host with a container and a machine behind a VPN, and a neighbour that has routes to both."""

    def __init__(self, net: Net) -> None:
        self.space, peer, self.neighbour = net.hosts
        self.bridges = ClosedBridges("iptables")
        add_egress(self.space)
        container = net.container(self.space, "10.50.0.11")
        put_egress_bridge(container, self.space, CONTAINER)
        self.space.ip("link", "add", "vpn0", "up", "type", "veth", "peer", "vpn0", "netns", peer.name)
        self.space.ip("addr", "add", "10.8.0.1/24", "dev", "vpn0")
        peer.ip("addr", "add", f"{BEHIND_VPN}/24", "dev", "vpn0")
        peer.ip("link", "set", "vpn0", "up")
        for addr in (CONTAINER, BEHIND_VPN):
            self.neighbour.ip("route", "add", addr, "via", HOST)
        self.servers = [
            Server(container, "published", 80),
            Server(container, "private", 81),
            Server(peer, "vpn", 80),
        ]

    def run(self, script: str) -> str:
        return self.space.sh("sh", "-ec", script)

    def keep(self, now_s: float = 0.0) -> bool:
        with entered(f"/run/netns/{self.space.name}"):
            has_changed = self.bridges.keep(now_s)
        assert self.bridges.error == ""
        return has_changed

    def reload(self) -> None:
        """Flushes the rules, and restores those of the engine."""
        self.run("nft flush ruleset")
        self.keep()
        self.run(ENGINES_RULES)
        self.keep()

    def reached(self) -> set[str]:
        targets = ((HOST, 8080), (CONTAINER, 81), (BEHIND_VPN, 80))
        return {ask(self.neighbour, *target, timeout_s=0.5)[0] for target in targets} - {"error"}


@pytest.fixture(scope="module")
def built() -> Iterator[Host]:
    require_root()
    require_binary("ip", "nsenter", "nft", "iptables")
    with three_hosts() as net:
        made = Host(net)
        try:
            yield made
        finally:
            for server in made.servers:
                server.stop()


@pytest.fixture
def host(built: Host) -> Host:
    built.run(f"nft flush ruleset; iptables -P FORWARD DROP{ENGINES_RULES}")
    built.bridges = ClosedBridges("iptables")
    assert not built.keep()
    return built


def test_a_flush_opens_no_unpublished_port_and_cuts_no_other_forwarding(host: Host) -> None:
    host.run("nft flush ruleset")
    assert "private" in host.reached()
    assert host.keep()
    assert host.reached() == {"vpn"}
    host.run(ENGINES_RULES)
    assert not host.keep()
    assert host.reached() == {"published", "vpn"}
    assert "-P FORWARD ACCEPT" in host.run("iptables -S FORWARD")


def test_the_next_daemon_makes_up_for_two_flushes_in_a_row(host: Host) -> None:
    host.reload()
    host.bridges = ClosedBridges("iptables")
    assert not host.keep()
    host.run("nft flush ruleset")
    host.keep()
    host.run(f"nft flush ruleset{ENGINES_RULES}")
    host.keep()
    assert "private" not in host.reached()


def test_a_rule_that_the_admin_appends_comes_first(host: Host) -> None:
    host.reload()
    host.run("iptables -A FORWARD -i eth0 -o pswgw -j ACCEPT")
    host.keep()
    assert "private" in host.reached()


@pytest.mark.parametrize("command", ["iptables -P FORWARD DROP", f"iptables -D FORWARD {closing.JUMP}"])
def test_the_chain_goes_when_the_admin_takes_over(host: Host, command: str) -> None:
    host.reload()
    host.run(command)
    host.keep()
    assert closing.CHAIN not in host.run("iptables-save")


@pytest.mark.parametrize(("open_for_s", "stays_open"), [(OPENED_S, True), (OPENED_S / 2, False)])
def test_bridges_that_the_admin_has_opened_stay_open(host: Host, open_for_s: float, stays_open: bool) -> None:
    host.run("iptables -P FORWARD ACCEPT")
    assert not host.keep()
    host.run("nft flush ruleset")
    assert host.keep(open_for_s) != stays_open


def test_a_saved_copy_of_the_chain_is_removed_and_not_taken_for_the_admins(host: Host) -> None:
    host.reload()
    host.run('saved=$(nft list ruleset 2>/dev/null); nft flush ruleset; echo "$saved" | nft -f -')
    with entered(f"/run/netns/{host.space.name}"):
        make_readable()
    assert closing.CHAIN not in host.run("nft list ruleset")
    host.keep()
    assert "private" not in host.reached()


def native_ruleset(chain: str) -> str:
    """Returns the command that reloads the firewall with a rule in ``chain`` that iptables cannot read."""
    rules = f"type filter hook {chain.lower()} priority 0; ct state established accept;"
    return f"nft 'flush ruleset; table ip filter {{ chain {chain} {{ {rules} }}; }}'"


def test_a_table_that_iptables_cannot_list_gets_one_jump(host: Host) -> None:
    host.run(native_ruleset("INPUT"))
    assert "is incompatible" in host.run("iptables-save")
    assert [host.keep(), host.keep()] == [True, False]
    assert host.run("iptables -S FORWARD").count(closing.JUMP) == 1
    assert "private" not in host.reached()


def test_an_unreadable_forward_chain_is_reported_and_left_alone(host: Host) -> None:
    host.run(native_ruleset("FORWARD"))
    with entered(f"/run/netns/{host.space.name}"):
        assert not host.bridges.keep(0.0)
    assert "FORWARD" in host.bridges.error
    assert closing.CHAIN not in host.run("nft list ruleset")
