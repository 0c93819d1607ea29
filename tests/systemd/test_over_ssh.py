"""From a laptop, three rented servers become a swarm that runs ``examples/shop``, and that answers while the first
is off. Then a host is added, and all are upgraded and rebooted.
"""

import json
import os
import re
import shutil
import signal
from collections.abc import Iterator
from functools import partial
from itertools import product

import pytest
from support import debian_image
from support.env import wait_until
from systemd.hosts import DEBIAN_12, FRESH_DEBIAN_12, FRESH_DEBIAN_13, ROOT
from systemd.laptop import Laptop, alias, laptop_and_servers
from systemd.provider import NEIGHBOUR_BYTES, NEIGHBOURS, PUBLIC_NETWORK, SUDO_USER, Server
from systemd.reboots import reboot_all

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

TOKEN_FILE = "/etc/pyswarm/metrics-token"
NEXT_VERSION = "99.0.0"
PARTITION = "for chain in INPUT OUTPUT; do iptables {} $chain -p tcp --dport 2377 -j REJECT; done"
#: Prints the status and the body of a response. Arguments: the URL, and a form. Standard input: a token.
REQUEST = """
import http.client, sys, urllib.parse
url, form = urllib.parse.urlsplit(sys.argv[1]), "".join(sys.argv[2:])
headers = {"Authorization": "Bearer " + sys.stdin.read(), "Content-Type": "application/x-www-form-urlencoded"}
connection = http.client.HTTPConnection(url.netloc, timeout=30)
connection.request("POST" if form else "GET", url.path, form, headers)
response = connection.getresponse()
print(response.status, response.read().decode())
"""
#: Prints the status line of a response over HTTPS. Arguments: the address, and the domain. Standard input: the CA.
HTTPS_REQUEST = """
import socket, ssl, sys
address, domain = sys.argv[1:]
context = ssl.create_default_context(cadata=sys.stdin.read())
with context.wrap_socket(socket.create_connection((address, 443), 30), server_hostname=domain) as connection:
    connection.sendall(f"GET /orders HTTP/1.1\\r\\nHost: {domain}\\r\\n\\r\\n".encode())
    print(connection.makefile().readline())
"""
#: Prints the size of a response. Argument: the address.
DOWNLOAD = "import sys, urllib.request as u; print(len(u.urlopen('http://' + sys.argv[1], timeout=30).read()))"


