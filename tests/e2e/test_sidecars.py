"""A service in the network of a WireGuard client sends nothing past the tunnel, also while that is replaced."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import inside, pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PORT = 8099
IDLE = "trap 'exit 0' TERM; sleep 9999 & wait"
TUNNEL = """wireguard-go -f wg0 & tunnel=$!
until echo $KEY | wg set wg0 private-key /dev/stdin; do sleep 0.1; done
ip link set wg0 up
"""
#: It answers for the address that ``outside`` has without the tunnel.
SERVER = f"""{TUNNEL}wg set wg0 listen-port 51820 peer $PEER allowed-ips 192.168.99.2/32
ip addr add 192.168.99.1/24 dev wg0; ip addr add $TARGET/32 dev lo
mkdir /w; echo tunnel > /w/index.html; httpd -p {PORT} -h /w; {IDLE}"""
#: It is slow to connect and has no kill switch, so the host's route works before and after the tunnel.
CLIENT = f"""set -e; sleep 3; {TUNNEL}wg set wg0 peer $PEER endpoint server:51820 allowed-ips 0.0.0.0/0
ip addr add 192.168.99.2/24 dev wg0; ip route add $TARGET/32 dev wg0; touch /tmp/up
trap 'kill $tunnel; sleep 1; exit 0' TERM; wait"""
#: It goes on sending during its grace period.
APP = f"""mkdir /w; echo app > /w/index.html; httpd -p 80 -h /w
while :; do timeout 1 wget -qO- http://$TARGET:{PORT}; sleep 0.1; done"""
OUTSIDE = f"mkdir /w; echo direct > /w/index.html; httpd -f -v -p {PORT} -h /w 2> /tmp/requests & {IDLE}"


def _output(*argv: str, given: str = "") -> str:
    return subprocess.run(argv, input=given, capture_output=True, text=True, check=True).stdout.strip()


def _write_image(directory: Path) -> None:
    for program in ("wg", "wireguard-go"):
        require_binary(program)
        path = str(shutil.which(program))
        for file in (path, *re.findall(r"/\S+", _output("ldd", path))):
            copy = directory / "root" / (f"bin/{program}" if file == path else file[1:])
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
    (directory / "Dockerfile").write_text("FROM busybox\nCOPY root /\n")


