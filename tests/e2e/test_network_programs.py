"""Real etcd, WireGuard and dnsmasq work on an encrypted overlay network, across engines 26 and 28."""

import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.engine_labs import with_engines
from support.env import require_binary, wait_until
from support.outside import Outside
from support.own_certificates import certificate_pem, key_pem, new_key
from support.program_image import build_program_image

from pyswarm.overlay.types.network import RESOLVER_ADDR, RESOLVER_NAME

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

IMAGE = "programs"
ENGINES = {"h1": "26", "h2": "28", "h3": "28"}
MEMBERS = {"etcd1": "h1", "etcd2": "h2", "etcd3": "h3"}
SUBNET, RESOLVER = "172.29.74.0/24", "172.29.74.53"
VPN_PORT = 18520


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """An encrypted swarm, whose hosts have an image with the programs."""
    with with_engines("e2np", list(ENGINES.values()), "--encrypted") as cluster:
        build_program_image(cluster.lab, "h1", IMAGE, "etcd", "etcdctl", "wireguard-go", "wg", "nft", "dnsmasq")
        archive = str(cluster.lab.datadir / "programs.tar")
        cluster.lab.docker("h1", "save", f"--output={archive}", IMAGE)
        for host in cluster.hosts[1:]:
            cluster.lab.docker(host, "load", f"--input={archive}")
        cluster.lab.sh("h1", "pyswarm", "swarm", "update", "--allow=device")
        yield cluster


class Project:
    """A Compose project, whose commands are typed on h1."""

    def __init__(self, swarm: Cluster, file: Path) -> None:
        self._swarm, self._file = swarm, file

    def up(self, model: dict[str, Any]) -> None:
        """Deploys the model, and asserts that its network is encrypted."""
        self._file.write_text(json.dumps(model))
        self.compose("up", "--pull=never", "--wait-timeout=120")
        assert self._swarm.get(f"/networks/{model['name']}_default")["Options"]["encrypted"] == "true"

    def compose(self, *argv: str) -> str:
        return self._swarm.lab.sh("h1", "pyswarm", "compose", f"--file={self._file}", *argv).stdout


@pytest.fixture
def project(swarm: Cluster, tmp_path: Path) -> Iterator[Project]:
    made = Project(swarm, tmp_path / "compose.yaml")
    yield made
    made.compose("down", "--volumes")


def service(host: str, command: str | list[str], **keys: object) -> dict[str, Any]:
    deploy = {"placement": {"constraints": [f"node.hostname=={host}"]}}
    return {"image": IMAGE, "init": True, "restart": "always", "command": command, "deploy": deploy, **keys}


def etcd_model(name: str, scheme: str) -> dict[str, Any]:
    """Returns a project of three members. A member's health check passes only while there is a quorum."""
    peers = ",".join(f"{member}={scheme}://{member}:2380" for member in MEMBERS)
    services = {
        member: service(
            host,
            f"etcd --name={member} --data-dir=/data --initial-cluster={peers} "
            f"--listen-peer-urls={scheme}://0.0.0.0:2380 --initial-advertise-peer-urls={scheme}://{member}:2380 "
            f"--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://{member}:2379",
            healthcheck={"test": ["CMD", "etcdctl", "endpoint", "health"], "interval": "3s", "retries": 20},
            volumes=[f"{member}:/data"],
            environment={},
        )
        for member, host in MEMBERS.items()
    }
    return {"name": name, "services": services, "volumes": {member: {} for member in MEMBERS}}


def check_peer_certificates(model: dict[str, Any]) -> None:
    """Gives each member a certificate for its name, and the endpoint mode that the manual advises for that."""
    keys = {member: new_key() for member in MEMBERS}
    certificates = {member: certificate_pem(key, member, subject=member) for member, key in keys.items()}
    model["configs"] = {"trusted": {"content": b"".join(certificates.values()).decode()}}
    for member, settings in model["services"].items():
        model["configs"][member] = {"content": (certificates[member] + key_pem(keys[member])).decode()}
        settings["configs"] = ["trusted", {"source": member, "target": "/own"}]
        settings["command"] += (
            " --peer-client-cert-auth --peer-trusted-ca-file=/trusted --peer-cert-file=/own --peer-key-file=/own"
        )
        settings["deploy"]["endpoint_mode"] = "dnsrr"


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_members_of_etcd_come_up_and_survive_an_update(swarm: Cluster, project: Project, scheme: str) -> None:
    model = etcd_model(scheme, scheme)
    if scheme == "https":
        check_peer_certificates(model)

    def containers() -> set[str]:
        return {task.container for member in MEMBERS for task in swarm.running(f"{scheme}_{member}")}

    def etcdctl(member: str, *argv: str) -> str:
        return project.compose("exec", "-T", "etcd1", "etcdctl", f"--endpoints={member}:2379", *argv).strip()

    project.up(model)
    before = containers()
    assert len(before) == len(MEMBERS)
    assert etcdctl("etcd2", "put", "written", "before") == "OK"

    for settings in model["services"].values():
        settings["environment"]["RELEASE"] = "2"
    project.up(model)

    assert len(containers() - before) == len(MEMBERS)
    assert [etcdctl(member, "get", "--print-value-only", "written") for member in MEMBERS] == ["before"] * 3
    assert etcdctl("etcd3", "put", "written", "after") == "OK"


