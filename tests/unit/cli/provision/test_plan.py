"""Roles, addresses and the order of an upgrade."""

import pytest
from support.provision import host, member, node

from pyswarm.cli.provision import plan
from pyswarm.common.network.host_addresses import HostAddress


def test_the_number_of_managers_is_odd_and_at_most_five() -> None:
    assert [plan.manager_count(hosts) for hosts in (1, 2, 3, 4, 6, 7, 100)] == [1, 1, 3, 3, 3, 5, 5]


def test_the_first_hosts_become_managers_and_no_manager_is_demoted() -> None:
    assert plan.choose_managers([host(n) for n in (4, 3, 2, 1)], 3) == {"root@h4", "root@h3", "root@h2"}
    hosts = [host(1), member(2), member(3, manager=True), member(4, manager=True)]
    assert plan.choose_managers(hosts, 3) == {"root@h1", "root@h3", "root@h4"}
    assert plan.choose_managers(hosts, 1) == {"root@h3", "root@h4"}


@pytest.mark.parametrize(
    ("addrs", "reached", "chosen"),
    [
        ("203.0.113.1 10.0.0.1", "203.0.113.1 10.0.0.1", "10.0.0.1"),
        ("10.0.0.1 203.0.113.1", "203.0.113.1", "203.0.113.1"),
        ("10.0.0.1 203.0.113.1", "", "203.0.113.1"),
        ("203.0.113.1 10.19.0.5 10.114.0.2", "203.0.113.1 10.114.0.2", "10.114.0.2"),
        ("192.168.1.5 100.64.0.1", "100.64.0.1", "100.64.0.1"),
        ("100.64.0.1 10.0.0.1", "", "10.0.0.1"),
        ("100.64.0.1 203.0.113.1", "100.64.0.1 203.0.113.1", "203.0.113.1"),
        ("172.31.0.1", "", "172.31.0.1"),
    ],
)
def test_a_private_address_is_advertised_if_all_hosts_reach_it(addrs: str, reached: str, chosen: str) -> None:
    assert plan.choose_advertise_addr(addrs.split(), reached.split()) == chosen


def test_an_address_that_another_host_has_too_is_not_advertised() -> None:
    first, second = (host(n, addresses=(HostAddress("eth0", "10.0.2.15"), *host(n).addresses)) for n in (1, 2))
    assert plan.own_addrs(first, [second]) == ["192.0.2.1"]


def test_an_address_at_which_another_machine_responds_is_not_reached() -> None:
    scan = ["10.0.0.1 ssh-ed25519 other", "[10.1.0.1]:2222 ssh-rsa own", "203.0.113.1 ssh-rsa own"]
    assert plan.addrs_with_key(scan, {"own"}) == {"10.1.0.1", "203.0.113.1"}


def test_a_context_is_reused_and_never_replaced() -> None:
    assert plan.context_name("h1.example.org", "ssh://h1", {}) == "swarm-h1"
    assert plan.context_name("h1", "ssh://h1", {"shop": "ssh://h1"}) == "shop"
    assert plan.context_name("h1", "ssh://h1", {"swarm-h1": "ssh://a", "swarm-h1-2": "ssh://b"}) == "swarm-h1-3"


def test_an_upgrade_begins_with_unhealthy_nodes_and_ends_with_the_leader() -> None:
    nodes = [node(1, manager="leader"), node(2, manager="reachable"), node(3), node(4, manager="locked")]
    assert [each["ID"] for each in plan.upgrade_order(nodes)] == ["id4", "id3", "id2", "id1"]


@pytest.mark.parametrize(
    ("managers", "needed"),
    [
        ("leader", ""),
        ("leader reachable", ""),
        ("leader reachable reachable", ""),
        ("leader reachable unreachable", "id0 id1"),
        ("leader reachable locked", "id0 id1"),
        ("leader reachable reachable unreachable", "id0 id1 id2"),
        ("leader reachable reachable reachable unreachable", ""),
        ("leader reachable reachable locked unreachable", "id0 id1 id2"),
    ],
)
def test_no_manager_restarts_while_the_quorum_needs_it(managers: str, needed: str) -> None:
    nodes = [*(node(number, manager=state) for number, state in enumerate(managers.split())), node(9)]
    assert [each["ID"] for each in nodes if plan.why_quorum_needs(each["ID"], nodes)] == needed.split()


@pytest.mark.parametrize(
    ("ssh_addrs", "config", "before", "after"),
    [
        (("203.0.113.1",), b"", {}, "203.0.113.1"),
        (("192.0.2.1",), b"", {}, None),
        (("127.0.0.1",), b"", {}, None),
        ((), b"", {}, None),
        (("203.0.113.1",), b'public-addr = ["203.0.113.9"]', {}, None),
        (("203.0.113.1",), b"", {"pyswarm.ssh": "root@h1", "pyswarm.public-addr": "203.0.113.9"}, "203.0.113.1"),
        ((), b"", {"pyswarm.public-addr": "203.0.113.9"}, "203.0.113.9"),
    ],
)
def test_the_address_that_ssh_uses_is_recorded_if_the_host_cannot_know_it(
    ssh_addrs: tuple[str, ...], config: bytes, before: dict[str, str], after: str | None
) -> None:
    labels = plan.node_labels(before, host(1, ssh_addrs=ssh_addrs, config=config))
    assert (labels["pyswarm.ssh"], labels.get("pyswarm.public-addr")) == ("root@h1", after)