class Project:
    """``app`` runs in the network of ``vpn``. Both avoid the manager's host, which has the others."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.target = cluster.lab.ip("h1")
        self._file = directory / "compose.yaml"
        _write_image(directory)
        keys = [_output("wg", "genkey") for _ in range(2)]
        peers = [_output("wg", "pubkey", given=key) for key in reversed(keys)]

        def service(script: str, *env: str, host: str = "==h1") -> dict[str, object]:
            return {
                "image": "busybox",
                "command": ["sh", "-c", script.replace("$", "$$")],
                "environment": [f"TARGET={self.target}", *env],
                "stop_grace_period": "2s",
                "deploy": {"placement": {"constraints": [f"node.hostname{host}"]}},
            }

        wireguard = {"build": ".", "image": "tunnel", "cap_add": ["NET_ADMIN"], "devices": ["/dev/net/tun"]}
        services = {
            "outside": service(OUTSIDE) | {"ports": [f"{PORT}:{PORT}"]},
            "server": service(SERVER, f"KEY={keys[0]}", f"PEER={peers[0]}") | wireguard,
            "vpn": service(CLIENT, f"KEY={keys[1]}", f"PEER={peers[1]}", host="!=h1")
            | wireguard
            | {
                "healthcheck": {"test": "test -e /tmp/up", "interval": "1s", "retries": 30},
                "depends_on": ["server", "outside"],
                "ports": ["8098:80"],
            },
            "app": service(APP, host="!=h1") | {"network_mode": "service:vpn", "volumes": ["data:/data"]},
            "front": service(IDLE) | {"labels": {"pyswarm.domain": "site.test", "pyswarm.domain.port": "80"}},
            "site": service(f"mkdir /w; echo site > /w/index.html; httpd -h /w; {IDLE}")
            | {"network_mode": "service:front"},
        }
        self._file.write_text(json.dumps({"services": services, "volumes": {"data": {}}}))

    def run(self, *argv: str) -> str:
        command = ("env", "DOCKER_BUILDKIT=0", "pyswarm", "compose", "-p", "wg", "-f", str(self._file), *argv)
        return self.cluster.lab.sh("h1", *command, timeout_s=300).stdout

    def joined(self, but: str = "") -> str:
        """Waits until ``app`` gets through the tunnel, and returns its container."""

        def container() -> str:
            for task in self.cluster.running("wg_app"):
                fetch = ("exec", task.container, "timeout", "2", "wget", "-qO-", f"http://{self.target}:{PORT}")
                if task.container != but and self.cluster.lab.docker(task.node, *fetch, check=False).stdout:
                    return task.container
            return ""

        found: str = wait_until(container, timeout_s=90, what="an answer through the tunnel")
        return found

    def bypassed(self) -> int:
        return int(inside(self.cluster, "wg_outside", "wc -l < /tmp/requests"))


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    with Cluster.on_a_new_lab("side", hosts=3, managers=1, default_backups=False) as cluster:
        pyswarm(cluster, "swarm", "update", "--allow", "device")
        yield Project(cluster, tmp_path)


def test_a_sidecar_stays_in_the_tunnel(project: Project) -> None:
    cluster, lab = project.cluster, project.cluster.lab
    project.run("up")
    app = project.joined()
    assert inside(cluster, "wg_outside", "wget -qO- http://vpn") == "app"
    # Not from h1: answers to its address go into the tunnel.
    assert lab.sh("h2", "curl", "-s", "--noproxy", "*", f"http://{lab.ip('h3')}:8098").stdout == "app\n"
    # The owner's task runs only once its port is open, which the sidecar does.
    curl = ("curl", "-sk", "--noproxy", "*", "--resolve", f"site.test:443:{lab.ip('h2')}", "https://site.test")
    wait_until(lambda: lab.sh("h1", *curl, check=False).stdout == "site\n", 30, "the owner's domain answers")
    assert "10." in inside(cluster, "wg_app", "nslookup -type=a server")
    assert project.run("run", "--rm", "-T", "app", "wget", "-qO-", f"http://{project.target}:{PORT}") == "tunnel\n"

    def host() -> str:
        return cluster.wait_running("wg_vpn", 1)[0].node

    pyswarm(cluster, "service", "update", "--no-resolve-image", "--env-add", "A=1", "wg_vpn")
    app = project.joined(but=app)
    pyswarm(cluster, "service", "rollback", "wg_vpn")
    app = project.joined(but=app)
    project.run("stop", "vpn")
    assert cluster.running("wg_app") == []
    project.run("start", "vpn")
    app = project.joined(but=app)
    project.run("restart", "vpn")
    app = project.joined(but=app)
    target = {"h2": "h3", "h3": "h2"}[host()]
    pyswarm(cluster, "volume", "move", "wg_data", target)
    app = project.joined(but=app)
    assert host() == target
    lab.kill(target, "daemon")
    lab.start(target, "daemon")
    cluster.wait_ready()
    lab.kill(target, "engine", "TERM")
    lab.start(target, "engine")
    cluster.wait_ready()
    app = project.joined()
    lab.off(target)
    lab.up(3)
    app = project.joined(but=app)
    assert project.bypassed() == 0

    # Only a kill switch closes the moment between the tunnel's end and the engine's removal of the interfaces.
    lab.docker(target, "kill", cluster.wait_running("wg_vpn", 1)[0].container)
    project.joined(but=app)
    assert inside(cluster, "wg_app", f"wget -qO- http://{project.target}:{PORT}") == "tunnel"
    before = project.bypassed()
    assert inside(cluster, "wg_outside", f"wget -qO- http://{project.target}:{PORT}") == "direct"
    assert project.bypassed() > before
