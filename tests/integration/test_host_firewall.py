"""Real firewalls in namespaces: what doctor says of them, whether its commands work, and pyswarm's own rules."""

import asyncio
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.env import require_binary, require_root
from support.overlay_net import Net, Space, run

from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.daemon.doctor.diagnosis import HostProblem, diagnose
from pyswarm.daemon.doctor.facts import DoctorFacts, ManagerFacts
from pyswarm.overlay.enginerules.saved import make_readable
from pyswarm.overlay.firewall import plan
from pyswarm.overlay.firewall.host import change_firewalls, read_firewalls
from pyswarm.overlay.firewall.iptables import keep_user_chain
from pyswarm.overlay.firewall.service import HostFirewall
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.types.network import RESOLVER_ADDR

pytestmark = pytest.mark.integration_netns

#: Like the rules of Oracle Cloud's images.
REJECTING = """*filter
:InstanceServices - [0:0]
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p icmp -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p udp --sport 123 -j ACCEPT
-A INPUT -p tcp -m state --state NEW --dport 22 -m comment --comment "not -j DROP" -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
-A OUTPUT -d 169.254.0.0/16 -j InstanceServices
-A InstanceServices -p udp -j REJECT
COMMIT
"""
DROPPING = """table inet filter {
    chain input {
        type filter hook input priority filter; policy drop;
        ct state vmap { established : accept, related : accept, invalid : drop }
        iif lo accept
        meta l4proto ipv6-icmp accept
        tcp dport 22 accept comment "Büro"
    }
}"""
FIREWALLS = {
    "iptables-nft": ("iptables-nft-restore", REJECTING),
    "iptables-legacy": ("iptables-legacy-restore", REJECTING),
    "nftables": ("nft -f -", DROPPING),
    "nftables, in the table of iptables": ("nft -f -", DROPPING.replace("inet", "ip")),
}


@pytest.fixture
def net() -> Iterator[Net]:
    require_root()
    require_binary("ip", "nsenter", "nft", "iptables-nft", "iptables-legacy")
    with closing(Net()) as net:
        yield net


def load(space: Space, command: str, rules: str = "") -> None:
    run(*space.inside("bash", "-ec", command), stdin=rules)


def within(space: Space, work: Callable[[], Any]) -> Any:
    with entered(f"/run/netns/{space.name}"):
        return work()


def doctor(space: Space, **facts: Any) -> list[HostProblem]:
    found = within(space, lambda: read_firewalls(with_sets=True))
    assert not found.errors
    facts |= {"is_filter_unreadable": found.is_unreadable, "engine_uses_nftables": found.engine_uses_nftables}
    return diagnose(DoctorFacts(firewall_chains=tuple(found.chains), **facts))


def faults_for_status(space: Space) -> tuple[str, ...]:
    async def checked() -> tuple[str, ...]:
        firewall = HostFirewall(SystemClock())
        await firewall.start()
        await firewall.check()
        await firewall.stop()
        return firewall.faults

    return tuple(within(space, lambda: asyncio.run(checked())))


def follow(space: Space, problem: HostProblem) -> None:
    load(space, re.findall(r"run '(.*)'", problem.text)[0])


def arrives(source: Space, target: Space, addr: str, port: int) -> bool:
    def udp() -> socket.socket:
        return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

    with within(source, udp) as sender, within(target, udp) as receiver:
        receiver.bind((addr, port))
        receiver.settimeout(0.3)
        try:
            sender.sendto(b"x", (addr, port))
            return bool(receiver.recv(1))
        except (TimeoutError, PermissionError):
            return False


@pytest.mark.parametrize("name", FIREWALLS)
def test_closed_ports_are_named_with_commands_that_open_them(name: str, net: Net) -> None:
    host, other, _ = net.hosts
    load(host, *FIREWALLS[name])
    (problem,) = doctor(host)
    assert "in on 2377/tcp, 2378/tcp, 2379/tcp, 2380/tcp, 4789/udp, 4790/udp: run" in problem.text
    assert not arrives(other, host, host.addr, 4790)
    follow(host, problem)
    assert doctor(host) == []
    assert arrives(other, host, host.addr, 4790)


