"""The ports that ``swarm create`` and ``node add`` try. In place of ``ssh``, a program enters a namespace."""

import os
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.env import require_binary, require_root, wait_until
from support.overlay_net import Net, Space
from support.provision import host, node

from pyswarm.cli.provision import ports
from pyswarm.cli.provision.hosts import Hosts
from pyswarm.cli.provision.port_plan import PlannedHost, needed_probes
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.network.host_addresses import HostAddress

pytestmark = pytest.mark.integration_netns
Capture = pytest.CaptureFixture[str]
_SSH = """#!/bin/sh
case " $* " in *' -G '* | *' -O '*) exit ;; esac
for last; do case $last in h[123]) host=$last ;; esac; done
exec nsenter --net=/run/netns/{prefix}$host sh -c "$last"
"""


@pytest.fixture
def net(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Net]:
    require_root()
    require_binary("ip", "nsenter", "nft", "ss", "python3")
    with closing(Net()) as net:
        (tmp_path / "ssh").write_text(_SSH.format(prefix=net.prefix))
        (tmp_path / "ssh").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
        yield net


def logged_in(*numbers: int) -> "closing[Hosts]":
    hosts = Hosts(f"root@h{number}" for number in numbers)
    for number, each in zip(numbers, hosts.all, strict=True):
        hosts.facts[each] = host(number, addresses=(HostAddress("eth0", f"192.168.7.{number}"),))
    return closing(hosts)


def create(first_addr: str = "eth0", managers: int = 1, *, encrypted: bool = True) -> None:
    with logged_in(1, 2, 3) as hosts:
        names = [each.name for each in hosts.all[:managers]]
        ports.check_new_swarm(hosts, hosts.all[0], first_addr, names, encrypted=encrypted)


def filter_input(space: Space, *rules: str) -> None:
    chain = "; ".join(("type filter hook input priority 0", "ct state established accept", *rules))
    space.sh("nft", f"table ip test {{ chain input {{ {chain}; }}; }}")


def errors(capsys: Capture) -> list[str]:
    return [line for line in capsys.readouterr().err.splitlines() if "error" in line]


def sockets(net: Net) -> str:
    return "".join(each.sh("ss", "-Hlntuw") for each in net.hosts)


def test_each_closed_port_is_named_and_nothing_listens_afterwards(net: Net, capsys: Capture) -> None:
    one, two, three = net.hosts
    filter_input(one, "ip saddr 192.168.7.3 tcp dport 5001 reject with tcp reset", "tcp dport 2377 drop")
    filter_input(two, "tcp dport 2380 reject with icmp host-prohibited", "udp dport 4789 drop")
    filter_input(three, "drop")
    with pytest.raises(CliError, match="open them in your provider's firewall"):
        create("eth0:5000", managers=2)
    assert errors(capsys) == [
        "root@h1: error: port 5001/tcp (joining nodes) at 192.168.7.1 cannot be reached from root@h3",
        "root@h2: error: port 2380/tcp (etcd peers) at 192.168.7.2 cannot be reached from root@h1",
        "root@h3: error: port 4790/udp (overlay traffic, WireGuard) at 192.168.7.3 cannot be reached from "
        "root@h1, root@h2",
    ]
    assert not sockets(net)


def test_lost_packets_and_ports_in_use_are_not_closed_ports(net: Net) -> None:
    for each in net.hosts:
        each.ip("link", "add", "held", "up", "type", "vxlan", "id", "1", "dstport", "4789")
        filter_input(each, "udp dport 4789 numgen inc mod 40 < 25 drop")
    create(managers=3, encrypted=False)


@pytest.mark.long
def test_a_worker_behind_nat_only_has_to_reach_the_managers(net: Net, capsys: Capture) -> None:
    three = net.hosts[2]
    three.ip("addr", "add", "192.168.7.33/24", "dev", "eth0")
    three.sh("nft", "table ip nat { chain out { type nat hook postrouting priority 100; snat 192.168.7.33; }; }")
    filter_input(three, "drop")
    create()
    with pytest.raises(CliError):
        create(encrypted=False)
    (line,) = errors(capsys)
    assert re.match("root@h3: error: port 4789/udp .* behind NAT, so it can only be a worker", line)


@pytest.mark.long
def test_hosts_without_a_common_network_are_told_so_even_with_the_same_address(net: Net, capsys: Capture) -> None:
    _, two, three = net.hosts
    for each in (two, three):
        each.ip("addr", "flush", "dev", "eth0")
    two.ip("addr", "add", "192.168.7.1/32", "dev", "lo")
    with pytest.raises(CliError, match=r"root@h3: it has no route to the manager .* no common network"):
        create()
    with logged_in(1, 2) as hosts, pytest.raises(CliError):
        ports.check_new_swarm(hosts, hosts.all[0], "eth0", ["root@h1", "root@h2"], encrypted=True)
    first, _ = sorted(errors(capsys))
    assert first.startswith("root@h1: error: private address 192.168.7.1 cannot be reached at all from root@h2. ")
    assert re.search(r"closes all of 2377/tcp .* 4790/udp .*, or the hosts have no common network", first)


def test_a_new_node_tries_the_healthy_managers_that_it_has_no_login_for(net: Net, capsys: Capture) -> None:
    nodes = [node(1, manager="leader"), node(2, "down", "unreachable")]
    for number, each in enumerate(nodes, 1):
        each["ManagerStatus"]["Addr"] = f"192.168.7.{number}:2377"
        filter_input(net.hosts[number - 1], "tcp dport 2378 reject with icmp host-prohibited")
    with logged_in(3) as hosts, pytest.raises(CliError):
        ports.check_new_node(hosts, {"Spec": {}, "DataPathPort": 4789}, nodes, None, "worker", "")
    assert errors(capsys) == [
        "root@h3: error: h1's port 2378/tcp (joining nodes) at 192.168.7.1 cannot be reached from root@h3"
    ]


def test_listeners_end_with_an_interrupted_client(net: Net) -> None:
    peers = [PlannedHost(f"root@h{number}", addr := f"192.168.7.{number}", addr, 2377) for number in (1, 2)]
    with logged_in(1, 2) as hosts, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        probes = list(needed_probes(peers, 4789, encrypted=True))
        with ports._Trial(dict(zip(peers, hosts.all, strict=True)), probes).listening():
            assert ":2377" in sockets(net)
            raise KeyboardInterrupt
    wait_until(lambda: not sockets(net), 5, "the listeners have ended")
