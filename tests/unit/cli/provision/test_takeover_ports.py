"""A takeover opens no closed port, and closes no open port. ``tests/kernel`` tries the remedies on real hosts."""

import json
import shlex
from collections.abc import Sequence
from ipaddress import IPv4Network
from typing import Any

import pytest
from support.takeover_model import Site, service

from pyswarm.cli.deploy.move_in.docker_user import MeshPaths, MeshPort, Review, review
from pyswarm.cli.provision.takeover.inventory import make_inventory
from pyswarm.cli.provision.takeover.open_ports import host_obstacles, smtp_obstacles
from pyswarm.cli.provision.takeover.record import Inventory
from pyswarm.cli.provision.takeover.survey import survey_docker_swarm

PORTS = (MeshPort("tcp", 15432, 5432), MeshPort("tcp", 8080, 80), MeshPort("udp", 53, 53))
PATHS = MeshPaths("docker_gwbridge", *map(IPv4Network, ("172.18.0.0/16", "172.18.0.2", "10.0.0.0/24")), True)
ESTABLISHED = "DOCKER-USER -m conntrack --ctstate RELATED,ESTABLISHED -j RETURN"
DROP_OTHERS = "DOCKER-USER -i eth0 -j DROP"
#: The rules of ufw-docker, with one port of the mesh allowed.
UFW = (
    "DOCKER-USER -j allowed",
    *(f"DOCKER-USER -s {subnet} -j RETURN" for subnet in ("10.0.0.0/8", "172.16.0.0/12")),
    *(f"DOCKER-USER -d {subnet} -p tcp -m tcp --syn -j deny" for subnet in ("10.0.0.0/8", "172.16.0.0/12")),
    "allowed -d 172.18.0.2/32 -p tcp -m tcp --dport 8080 -j ACCEPT",
    'deny -m limit --limit 3/min -j LOG --log-prefix "[BLOCK] "',
    "deny -j DROP",
)


def listing(rules: Sequence[str]) -> str:
    chains = dict.fromkeys(("DOCKER-USER", *(rule.split()[0] for rule in rules)))
    return "\n".join([*(f"-N {chain}" for chain in chains), *(f"-A {rule}" for rule in rules)])


def commands_of(found: Review) -> list[str]:
    return [*(command for rule in found.changed for command in rule.commands), *filter(None, [found.exemption])]


def after(commands: Sequence[str], rules: Sequence[str]) -> list[str]:
    """Returns the rules as they are after these commands."""
    chains: dict[str, list[str]] = {}
    for rule in rules:
        chains.setdefault(rule.split()[0], []).append(rule)
    for _, verb, chain, *words in map(shlex.split, commands):
        number = int(words.pop(0)) if words[0].isdecimal() else 1
        rule = " ".join((chain, *words))
        if verb == "-D":
            chains[chain].remove(rule)
        else:
            chains[chain].insert(number - 1, rule)
    return [rule for chain in chains.values() for rule in chain]


def by_port(number: int, action: str, direction: str = "ORIGINAL") -> str:
    return f"-m conntrack --ctstate DNAT --ctorigdstport {number} --ctdir {direction} -j {action}"


@pytest.mark.parametrize(
    "rules",
    [
        (),
        ("DOCKER-USER -j RETURN", "DOCKER-USER -p tcp -m tcp --dport 15432 -j DROP"),
        ("DOCKER-USER -i eth0 -p tcp -m tcp --dport 9090 -j DROP",),
        ("DOCKER-USER -i eth0 -p udp -m udp --dport 53 -j DROP",),
        ("DOCKER-USER -i eth0 -p udp -m udp --dport 15432 -j DROP",),
        ("DOCKER-USER -i eth0 -p tcp -m conntrack --ctorigdstport 15432 -j DROP",),
        ("DOCKER-USER -p tcp -m tcp --dport 8080 -j ACCEPT",),
        ("DOCKER-USER -m conntrack --ctstate INVALID -j DROP",),
        (ESTABLISHED, "DOCKER-USER ! -s 192.0.2.7/32 -i eth0 -j DROP"),
        ('DOCKER-USER -i eth0 -m comment --comment "no --dport 8080 -j here" -j DROP',),
        ("unused -p tcp -m tcp --dport 15432 -j DROP",),
    ],
)
def test_rules_that_keep_their_meaning_are_no_obstacle(rules: Sequence[str]) -> None:
    assert review(listing(rules), PORTS, PATHS) == Review([], "")