@pytest.mark.parametrize("name", FIREWALLS)
def test_containers_reach_the_resolver_and_nothing_else_until_the_host_leaves(name: str, net: Net) -> None:
    host, container, _ = net.hosts
    host.ip("link", "set", "eth0", "down", "name", "pswgw")
    host.ip("link", "set", "pswgw", "up")
    host.ip("addr", "add", RESOLVER_ADDR, "dev", "lo")
    container.ip("route", "add", RESOLVER_ADDR, "via", host.addr)
    load(host, *FIREWALLS[name])
    before = within(host, read_firewalls).chains
    assert not arrives(container, host, RESOLVER_ADDR, RESOLVER_SOCKET_PORT)

    found = within(host, lambda: change_firewalls(plan.additions))
    assert (bool(found.changed), found.errors, list(plan.local_blocks(found.chains))) == (True, [], [])
    assert arrives(container, host, RESOLVER_ADDR, RESOLVER_SOCKET_PORT)
    assert arrives(host, host, RESOLVER_ADDR, RESOLVER_SOCKET_PORT)
    assert not arrives(container, host, host.addr, RESOLVER_SOCKET_PORT)
    assert not within(host, lambda: change_firewalls(plan.additions)).changed
    load(net.hosts[2], "nft -f -", host.sh("nft", "list", "ruleset"))  # as at boot

    assert within(host, lambda: change_firewalls(plan.removals)).chains == before


def test_a_rule_before_ours_wins_and_is_reported(net: Net) -> None:
    host = net.hosts[0]
    for _ in range(2):
        load(host, "iptables -I INPUT -i pswgw -j DROP")
        within(host, lambda: change_firewalls(plan.additions))
    (problem,) = doctor(host, role="worker")
    assert str(problem).startswith("broken: the chain INPUT of iptables drops containers' DNS queries: run")
    follow(host, problem)
    assert doctor(host, role="worker") == []


def test_a_forward_chain_is_reported_and_not_changed(net: Net) -> None:
    host = net.hosts[0]
    load(host, "iptables -N DOCKER; iptables -P FORWARD DROP")  # the engine's, before its first bridge
    load(
        host,
        "nft -f -",
        "table inet filter { chain through { type filter hook forward priority 0; policy drop; }; }",
    )
    assert not within(host, lambda: change_firewalls(plan.additions)).changed
    (problem,) = doctor(host)
    assert str(problem).startswith("broken: the chain through of the nftables table inet filter drops containers'")
    follow(host, problem)
    assert doctor(host) == []


_NFT = "nft 'table inet t {{ {}; chain in {{ type filter hook input priority 0; policy drop; {}; }}; }}'"
_SET = "set s { type inet_service; flags interval; elements = { 4000-5000 }; }"
_DROP = "iptables -P INPUT DROP; iptables -N mine; iptables -A"


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "is_closed"),
    [
        (f"{_DROP} INPUT -s 192.168.7.0/24 -j ACCEPT", False),
        (f"{_DROP} INPUT -s 198.51.100.7 -j ACCEPT", True),
        (f"{_DROP} INPUT -i eth+ -p udp -m multiport --dports 53,4789:4790 -j ACCEPT", False),
        (f"{_DROP} INPUT -i docker0 -j ACCEPT", True),
        (f"{_DROP} INPUT -p tcp --dport 4789 -j ACCEPT", True),
        (f"{_DROP} INPUT -j mine; iptables -A INPUT -j ACCEPT", False),
        (f"{_DROP} INPUT -g mine; iptables -A INPUT -j ACCEPT", True),
        (f"{_DROP} INPUT -m ttl --ttl-gt 9 -j ACCEPT", False),
        ("iptables -A INPUT -m ttl --ttl-lt 9 -j DROP", False),
        ("iptables -A INPUT ! -s 192.168.7.0/24 -j DROP", False),
        ("iptables -A INPUT -p udp ! --dport 53 -j DROP", True),
        (_NFT.format(_SET, "ip saddr 192.168.7.0/24 udp dport @s accept"), False),
        (_NFT.format(_SET, "udp dport != @s accept; ip6 saddr ::/0 accept"), True),
        (_NFT.format("chain lan { accept; }", 'iifname vmap { "eth0" : jump lan }'), False),
        (_NFT.format("chain lan { accept; }", 'iifname vmap { "eth1" : jump lan }'), True),
        (_NFT.format("flags dormant", "drop"), False),
    ],
)
def test_doctor_agrees_with_the_kernel(command: str, is_closed: bool, net: Net) -> None:
    host, manager, _ = net.hosts
    load(host, command)
    problems = doctor(
        host, role="worker", daemon_runs=False, managers=(ManagerFacts(addr=f"{manager.addr}:2377"),)
    )
    assert any("in on 4789/udp" in problem.text for problem in problems) == is_closed
    assert arrives(manager, host, host.addr, 4789) != is_closed


