"""A project does not move in while only its server's firewall keeps clients away from a port."""

from types import SimpleNamespace
from typing import Any

import pytest
from support.project_files import in_shop, loaded, web  # noqa: F401 - a fixture

from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.deploy.move_in.plan.guarded_ports import require_no_guarded_port
from pyswarm.cli.shared.errors import CliError, Unsupported
from pyswarm.common.docker.foreign import ForeignHost, ForeignNetwork
from pyswarm.overlay.firewall.iptables import RULES

PORT = "ports: ['15432:5432']"
BY_TARGET = "DOCKER-USER -i eth0 -p tcp -m tcp --dport 5432 -j DROP"
NETWORK = {"Id": "0123456789abcdef", "Driver": "bridge", "IPAM": {"Config": [{"Subnet": "172.20.0.0/16"}]}}
#: The rules of ufw-docker. Its chain ``allowed`` gets the user's exceptions.
UFW = (
    "DOCKER-USER -j allowed",
    "DOCKER-USER -s 10.0.0.0/8 -j RETURN",
    "DOCKER-USER -d 172.16.0.0/12 -p tcp -m tcp --syn -j deny",
    "allowed -p tcp -m tcp --dport 22 -j ACCEPT",
    "deny -j DROP",
)
ALLOWED = "allowed -d 172.20.0.2/32 -p tcp -m tcp --dport 5432 -j ACCEPT"


def refusal(rules: tuple[str, ...] | None, *settings: str, is_running: bool = True) -> str:
    """Returns why the service cannot move in, or an empty text. ``rules`` is None if they cannot be read."""

    def get(_path: str) -> Any:
        if rules is None:
            raise Unsupported("the leader runs an earlier release")
        return {"Rules": "\n".join(f"-A {rule}" for rule in (*rules, *(f"DOCKER-USER {own}" for own in RULES)))}

    container = SimpleNamespace(
        service="web",
        endpoints={"shop_default": {"IPAddress": "172.20.0.2" * is_running}},
        inspected={"NetworkSettings": {"Ports": {"5432/tcp": [{"HostPort": "15432"}]} if is_running else None}},
    )
    server = ForeignHost("n2", "h2", networks=(ForeignNetwork("0123456789abcdef", "shop_default", "bridge"),))
    found: Any = SimpleNamespace(server=server, containers=[container], is_resumed=False)
    client: Any = SimpleNamespace(get=get, request=lambda *_args, **_options: NETWORK)
    try:
        require_no_guarded_port(client, found, translate(loaded({"compose.yaml": web(*settings)})).stack)
    except CliError as exc:
        return str(exc)
    return ""


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize(
    "rules",
    [
        (BY_TARGET,),
        ("DOCKER-USER -p tcp -m conntrack --ctorigdstport 15432 --ctdir ORIGINAL -j REJECT",),
        ("DOCKER-USER -m state --state ESTABLISHED -j RETURN", "DOCKER-USER ! -s 192.0.2.7/32 -i eth0 -j DROP"),
        ("DOCKER-USER -o br-0123456789ab -j DROP",),
        ("DOCKER-USER -d 172.20.0.2/32 -j DROP",),
        UFW,
        (ALLOWED.replace("-d", "-s 192.0.2.7/32 -d", 1), *UFW),
        ("allowed -s 192.0.2.7/32 -j RETURN", ALLOWED, *UFW),
    ],
)
def test_a_rule_that_guards_a_port_is_an_obstacle(rules: tuple[str, ...], is_running: bool) -> None:
    said = refusal(rules, PORT, is_running=is_running)
    assert said.startswith(
        f"the firewall of h2 guards the port 15432/tcp of web, as with the rule '-A {rules[-1]}'"
    )
    assert "pyswarm.ports.allow=" in said


@pytest.mark.parametrize(
    "rules",
    [
        (),
        ("DOCKER-USER -p tcp -m tcp --dport 15432 -j DROP",),
        ("DOCKER-USER -p udp -m udp --dport 5432 -j DROP",),
        ("DOCKER-USER -o br-other -j DROP", "DOCKER-USER -d 192.0.2.0/24 -j DROP"),
        ("DOCKER-USER -m conntrack --ctstate INVALID -j DROP",),
        ("DOCKER-USER -p tcp -m tcp --dport 5432 -j RETURN", "DOCKER-USER -i eth0 -j DROP"),
        (ALLOWED, *UFW),
    ],
)
def test_rules_that_let_everybody_reach_the_port_are_no_obstacle(rules: tuple[str, ...]) -> None:
    assert refusal(rules, PORT) == ""


def test_a_jail_guards_a_port_also_while_nobody_is_banned() -> None:
    jump = "DOCKER-USER -p tcp -m multiport --dports 5432 -j f2b-db"
    assert f"as with the rule '-A {jump}'" in refusal((jump, "f2b-db -j RETURN"), PORT)


def test_a_port_whose_number_the_engine_has_chosen_is_guarded_too() -> None:
    rule = "DOCKER-USER -p tcp -m conntrack --ctorigdstport 15000:16000 -j DROP"
    assert "guards the port 5432/tcp" in refusal((rule,), "ports: ['5432']")


@pytest.mark.parametrize("rules", [(BY_TARGET,), None])
def test_only_a_list_of_clients_or_a_loopback_address_ends_the_obstacle(rules: tuple[str, ...] | None) -> None:
    allow = "{pyswarm.ports.allow: 192.0.2.7}"
    assert "pyswarm.ports.allow=" in refusal(rules, PORT)
    assert refusal(rules, "ports: ['192.0.2.2:15432:5432']")
    assert not refusal(rules, PORT, f"labels: {allow}")
    assert not refusal(rules, PORT, f"deploy: {{labels: {allow}}}")
    assert not refusal(rules, "ports: ['127.0.0.1:15432:5432']")