@pytest.mark.parametrize(
    ("rules", "wanted"),
    [
        (
            ("DOCKER-USER -i eth0 -p tcp -m tcp --dport 15432 -j DROP",),
            [f"-I DOCKER-USER 1 -p tcp -i eth0 {by_port(15432, 'DROP')}"],
        ),
        (
            ("DOCKER-USER -i eth0 -j inner", "inner -p tcp -m multiport --dports 22,15000:16000 -j DROP"),
            [f"-I inner 1 -p tcp {by_port(15432, 'DROP')}"],
        ),
        (
            (ESTABLISHED, "DOCKER-USER -p tcp -m tcp --dport 8080 -j RETURN", DROP_OTHERS),
            [f"-I DOCKER-USER 2 -p tcp {by_port(8080, 'RETURN')}"],
        ),
        (
            (ESTABLISHED, "DOCKER-USER -p tcp -m tcp --dport 80 -j RETURN", DROP_OTHERS),
            [
                "-I DOCKER-USER 2 -p tcp -m tcp --dport 80 -m conntrack ! --ctorigdstport 8080 -j RETURN",
                "-D DOCKER-USER -p tcp -m tcp --dport 80 -j RETURN",
            ],
        ),
        (
            ("DOCKER-USER -i eth0 -o docker_gwbridge -p udp -j DROP",),
            [f"-I DOCKER-USER 1 -p udp -i eth0 {by_port(53, 'DROP')}"],
        ),
        (
            ("DOCKER-USER -d 10.0.0.0/8 -i eth0 -j DROP",),
            [
                "-I DOCKER-USER 1 -d 10.0.0.0/8 -i eth0 -m connmark ! --mark 0x2000/0x2000 -j DROP",
                "-D DOCKER-USER -d 10.0.0.0/8 -i eth0 -j DROP",
            ],
        ),
        (
            ("DOCKER-USER -s 198.51.100.0/24 -j DROP",),
            ["-I DOCKER-USER -m connmark --mark 0x1000/0x1000 -j RETURN"],
        ),
        (
            UFW,
            [
                f"-I allowed 1 -p tcp {by_port(8080, 'ACCEPT')}",
                "-I DOCKER-USER -m connmark --mark 0x1000/0x1000 -j RETURN",
            ],
        ),
        (
            ("DOCKER-USER -o eth0 -p tcp -m tcp --sport 8080 -j DROP",),
            [f"-I DOCKER-USER 1 -p tcp -o eth0 {by_port(8080, 'DROP', 'REPLY')}"],
        ),
        (
            tuple(f"DOCKER-USER -i eth0 -p tcp -m tcp --dport {number} -j DROP" for number in (15432, 8080)),
            [
                f"-I DOCKER-USER 2 -p tcp -i eth0 {by_port(8080, 'DROP')}",
                f"-I DOCKER-USER 1 -p tcp -i eth0 {by_port(15432, 'DROP')}",
            ],
        ),
    ],
)
def test_a_rule_that_would_change_gets_commands_after_which_nothing_is_in_the_way(
    rules: Sequence[str], wanted: list[str]
) -> None:
    commands = commands_of(review(listing(rules), PORTS, PATHS))
    assert commands == [f"iptables {command}" for command in wanted]
    assert review(listing(after(commands, rules)), PORTS, PATHS) == Review([], "")


def test_a_single_host_needs_no_exemption_for_other_hosts() -> None:
    rules = listing(["DOCKER-USER -s 198.51.100.0/24 -j DROP"])
    assert review(rules, PORTS, PATHS._replace(has_other_hosts=False)) == Review([], "")


def test_a_comment_reaches_iptables_as_it_was() -> None:
    rule = r'DOCKER-USER -i eth0 -p tcp -m tcp --dport 8080 -m comment --comment "Ann\'s $HOME \"x\"" -j DROP'
    (command,) = commands_of(review(listing([rule]), PORTS, PATHS))
    assert 'Ann\'s $HOME "x"' in shlex.split(command)


def publishing(port: dict[str, Any], labels: dict[str, str] | None = None) -> Inventory:
    mail = service("mail")
    mail["Spec"] |= {"EndpointSpec": {"Ports": [port]}, "Labels": labels}
    mail["Endpoint"] = json.loads(json.dumps(mail["Spec"]["EndpointSpec"]))
    return make_inventory(survey_docker_swarm(Site().machines)._replace(services=[mail]), encrypted=True)


def obstacles_with(rule: str, options: dict[str, str], standalone: Sequence[Any] = ()) -> str:
    egress = {"Id": "0123456789abcdef", "Options": options, "IPAM": {"Config": [{"Subnet": "172.18.0.0/16"}]}}
    inventory = publishing({"PublishedPort": 8080, "TargetPort": 80})
    return "\n".join(host_obstacles(listing([rule]), egress, standalone, inventory))


def test_a_set_of_destinations_is_an_obstacle_until_it_leaves_published_ports_alone() -> None:
    options = {"com.docker.network.bridge.name": "docker_gwbridge"}
    rule = "DOCKER-USER -i eth0 -m set --match-set closed dst {}-j DROP"
    assert "add '-m conntrack ! --ctstate DNAT' to it" in obstacles_with(rule.format(""), options)
    assert not obstacles_with(rule.format("-m conntrack ! --ctstate DNAT "), options)


def test_what_depends_on_an_egress_bridge_with_another_name_is_an_obstacle() -> None:
    rule = "DOCKER-USER -i br-0123456789ab -p icmp -j DROP"
    tool = {"Name": "/tool", "NetworkSettings": {"Networks": {"docker_gwbridge": {}}}}
    found = obstacles_with(rule, {}, [tool])
    assert "write '-s 172.18.0.0/16' for its -i" in found
    assert "docker network disconnect docker_gwbridge tool" in found
    assert not obstacles_with(rule, {"com.docker.network.bridge.name": "docker_gwbridge"}, [tool])


def test_port_25_in_mode_host_needs_a_label_that_decides_on_ipv6() -> None:
    port = {"PublishedPort": 25, "TargetPort": 25, "PublishMode": "host"}
    (obstacle,) = smtp_obstacles(publishing(port).services)
    assert "--label-add pyswarm.compose.dual-stack=25 mail" in obstacle
    for label in ("dual-stack", "ipv4-only"):
        assert not list(smtp_obstacles(publishing(port, {f"pyswarm.compose.{label}": "25"}).services))
    assert not list(smtp_obstacles(publishing({**port, "PublishMode": "ingress"}).services))
