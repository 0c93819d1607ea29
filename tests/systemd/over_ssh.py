"""``make test-ssh``: from a laptop, three clean Debian hosts become a swarm that runs ``examples/shop``.
Then a host is added, and all are upgraded."""

import json
import os
import shutil
import signal
import sys
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support import debian_image
from support.env import wait_until
from support.steps import step
from systemd.hosts import ROOT, Server
from systemd.laptop import PUBLIC_NETWORK, SUDO_USER, Laptop, laptop_and_servers, public_address

TOKEN_FILE = "/etc/pyswarm/metrics-token"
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


class Story:
    """What a user does. The first host is reached as a user with sudo, the others as root."""

    def __init__(self, laptop: Laptop, servers: list[Server]) -> None:
        self.laptop = laptop
        self.servers = servers
        users = (SUDO_USER, "root", "root")
        self.hosts = [f"{user}@{public_address(server)}" for user, server in zip(users, servers, strict=True)]
        self.create = f"pyswarm swarm create {' '.join(self.hosts)}"
        self.unlock_key = ""

    def refuse(self) -> None:
        """An unreachable and an unsupported host are both named, and no host is changed."""
        last, unreachable = self.servers[-1], f"root@{PUBLIC_NETWORK}.99"
        last.sh("mv /etc/os-release /etc/os-release.real && echo ID=alpine >/etc/os-release")
        said = self.laptop.sh(f"{self.create} {unreachable}", code=1)
        last.sh("mv /etc/os-release.real /etc/os-release")
        assert f"{unreachable}: error: SSH failed" in said, said
        assert f"{self.hosts[-1]}: error: alpine is not supported" in said, said
        assert not any(server.sh("ls /opt /etc | grep pyswarm", check=False) for server in self.servers)

    def create_with_interruptions(self) -> None:
        """Each run continues where Ctrl-C ended the one before."""
        for text in ("installing Debian packages", "creating the swarm", "joining as a manager"):
            self.interrupt(self.create, text)
        print(self.laptop.sh(self.create), flush=True)
        form = "{{.Status.State}} {{.Status.Addr}} {{.ManagerStatus.Reachability}}"
        nodes = self.laptop.sh(f"pyswarm node inspect -f '{form}' $(pyswarm node ls -q)")
        assert nodes.splitlines() == [f"ready {server.address} reachable" for server in self.servers], nodes
        assert "Encrypted: true" in self.laptop.sh("pyswarm info")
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
        url = f"http://{public_address(server)}:{port_and_path}"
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
        print(self.laptop.sh("cd shop && pyswarm compose up"), flush=True)
        self.check_shop()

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
            command = f"venv/bin/python -c '{HTTPS_REQUEST}' {public_address(server)} {domain} || true"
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
        """A host of another swarm is refused. Once it has left that, it is added as a worker, and promoted."""
        spare, host = self.spare()
        spare.sh("pyswarm swarm leave --force 2>&1 && rm -r /etc/pyswarm")
        self.laptop.sh(f"pyswarm node rm --force {spare.name}")
        spare.sh(f"pyswarm swarm init --advertise-addr {spare.address}")
        for command in (self.create, f"pyswarm node add {host}"):
            assert f"{host}: error: it is in another swarm" in self.laptop.sh(command, code=1)
        spare.sh("pyswarm swarm leave --force 2>&1")
        said = self.laptop.sh(f"pyswarm node add {host}")
        print(said, flush=True)
        assert f"ready, as the worker {spare.name}" in said, said
        assert "Managers: 2" in self.laptop.sh("pyswarm info")
        print(self.laptop.sh(f"pyswarm node add --role manager {host}"), flush=True)
        assert "Managers: 3" in self.laptop.sh("pyswarm info")
        self.check_metrics()

    def upgrade(self) -> None:
        """It needs the unlock key, keeps the quorum, and passes no host that is unhealthy."""
        self.laptop.sh("pyswarm swarm update --autolock")
        self.unlock_key = self.laptop.sh("pyswarm swarm unlock-key -q").strip()
        self.laptop.client_file("common/version.py").write_text('VERSION = "99.0.0"\n')
        containers = [database(server) for server in self.servers]
        assert "not the swarm's unlock key" in self.laptop.sh("pyswarm swarm upgrade", "SWMKEY-1-wrong", code=1)

        broken, host = self.spare()
        broken.sh(PARTITION.format("-I"))
        state = f"pyswarm node inspect -f '{{{{.Status.State}}}}' {broken.name} || true"
        wait_until(lambda: self.laptop.sh(state) == "down\n", broken.limit_s, "the host is down")
        said = self.laptop.sh(f"pyswarm swarm upgrade --timeout 1s {self.hosts[0]}", self.unlock_key, code=1)
        assert "its restart would lose the quorum" in said, said
        said = self.laptop.sh("pyswarm swarm upgrade --timeout 3s", self.unlock_key, code=1)
        assert f"{host}: error: not healthy after 3 s" in said, said
        assert [server for server in self.servers if "99.0.0" in server.sh("pyswarmd --version")] == [broken]

        broken.sh(PARTITION.format("-D"))
        said = self.laptop.sh("pyswarm swarm upgrade", self.unlock_key)
        print(said, flush=True)
        assert (said.count("up to date"), said.count("upgraded from")) == (1, 2)
        assert all("99.0.0" in server.sh("pyswarm version -f '{{json .Server}}'") for server in self.servers)
        assert containers == [database(server) for server in self.servers]

    def check_secrets(self) -> None:
        """ssh's arguments are recorded on the laptop, and sudo's in the journal."""
        recorded = (self.laptop.home / "ssh.log").read_text()
        recorded += "".join(server.sh("journalctl --no-pager") for server in self.servers)
        assert "COMMAND=/usr/bin/docker" in recorded
        assert not [secret for secret in ("SWMTKN", self.unlock_key, self.metrics_token()) if secret in recorded]


def database(server: Server) -> str:
    """The ID of the database's container, if the server runs it."""
    return server.sh("docker ps -q --filter name=shop_db")


def main() -> None:
    """Tells the story."""
    with laptop_and_servers(("h1", "h2", "h3")) as (laptop, servers):
        story = Story(laptop, servers)
        with step("hosts that cannot be used are named"):
            story.refuse()
        with step("swarm create, interrupted three times"):
            story.create_with_interruptions()
        with step("compose up"):
            story.deploy_shop()
        with step("HTTPS, and a restart of a daemon"):
            story.check_https()
        with step("node add"):
            story.add_host()
        with step("swarm upgrade, with autolock"):
            story.upgrade()
            story.check_shop()
        story.check_secrets()


if __name__ == "__main__":
    main()
