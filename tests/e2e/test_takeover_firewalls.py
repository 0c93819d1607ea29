"""The remedies that a takeover gives for the real ufw and fail2ban outlast a reload of these programs."""

import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import takeover_lab
from support.docker_swarm import DockerSwarm
from support.env import require_binary, require_root, wait_until
from support.firewall_programs import fail2ban, install_ufw, run
from support.lab import Lab, available_engine
from support.wire import socket_in

from pyswarm.cli.provision.takeover import taking_over

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]
HOSTS = ("h1", "h2")
#: Lets ufw's routing rules decide on published ports, in the way of ufw-docker.
AFTER_RULES = """*filter
:ufw-user-forward - [0:0]
:DOCKER-USER - [0:0]
-A DOCKER-USER -j ufw-user-forward
-A DOCKER-USER -m conntrack --ctstate RELATED,ESTABLISHED -j RETURN
-A DOCKER-USER -s 172.16.0.0/12 -j RETURN
-A DOCKER-USER -i eth0 -p tcp -m tcp --dport 7000 -j RETURN
-A DOCKER-USER -d 10.0.0.0/8 -j DROP
-A DOCKER-USER -d 172.16.0.0/12 -j DROP
COMMIT
"""
ROUTES = (
    "allow log proto tcp to any port 8080",
    "allow proto tcp to any port 80",
    "deny proto tcp to any port 15432",
    "allow proto tcp to any port 15000:16000",
    "limit proto tcp to any port 8443",
)
JAIL = """[web]
enabled = true
filter =
failregex = ^refused <HOST>
logpath = /srv/fail2ban.log
backend = polling
chain = DOCKER-USER
port = 8080
"""
#: Whether these rules let a client reach each published port. All of them lead to the port 80.
IS_OPEN = {8080: True, 7000: True, 15001: True, 15432: False, 9000: False}
LIMITED_PORT = 8443


@pytest.fixture
def lab() -> Iterator[Lab]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("dfw") as made:
        made.down()
        made.up(len(HOSTS), "--stock", "--engine", available_engine("26"))
        yield made


def connect(lab: Lab, host: str, port: int) -> str:
    """Returns the address of a client outside the swarm if it can connect to a port, or else an empty text."""
    with socket_in(lab.netns("sw"), socket.SOCK_STREAM) as sock:
        sock.settimeout(2)
        return "" if sock.connect_ex((lab.ip(host), port)) else str(sock.getsockname()[0])


def wait_for_ports(lab: Lab, when: str) -> None:
    def is_as_before() -> bool:
        found = [{port: bool(connect(lab, host, port)) for port in IS_OPEN} for host in HOSTS]
        print(when, found)
        return found == [IS_OPEN] * len(HOSTS)

    wait_until(is_as_before, 60, f"the same ports are open {when}")


def follow(obstacle: str, after_rules: Path, jails: Path) -> str:
    """Edits a file as an obstacle says, and returns the command that the obstacle then asks for."""
    *quoted, command = re.findall(r"(?<= )'([^']+)'", obstacle)
    text = after_rules.read_text()
    if "replace it with the lines" in obstacle:
        assert "in /srv/etc/ufw/after.rules" in obstacle
        assert f"{quoted[0]}\n" in text
        after_rules.write_text(text.replace(f"{quoted[0]}\n", "".join(f"{line}\n" for line in quoted[1:])))
    elif "before that chain's other rules" in obstacle:
        after_rules.write_text(text.replace("-A DOCKER-USER", f"{quoted[0]}\n-A DOCKER-USER", 1))
    else:
        assert "fail2ban's jail web would miss 8080/tcp" in obstacle
        jails.write_text(jails.read_text().replace("port = 8080", quoted[0]))
    return str(command)


def test_the_same_clients_pass_after_ufw_and_fail2ban_are_reloaded(lab: Lab) -> None:
    DockerSwarm(lab, len(HOSTS), 1).form()
    ports = [f"--publish={port}:80" for port in (*IS_OPEN, LIMITED_PORT)]
    options = ("-d", "--init", "--no-resolve-image", "--name", "web", "--constraint", "node.hostname==h2")
    lab.docker("h1", "service", "create", *options, *ports, "busybox", "httpd", "-f", "-h", "/www")
    wait_until(lambda: "1/1" in lab.docker("h1", "service", "ls").stdout, 60, "web runs", 1.0)
    after_rules = {host: install_ufw(lab, host) for host in HOSTS}
    for host, other in zip(HOSTS, reversed(HOSTS), strict=True):
        after_rules[host].write_text(after_rules[host].read_text() + AFTER_RULES)
        commands = (f"allow from {lab.ip(other)}", *(f"route {rule}" for rule in ROUTES), "--force enable")
        run(lab, host, "\n".join(f"ufw {command}" for command in commands))
    machines = [takeover_lab.LabMachine(lab, host) for host in HOSTS]

    with fail2ban(lab, "h1", JAIL) as jails:
        obstacles = taking_over.check(machines, None, encrypted=True).obstacles
        print(*obstacles, sep="\n")
        assert sum("fail2ban's jail" in obstacle for obstacle in obstacles) == 1, "nobody has been banned yet"
        for obstacle in obstacles:
            host = obstacle.removeprefix("host ").partition(":")[0]
            run(lab, host, follow(obstacle, after_rules[host], jails))
        takeover_lab.take_over(machines)
        wait_for_ports(lab, "after the takeover")

        for host in HOSTS:
            run(lab, host, "ufw reload; ufw route insert 1 deny from 192.0.2.1")
            # A new network namespace has no chains, like a host that boots.
            run(lab, host, "unshare --net /srv/lib/ufw/ufw-init --rootdir /srv --datadir /srv start")
        run(lab, "h1", "fail2ban-client reload --restart")
        wait_for_ports(lab, "after the reload")
        assert [bool(connect(lab, "h1", LIMITED_PORT)) for _ in range(7)] == [True] * 5 + [False] * 2

        client = connect(lab, "h1", 8080)
        run(lab, "h1", f"fail2ban-client set web banip {client}")
        wait_until(lambda: not connect(lab, "h1", 8080), 30, "the ban applies")
        run(lab, "h1", f"fail2ban-client set web unbanip {client}")
        wait_for_ports(lab, "after the ban")