def key_pair() -> tuple[str, str]:
    private = subprocess.check_output(["wg", "genkey"], text=True).strip()
    return private, subprocess.check_output(["wg", "pubkey"], input=private, text=True).strip()


def tunnel_script(private_key: str, address: str, settings: str, last_step: str) -> list[str]:
    """Returns the command of a container that is one end of a WireGuard tunnel."""
    steps = (
        "mkdir -p /var/run",
        "wireguard-go wg0",
        f"echo {private_key} > /key",
        f"wg set wg0 private-key /key {settings}",
        f"ip address add {address}/24 dev wg0",
        "ip link set wg0 up",
        last_step,
        "exec sleep 9999",
    )
    return ["sh", "-ec", "\n".join(steps)]


@pytest.mark.parametrize(("vpn_host", "other_host"), [("h1", "h2"), ("h2", "h1")], ids=["on-26", "on-28"])
def test_a_client_of_a_wireguard_server_resolves_and_reaches_a_service(
    swarm: Cluster, project: Project, vpn_host: str, other_host: str
) -> None:
    (server_key, server_public), (client_key, client_public) = key_pair(), key_pair()
    masquerade = (
        "nft 'add table ip vpn; add chain ip vpn out { type nat hook postrouting priority 100; }; "
        "add rule ip vpn out ip saddr 192.0.2.0/24 masquerade'"
    )
    serve = f"listen-port 51820 peer {client_public} allowed-ips 192.0.2.2/32"
    services = {
        "vpn": service(
            vpn_host,
            tunnel_script(server_key, "192.0.2.1", serve, masquerade),
            cap_add=["NET_ADMIN"],
            devices=["/dev/net/tun"],
            sysctls=["net.ipv4.ip_forward=1"],
            ports=[f"{VPN_PORT}:51820/udp"],
        ),
        "resolver": service(other_host, "dnsmasq --no-daemon", networks={"default": {"ipv4_address": RESOLVER}}),
        "web": service(other_host, "httpd -f -h /bin"),
    }
    networks = {"default": {"ipam": {"config": [{"subnet": SUBNET}]}}}
    project.up({"name": f"home-{vpn_host}", "services": services, "networks": networks})

    # The client is on the default bridge of a host without the network, and comes in through the routing mesh.
    connect = f"peer {server_public} endpoint {swarm.lab.ip(other_host)}:{VPN_PORT} allowed-ips {SUBNET}"
    script = tunnel_script(client_key, "192.0.2.2", connect, f"ip route add {SUBNET} dev wg0")
    options = ("--name=client", "--cap-add=NET_ADMIN", "--device=/dev/net/tun", f"--dns={RESOLVER}")
    with ExitStack() as stack:
        stack.callback(swarm.lab.docker, "h3", "rm", "--force", "client")
        swarm.lab.docker("h3", "run", "--detach", *options, IMAGE, *script)

        def in_client(command: str) -> str:
            return swarm.inside("h3", "client", "sh", "-c", command).stdout

        (virtual_ip,) = swarm.get(f"/services/home-{vpn_host}_web")["Endpoint"]["VirtualIPs"]
        address = virtual_ip["Addr"].partition("/")[0]
        wait_until(lambda: address in in_client("nslookup -type=a web").split(), 30, "the name resolves")
        # The tunnel's MTU is larger than the network's, so only a large file shows that full packets pass.
        digest = hashlib.sha256(Path(str(shutil.which("wireguard-go"))).read_bytes()).hexdigest()
        assert digest in in_client("timeout 40 wget -q -O- http://web/wireguard-go | sha256sum")


@pytest.mark.parametrize("host", ["h1", "h2"])
def test_a_name_server_on_port_53_in_mode_host_sees_its_clients(
    swarm: Cluster, project: Project, host: str
) -> None:
    require_binary("dig")
    name, blocked = f"blocker-{host}", "192.0.2.99"
    command = f"dnsmasq --no-daemon --no-resolv --log-queries --address=/#/{blocked}"
    ports = [{"mode": "host", "target": 53, "published": 53, "protocol": protocol} for protocol in ("udp", "tcp")]
    services = {"dns": service(host, command, ports=ports), "web": service(host, "httpd -f -h /bin")}
    project.up({"name": name, "services": services})

    with closing(Outside(swarm.lab)) as outside:
        for protocol in ("notcp", "tcp"):
            query = ("dig", "+short", f"+{protocol}", f"@{swarm.lab.ip(host)}", f"{protocol}.example")
            assert outside.run(*query).split() == [blocked]
        (server,) = swarm.running(f"{name}_dns")
        for protocol in ("notcp", "tcp"):
            line = f"query[A] {protocol}.example from {outside.addr}"
            assert line in swarm.lab.docker(host, "logs", server.container).stderr

    (web,) = swarm.running(f"{name}_web")
    (virtual_ip,) = swarm.get(f"/services/{name}_web")["Endpoint"]["VirtualIPs"]
    # The engine forwards to the second address. The engine's rules for port 53 must not take those queries.
    for resolver in ("127.0.0.11", RESOLVER_ADDR):
        answer = swarm.inside(host, web.container, "nslookup", "-type=a", "web", resolver).stdout
        assert virtual_ip["Addr"].partition("/")[0] in answer.split()
    for protocol in ("+notcp", "+tcp"):
        answer = swarm.lab.sh(host, "dig", "+short", protocol, f"@{RESOLVER_ADDR}", RESOLVER_NAME).stdout
        assert answer.split() == [RESOLVER_ADDR]
