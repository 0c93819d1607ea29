"""``pyswarm.ports.allow`` on real hosts: both modes, both address families, and only where the port is."""

from collections.abc import Iterator
from contextlib import closing

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.outside import PYTHON, Outside
from support.volume_commands import pyswarm

from pyswarm.overlay.types.network import RESOLVER_ADDR

pytestmark = [pytest.mark.e2e, pytest.mark.long]

LABEL = "pyswarm.ports.allow"
#: Prints "dropped" if nothing comes back. A refusal is an answer too.
_PROBE = """
import socket, sys
addr, port, protocol = sys.argv[1:]
family = socket.AF_INET6 if ":" in addr else socket.AF_INET
with socket.socket(family, socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM) as s:
    s.settimeout(2)
    try:
        s.connect((addr, int(port))); s.send(b"GET / HTTP/1.0\\r\\n\\r\\n"); s.recv(1); print("served")
    except OSError as exc:
        print("dropped" if isinstance(exc, TimeoutError) else "refused")
"""


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("allow", hosts=2, managers=1) as made:
        yield made


def test_only_listed_clients_reach_the_ports(swarm: Cluster) -> None:
    lab = swarm.lab
    h1, h2 = lab.ip("h1"), lab.ip("h2")
    with closing(Outside(lab)) as outside:
        device = outside.run("ip", "-o", "route", "get", h1).split()[2]
        outside.run("ip", "addr", "add", "fd00:6::fe/64", "dev", device, "nodad")
        lab.sh("h2", "ip", "addr", "add", "fd00:6::2/64", "dev", "eth0", "nodad")
        ports = [(h1, "8080", "tcp"), (h2, "8080", "tcp"), (h1, "8053", "udp"), (h2, "8081", "tcp")]
        ports.append(("fd00:6::2", "8081", "tcp"))

        def answers() -> list[str]:
            return [outside.run(*PYTHON, _PROBE, *port).strip() for port in ports]

        def expect(*wanted: str) -> None:
            wait_until(lambda: answers() == list(wanted), 40, f"the ports answer {wanted}")

        def has_table(host: str) -> bool:
            return "pyswarm_allow" in lab.sh(host, "nft", "list", "tables").stdout

        published = ("-p", "8080:80", "-p", "8053:53/udp", "-p", "mode=host,published=8081,target=80")
        options = ("--init", "--constraint", "node.hostname==h2", "--label", f"{LABEL}=192.0.2.0/24,192.0.2.7")
        pyswarm(
            swarm,
            "service",
            "create",
            "--no-resolve-image",
            "--name",
            "db",
            *published,
            *options,
            "busybox",
            "httpd",
            "-f",
        )
        started = swarm.starts_of("db")
        assert answers() == ["dropped"] * 5
        assert outside.run(*PYTHON, _PROBE, h1, "8081", "tcp") == "refused\n"
        # Every container reaches the resolver's address, which is one of the host's.
        outside.run("ip", "route", "add", RESOLVER_ADDR, "via", h2)
        assert outside.run(*PYTHON, _PROBE, RESOLVER_ADDR, "8081", "tcp") == "dropped\n"
        for port in ("8080", "8081"):
            assert lab.sh("h2", *PYTHON, _PROBE, "127.0.0.1", port, "tcp").stdout == "served\n"

        pyswarm(swarm, "service", "update", "--label-add", f"{LABEL}={outside.addr}", "db")
        expect("served", "served", "refused", "served", "dropped")
        pyswarm(swarm, "service", "update", "--label-add", f"{LABEL}=fd00:6::/64", "db")
        expect("dropped", "dropped", "dropped", "dropped", "served")
        assert swarm.starts_of("db") == started

        lab.sh("h2", "nft", "delete", "table", "inet", "pyswarm_allow")
        wait_until(lambda: has_table("h2"), 5, "the table is repaired")
        pyswarm(swarm, "service", "update", "--label-rm", LABEL, "db")
        expect("served", "served", "refused", "served", "served")
        assert not any(map(has_table, swarm.hosts))
