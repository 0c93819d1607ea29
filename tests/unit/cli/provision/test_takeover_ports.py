"""A takeover opens no closed port, and closes no open port. ``tests/kernel`` tries the remedies on real hosts."""

import json
import shlex
from collections.abc import Sequence
from ipaddress import IPv4Network
from typing import Any

import pytest
from support.takeover_model import Site, service

from pyswarm.cli.deploy.move_in.docker_user import MeshPort
from pyswarm.cli.provision.takeover.firewall.jails import configured_jails
from pyswarm.cli.provision.takeover.firewall.remedies import HostFirewall, rule_obstacles
from pyswarm.cli.provision.takeover.firewall.review import MeshPaths, Review, review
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
    exemptions = [f"iptables -I DOCKER-USER {found.exemption}"] if found.exemption else []
    return [*(command for rule in found.changed for command in rule.commands), *exemptions]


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


def test_a_rate_limit_counts_only_the_packets_of_its_own_port() -> None:
    rule = "DOCKER-USER -i eth0 -p tcp -m tcp --dport 8080 -m recent --update --hitcount 6 -j DROP"
    (command,) = commands_of(review(listing([rule]), PORTS, PATHS))
    assert command.endswith("--ctorigdstport 8080 --ctdir ORIGINAL -m recent --update --hitcount 6 -j DROP")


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
    return "\n".join(host_obstacles(HostFirewall(listing([rule])), egress, standalone, inventory))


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


#: A line of ``fail2ban-client -d`` for a jail that has the action iptables-multiport, without the other settings.
JAIL_DUMP = (
    "['multi-set', 'web', 'action', 'iptables-multiport', [['actionstart', \"for proto in $(echo 'tcp'); do\\n"
    '{ <iptables> -I DOCKER-USER -p $proto -m multiport --dports https,8080 -j f2b-own; }\\ndone"], '
    "['protocol', 'tcp'], ['name', 'own']]]"
)
#: The same from a release after 1.1.0, whose action takes several chains.
LOOPING_JAIL_DUMP = JAIL_DUMP.replace("DOCKER-USER", "$chain").replace(
    "]]]", "], ['chain', 'INPUT,DOCKER-USER']]]"
)
JAIL = ("DOCKER-USER -p tcp -m multiport --dports 443,8080 -j f2b-own", "f2b-own -j RETURN")
AFTER_RULES = {"DOCKER-USER": "/etc/ufw/after.rules"}


def firewall_obstacles(rules: Sequence[str], ports: Sequence[MeshPort] = PORTS, **programs: Any) -> list[str]:
    return list(rule_obstacles(HostFirewall(listing(rules), **programs), ports, PATHS))


@pytest.mark.parametrize(
    ("rules", "dump", "name"),
    [
        (JAIL, "", "own"),
        ((JAIL[0], "f2b-own -s 192.0.2.7/32 -j REJECT", JAIL[1]), "", "own"),
        ((JAIL[0].replace("-j f2b-own", "-m set --match-set f2b-own src -j REJECT"),), "", "own"),
        ((), JAIL_DUMP, "web"),
        ((), LOOPING_JAIL_DUMP, "web"),
        (JAIL, f"['set', 'no jail']\n{JAIL_DUMP}", "web"),
    ],
)
def test_a_jail_needs_the_tasks_port_whether_or_not_it_has_banned(
    rules: Sequence[str], dump: str, name: str
) -> None:
    (found,) = firewall_obstacles(rules, jails_dump=dump)
    assert f"jail {name} would miss 8080/tcp" in found
    assert "set 'port = 443,8080,80'" in found
    assert found.endswith(f"run 'fail2ban-client restart {name}'")
    mended = [rule.replace("8080", "8080,80") for rule in rules]
    assert not firewall_obstacles(mended, jails_dump=dump.replace("8080", "8080,80"))


def test_a_jail_that_no_published_port_passes_is_no_obstacle() -> None:
    assert not firewall_obstacles((), jails_dump=JAIL_DUMP.replace("DOCKER-USER", "INPUT"))
    assert not firewall_obstacles(("DOCKER-USER -p tcp -j f2b-all", "f2b-all -s 192.0.2.7/32 -j REJECT"))