@pytest.mark.parametrize(
    ("rule", "remedy"),
    [
        ("-A INPUT -j LOG", "ufw allow 4789/udp"),
        ("-A ufw-user-input -p udp -j DROP", "ufw prepend allow 4789/udp"),
        ("-I INPUT -j REJECT", "iptables -I INPUT -p udp -m multiport --dports 4789 -j ACCEPT"),
    ],
)
def test_ufw_is_suggested_only_where_it_helps(rule: str, remedy: str, net: Net) -> None:
    host = net.hosts[0]
    chains = "*filter\n:INPUT DROP [0:0]\n:ufw-user-input - [0:0]\n-A INPUT -j ufw-user-input"
    load(host, "iptables-restore", f"{chains}\n{rule}\nCOMMIT\n")
    assert f"run '{remedy}'" in doctor(host, role="worker", daemon_runs=False)[-1].text


def test_our_output_rules_are_not_for_other_users(net: Net) -> None:
    host, other, _ = net.hosts
    host.ip("link", "set", "eth0", "down", "name", "pswin")
    host.ip("link", "set", "pswin", "up")
    host.ip("addr", "add", "169.254.224.1/20", "dev", "pswin")
    other.ip("addr", "add", "169.254.224.2/20", "dev", "eth0")
    assert arrives(host, other, "169.254.224.2", 7000)
    load(host, "iptables -P OUTPUT DROP")
    found = within(host, lambda: change_firewalls(plan.additions))
    assert (found.errors, list(plan.local_blocks(found.chains))) == ([], [])
    assert not within(host, lambda: change_firewalls(plan.additions)).changed
    assert not arrives(host, other, "169.254.224.2", 7000)


@pytest.fixture
def router(net: Net) -> tuple[Space, Callable[[int], bool]]:
    """A host, and whether it forwards a datagram to a port behind a bridge of the engine."""
    host, outside, inside = net.hosts
    host.ip("link", "add", "br-0a1b", "up", "type", "veth", "peer", "inner", "netns", inside.name)
    host.ip("addr", "add", "172.20.0.1/24", "dev", "br-0a1b")
    inside.ip("addr", "add", "172.20.0.2/24", "dev", "inner")
    inside.ip("link", "set", "inner", "up")
    outside.ip("route", "add", "172.20.0.0/24", "via", host.addr)
    load(host, "echo 1 > /proc/sys/net/ipv4/ip_forward")
    load(inside, "for each in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $each; done")
    return host, lambda port: arrives(outside, inside, "172.20.0.2", port)