class Story:
    """What a user does."""

    def __init__(self, laptop: Laptop, servers: list[Server]) -> None:
        self.laptop = laptop
        self.servers = servers
        self.hosts = [f"{SUDO_USER}@{alias(server)}" for server in servers]
        self.create = f"pyswarm swarm create {' '.join(self.hosts)}"
        self.unlock_key = ""

    def refuse(self) -> None:
        """Hosts that refuse root, are unsupported or are unreachable are all named, and none is changed."""
        last, unreachable = self.servers[-1], f"root@{PUBLIC_NETWORK}.99"
        as_root = f"root@{alias(self.servers[0])}"
        last.sh("mv /etc/os-release /etc/os-release.real && echo ID=alpine >/etc/os-release")
        said = self.laptop.sh(f"pyswarm swarm create {as_root} {' '.join(self.hosts[1:])} {unreachable}", code=1)
        last.sh("mv /etc/os-release.real /etc/os-release")
        assert re.search(f"{as_root}: error: .* Use {self.hosts[0]} instead", said), said
        assert f"{unreachable}: error: SSH failed" in said, said
        assert f"{self.hosts[-1]}: error: alpine is not supported" in said, said
        assert not any(server.sh("ls /opt /etc | grep pyswarm", check=False) for server in self.servers)

    def create_with_interruptions(self) -> None:
        """Each run continues where Ctrl-C ended the one before."""
        for text in ("installing Debian packages", "creating the swarm", "joining as a manager"):
            self.interrupt(self.create, text)
        self.laptop.sh(self.create)
        form = "{{.Status.State}} {{.Status.Addr}} {{.ManagerStatus.Reachability}}"
        nodes = self.laptop.sh(f"pyswarm node inspect -f '{form}' $(pyswarm node ls -q)")
        assert nodes.splitlines() == [f"ready {server.address} reachable" for server in self.servers], nodes
        assert "Encrypted: true" in self.laptop.sh("pyswarm info")
        for server in self.servers:
            version, live_restore = server.sh(
                "docker info -f '{{.ServerVersion}} {{.LiveRestoreEnabled}}'"
            ).split()
            assert (live_restore == "true") == (int(version.partition(".")[0]) >= 26), (version, live_restore)
        self.check_metrics()

    def interrupt(self, command: str, text: str) -> None:
        """Presses Ctrl-C when the command has printed the text."""
        with self.laptop.start(command) as process:
            assert process.stdout is not None
            said = ""
            while text not in said and (line := process.stdout.readline()):
                said += line
            assert text in said, said
            os.killpg(process.pid, signal.SIGINT)
            said += process.communicate()[0]
        assert "Run the same command again" in said, said

    def request(self, server: Server, port_and_path: str, form: str = "", token: str = "") -> str:
        """Sends a request from the laptop."""
        url = f"http://{server.public_address}:{port_and_path}"
        return self.laptop.sh(f"venv/bin/python -c '{REQUEST}' {url} {form}", stdin=token)

    def metrics_token(self) -> str:
        """The first host's token."""
        return self.servers[0].sh(f"cat {TOKEN_FILE}").strip()

    def check_metrics(self) -> None:
        """One token opens the metrics of all hosts."""
        for server in self.servers:
            assert self.request(server, "9323/metrics").startswith("401 ")
            assert self.request(server, "9323/metrics", token=self.metrics_token()).startswith("200 ")
            assert server.sh(f"stat -c %a {TOKEN_FILE}") == "600\n"

    def deploy_shop(self) -> None:
        """The hosts reach no registry, so the manager is given the base image."""
        shutil.copy(debian_image.root_file_system(), self.servers[0].path("/root/debian.tar"))
        self.servers[0].sh(f"docker import /root/debian.tar {debian_image.NAME} && rm /root/debian.tar")
        shutil.copytree(ROOT / "examples/shop", self.laptop.home / "shop")
        said = self.laptop.sh("cd shop && pyswarm compose up")
        (printed,) = set(re.findall(r"http://(\S+):8080", said))
        assert printed in [server.public_address for server in self.servers], printed
        self.check_shop()

    def check_neighbours(self) -> None:
        """Hosts and tasks download from the private network's other subnets, in packets of the full size."""
        places = ("", "docker exec $(docker ps -q --filter name=shop_web)")
        for server, place, neighbour in product(self.servers, places, NEIGHBOURS):
            assert server.sh(f'{place} python3 -c "{DOWNLOAD}" {neighbour}') == f"{NEIGHBOUR_BYTES}\n"

    def lose_first_host(self) -> None:
        """The client turns to another manager, which reports the host as down. Then the host comes back."""
        first = self.servers[0]
        first.switch_off()
        said = self.laptop.sh("pyswarm status --format json || true")
        assert '"Healthy":' in said, said
        self.wait_for_state(first, "down")
        said = self.laptop.sh("pyswarm status", code=1)
        assert first.name in said, said
        first.start()
        self.wait_for_state(first, "ready")
        healthy = "pyswarm status --format '{{.Healthy}}' || true"
        wait_until(lambda: self.laptop.sh(healthy) == "true\n", 3 * first.limit_s, "the shop is whole again")
        self.check_shop()

    def wait_for_state(self, server: Server, state: str) -> None:
        """Waits until the managers see a host in that state."""
        command = f"pyswarm node inspect -f '{{{{.Status.State}}}}' {server.name} 2>/dev/null || true"
        wait_until(lambda: self.laptop.sh(command) == f"{state}\n", server.limit_s, f"{server.name} is {state}")

    def check_shop(self) -> None:
        """Each host takes an order."""
        for server in self.servers:
            status, body = self.request(server, "8080/orders", "item=teapot").split(" ", 1)
            assert status.startswith("2"), body
            assert json.loads(body)["id"]

    def check_https(self) -> None:
        """Each host serves the shop's domain, signed by the swarm's CA. The proxy outlives its daemon."""
        labels = self.laptop.sh("pyswarm service inspect -f '{{json .Spec.Labels}}' $(pyswarm service ls -q)")
        domains = next(filter(None, (json.loads(line).get("pyswarm.domain") for line in labels.splitlines())))
        domain, ca = domains.split(",")[0], self.laptop.sh("pyswarm domain ca")

        def serves(server: Server) -> bool:
            command = f"venv/bin/python -c '{HTTPS_REQUEST}' {server.public_address} {domain} || true"
            return self.laptop.sh(command, stdin=ca).startswith("HTTP/1.1 200")

        for server in self.servers:
            wait_until(partial(serves, server), server.limit_s, f"{server.name} serves {domain}")
        spare, _ = self.spare()
        assert spare.sh("systemctl is-enabled haproxy", check=False) == "disabled\n"
        processes = "ps -o uid=,pid= -C haproxy"
        before = spare.sh(processes)
        assert {line.split()[0] for line in before.splitlines()} == {"65530"}, before
        spare.sh("systemctl restart pyswarmd")
        assert serves(spare)
        assert set(spare.sh(processes).splitlines()) & set(before.splitlines())

    def spare(self) -> tuple[Server, str]:
        """A server that the context and the database do not need, and its SSH destination."""
        return next(pair for pair in zip(self.servers[1:], self.hosts[1:], strict=True) if not database(pair[0]))

    def add_host(self) -> None:
        """A host of another swarm is refused. Once it has left that, root adds it as a worker, and promotes it."""
        spare, _ = self.spare()
        spare.allow_root()
        host = self.hosts[self.servers.index(spare)] = f"root@{alias(spare)}"
        spare.sh("pyswarm swarm leave --force 2>&1 && rm -r /etc/pyswarm")
        self.laptop.sh(f"pyswarm node rm --force {spare.name}")
        spare.sh(f"pyswarm swarm init --advertise-addr {spare.address}")
        for command in (f"pyswarm swarm create {' '.join(self.hosts)}", f"pyswarm node add {host}"):
            assert f"{host}: error: it is in another swarm" in self.laptop.sh(command, code=1)
        spare.sh("pyswarm swarm leave --force 2>&1")
        said = self.laptop.sh(f"pyswarm node add {host}")
        assert f"ready, as the worker {spare.name}" in said, said
        assert "Managers: 2" in self.laptop.sh("pyswarm info")
        self.laptop.sh(f"pyswarm node add --role manager {host}")
        assert "Managers: 3" in self.laptop.sh("pyswarm info")
        self.check_metrics()

    def upgrade(self) -> None:
        """An upgrade needs the unlock key, keeps the quorum, and passes no host that is unhealthy."""
        containers = [database(server) for server in self.servers]
        assert "not the swarm's unlock key" in self.laptop.sh("pyswarm swarm upgrade", "SWMKEY-1-wrong", code=1)

        broken, host = self.spare()
        broken.sh(PARTITION.format("-I"))
        self.wait_for_state(broken, "down")
        said = self.laptop.sh(f"pyswarm swarm upgrade --timeout 1s {self.hosts[0]}", self.unlock_key, code=1)
        assert "its restart would lose the quorum" in said, said
        said = self.laptop.sh("pyswarm swarm upgrade --timeout 3s", self.unlock_key, code=1)
        assert f"{host}: error: not healthy after 3 s" in said, said
        assert [server for server in self.servers if NEXT_VERSION in server.sh("pyswarmd --version")] == [broken]

        broken.sh(PARTITION.format("-D"))
        said = self.laptop.sh("pyswarm swarm upgrade", self.unlock_key)
        assert (said.count("up to date"), said.count("upgraded from")) == (1, 2)
        assert all(NEXT_VERSION in server.sh("pyswarm version -f '{{json .Server}}'") for server in self.servers)
        assert containers == [database(server) for server in self.servers]

    def reboot(self) -> None:
        """The shop has every order that it confirmed during the reboots."""
        confirmed = reboot_all(self.laptop, self.servers, self.unlock_key)
        stored = json.loads(self.request(self.servers[0], "8080/orders").split(" ", 1)[1])
        assert confirmed
        assert not set(confirmed) - {(order["item"], order["id"]) for order in stored}

    def lock(self) -> None:
        """Turns autolock on."""
        self.laptop.sh("pyswarm swarm update --autolock")
        self.unlock_key = self.laptop.sh("pyswarm swarm unlock-key -q").strip()

    def check_secrets(self) -> None:
        """ssh's arguments are recorded on the laptop, and sudo's in the journal."""
        recorded = (self.laptop.home / "ssh.log").read_text()
        recorded += "".join(server.sh("journalctl --no-pager") for server in self.servers)
        assert "COMMAND=/usr/bin/docker" in recorded
        assert not [secret for secret in ("SWMTKN", self.unlock_key, self.metrics_token()) if secret in recorded]


def database(server: Server) -> str:
    """The ID of the database's container, if the server runs it."""
    return server.sh("docker ps -q --filter name=shop_db")


@pytest.fixture
def story() -> Iterator[Story]:
    """The first installation on a fresh server is tested here, with each release of Debian."""
    with laptop_and_servers((FRESH_DEBIAN_12, FRESH_DEBIAN_13, DEBIAN_12)) as (laptop, servers):
        yield Story(laptop, servers)


def test_fresh_servers_become_a_swarm_that_is_extended_upgraded_and_rebooted(story: Story) -> None:
    story.refuse()
    story.create_with_interruptions()
    story.deploy_shop()
    story.check_neighbours()
    story.lose_first_host()
    story.check_https()
    story.add_host()
    story.lock()
    with story.laptop.client_of_version(NEXT_VERSION):
        story.upgrade()
        story.check_shop()
        story.check_secrets()
        story.reboot()