def test_a_jails_remedy_is_one_that_its_action_takes() -> None:
    chained = [MeshPort("tcp", 8080, 80), MeshPort("tcp", 80, 3000)]
    assert "'port = 443,8080,80,3000'" in firewall_obstacles(JAIL, chained)[0]
    assert "'banaction = iptables-allports'" in firewall_obstacles(["DOCKER-USER -p tcp --dport 8080 -j f2b-a"])[0]


def test_a_rule_that_lets_clients_past_an_empty_jail_counts() -> None:
    (found,) = firewall_obstacles(
        ("DOCKER-USER -p tcp -m tcp --dport 15432 -j RETURN", "DOCKER-USER -j f2b-own", JAIL[1])
    )
    assert "would change its meaning for 15432/tcp" in found


def test_ufws_own_rules_get_a_detour_in_its_file_that_keeps_their_order() -> None:
    jump = "DOCKER-USER -i eth0 -j ufw-user-forward"
    own = (
        "ufw-user-forward -s 192.0.2.7/32 -j DROP",
        "ufw-user-forward -p tcp -m tcp --dport 8080 -j ACCEPT",
        "ufw-user-forward -p tcp -m tcp --dport 5432 -j ACCEPT",
    )
    rules = (ESTABLISHED, jump, DROP_OTHERS, *own)
    (changed,) = review(listing(rules), PORTS, PATHS).changed
    assert changed.lines == [
        ":mesh-ports - [0:0]",
        f"-A mesh-ports -p tcp -s 192.0.2.7/32 {by_port(15432, 'DROP')}",
        f"-A mesh-ports -p tcp {by_port(15432, 'RETURN')}",
        f"-A mesh-ports -p tcp -s 192.0.2.7/32 {by_port(8080, 'DROP')}",
        f"-A mesh-ports -p tcp {by_port(8080, 'ACCEPT')}",
        "-A mesh-ports -j ufw-user-forward",
        "-A DOCKER-USER -i eth0 -j mesh-ports",
    ]
    (found,) = firewall_obstacles(rules, ufw_files=AFTER_RULES)
    assert "in /etc/ufw/after.rules, replace it with the lines ':mesh-ports - [0:0]', '-A mesh-ports" in found
    assert "run 'ufw reload'" in found
    assert "iptables" not in found
    assert not firewall_obstacles((ESTABLISHED, *(line[3:] for line in changed.lines[1:]), DROP_OTHERS, *own))


def test_a_detour_logs_what_ufws_own_rules_log() -> None:
    port, client = "-p tcp -m tcp --dport 8080", "-s 192.0.2.7/32"
    log = '-m conntrack --ctstate NEW -m limit --limit 3/min -j LOG --log-prefix "[UFW {}] "'
    own = [
        rule
        for match, verdict, word in ((f"{client} {port}", "DROP", "BLOCK"), (port, "ACCEPT", "ALLOW"))
        for rule in (
            f"ufw-user-logging-forward {match} {log.format(word)}",
            f"ufw-user-logging-forward {match} -j RETURN",
            f"ufw-user-forward {match} -j ufw-user-logging-forward",
            f"ufw-user-forward {match} -j {verdict}",
        )
    ]
    (changed,) = review(
        listing((ESTABLISHED, "DOCKER-USER -j ufw-user-forward", DROP_OTHERS, *own)), PORTS, PATHS
    ).changed
    copies = [(client in line, line.partition(" -j ")[2]) for line in changed.lines if "8080" in line]
    assert copies == [
        (True, 'LOG --log-prefix "[UFW BLOCK] "'),
        (True, "DROP"),
        (False, 'LOG --log-prefix "[UFW ALLOW] "'),
        (False, "ACCEPT"),
    ]
    mended = (ESTABLISHED, *(line[3:] for line in changed.lines[1:]), DROP_OTHERS, *own)
    assert not firewall_obstacles(mended)


def test_a_reload_of_ufw_is_followed_by_a_restart_of_the_jails_that_it_empties() -> None:
    rules = ["DOCKER-USER -s 198.51.100.0/24 -j DROP"]
    exemption, _ = firewall_obstacles(rules, ufw_files=AFTER_RULES, jails_dump=JAIL_DUMP)
    assert "in /etc/ufw/after.rules, put the line '-A DOCKER-USER -m connmark" in exemption
    assert exemption.endswith("run 'ufw reload; fail2ban-client reload --restart'")


def test_a_line_of_fail2ban_with_too_many_brackets_is_skipped() -> None:
    assert not list(configured_jails("['multi-set', " + "'a'{{range" * 190))