def test_the_manuals_ruleset_and_doctors_remedy_cover_the_engines_networks(
    router: tuple[Space, Callable[[int], bool]],
) -> None:
    host, forwards = router
    load(
        host,
        "nft add table inet t; nft add chain inet t f '{ type filter hook forward priority 0; policy drop; }'",
    )
    assert not forwards(7000)
    follow(host, *doctor(host, interfaces=("eth0",)))
    assert forwards(7000)

    page = (Path(__file__).parents[2] / "docs/guides/firewalls.md").read_text()
    load(host, "nft flush ruleset; nft -f -", re.findall(r"^table inet.*?^}\n", page, re.DOTALL | re.MULTILINE)[0])
    assert forwards(7000)
    assert "ipv6-icmp accept" in host.sh("nft", "list", "chain", "inet", "host", "input")


def test_the_policy_that_an_engine_leaves_when_it_switches_to_nftables_is_reported(
    router: tuple[Space, Callable[[int], bool]],
) -> None:
    host, forwards = router
    load(host, "iptables -N DOCKER; iptables -P FORWARD DROP")
    within(host, lambda: keep_user_chain(True))
    assert (doctor(host, interfaces=("eth0",)), faults_for_status(host)) == ([], ())

    chain = "chain filter-FORWARD { type filter hook forward priority 0; }"
    load(host, "nft -f -", f"table ip docker-bridges {{ {chain}; }}")
    assert not forwards(7000)
    (fault,) = faults_for_status(host)
    assert fault.startswith("the chain FORWARD of iptables drops containers' connections to the outside")
    assert fault.endswith("since the Docker Engine has switched to nftables")
    follow(host, *doctor(host, interfaces=("eth0",)))
    assert forwards(7000)
    assert (doctor(host, interfaces=("eth0",)), faults_for_status(host)) == ([], ())


ADMINS = """
iptables -N DOCKER-USER; iptables -N mine; iptables -P FORWARD DROP; iptables -P INPUT DROP
iptables -A FORWARD -j DOCKER-USER
iptables -A DOCKER-USER -p udp -m conntrack --ctorigdstport 7001 --ctdir ORIGINAL -j DROP
iptables -A DOCKER-USER -p udp -m multiport --dports 7001,7002 -j ACCEPT
iptables -A DOCKER-USER -j RETURN
iptables -A FORWARD -j mine
iptables -A mine -p udp -m multiport --dports 7001,7003 -j ACCEPT
iptables -A INPUT -p udp -m multiport --dports 7005,4789,4790 -j ACCEPT
iptables -A INPUT -p tcp -m multiport --dports 2377:2380 -j ACCEPT
ip6tables -A INPUT -p udp -m multiport --dports 7005,7006 -j DROP
iptables -t nat -A POSTROUTING -s 10.8.0.0/24 -j MASQUERADE
"""


def test_rules_that_iptables_cannot_read_are_reported_and_apply_after_the_remedy(
    net: Net, router: tuple[Space, Callable[[int], bool]]
) -> None:
    host, forwards = router

    def passing() -> list[int]:
        to_host = [port for port in (7005, 7006) if arrives(net.hosts[1], host, host.addr, port)]
        return [*filter(forwards, range(7001, 7005)), *to_host]

    load(host, ADMINS)
    assert passing() == [7002, 7003, 7005]
    for _ in range(2):  # the second time, the ruleset has the moved rules too
        load(host, "nft -f -", "flush ruleset\n" + host.sh("nft", "list", "ruleset"))
        load(host, "nft add set ip filter bad '{ type ipv4_addr; elements = { 192.0.2.1 }; }'")
        load(host, "nft insert rule ip filter INPUT ip saddr @bad ct state new drop")
        assert any("broken: iptables cannot read" in str(problem) for problem in doctor(host))
        assert faults_for_status(host) == (plan.UNREADABLE_FILTER.text,)
        within(host, make_readable)
        assert not faults_for_status(host)
        assert not any(str(problem).startswith("broken") for problem in doctor(host))
        assert "incompatible" not in host.sh("sh", "-c", "iptables-save; ip6tables-save")
        assert passing() == [7002, 7003, 7005]
    assert "masquerade" in host.sh("nft", "list", "table", "ip", "saved_nat")
    assert "7005, 7006" in host.sh("nft", "list", "table", "ip6", "saved_filter")
