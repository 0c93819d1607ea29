"""Routed networks on two releases of the engine, while the hosts drop the VXLAN frames of all networks."""

import os
import re
from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab, LabFailure

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = ("busybox:latest", "sh", "-c", "trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait $!")
PAIRS = (("h1", "h2"), ("h2", "h1"))
#: The mesh has VNI 4095, and networks have greater ones.
NO_VXLAN = """
add table ip test
add chain ip test arrive { type filter hook input priority -100; }
add rule ip test arrive udp dport 4789 @th,96,24 > 4095 drop
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "curl")
    with Lab("rtd") as lab:
        lab.down()
        try:
            lab.verb("up", "2", "--engine", "own,28", timeout_s=400)
        except LabFailure as exc:
            if re.search("Debian (release|archive)", str(exc)) and not os.environ.get("CI"):
                pytest.skip(f"needs an engine of another Debian release: {exc}")
            raise
        formed = Cluster(lab, hosts=2, managers=1)
        formed.form()
        yield formed


def test_routed_networks_work_and_stay_apart_without_vxlan(cluster: Cluster) -> None:
    lab = cluster.lab
    network = ("docker", "network", "create", "-d", "overlay", "--opt", "transport=routed")
    lab.sh("h1", *network, "--opt", "com.docker.network.driver.mtu=1500", "app")
    lab.sh("h1", *network, "--internal", "inner")
    for host in cluster.hosts:
        lab.sh(host, "nft", NO_VXLAN)
        create = ("docker", "service", "create", "-d", "--constraint", f"node.hostname=={host}", "--name")
        lab.sh("h1", *create, f"app-{host}", "--network", "app", "-p", f"808{host[1]}:80", *SERVER)
        lab.sh("h1", *create, f"inner-{host}", "--network", "inner", *SERVER)
    names = [f"{name}-{host}" for name in ("app", "inner") for host in cluster.hosts]
    tasks = {name: cluster.wait_running(name, 1)[0] for name in names}

    def fetches(client: str, target: str) -> bool:
        return "works" in cluster.fetch(client[-2:], tasks[client].container, target, timeout_s=1)

    def virtual_ips_work() -> bool:
        return all(fetches(f"{name}-{a}", f"{name}-{b}") for name in ("app", "inner") for a, b in PAIRS)

    def published_ports_work() -> bool:
        for here, there in PAIRS:
            answer = lab.sh(here, "curl", "-sf", "-m", "5", f"{lab.ip(here)}:808{there[1]}", check=False)
            if "works" not in answer.stdout:
                return False
        return True

    wait_until(virtual_ips_work, 45, "tasks reach each other's virtual IPs")
    # The routing mesh has a loop of its own, which can be behind that of the virtual IPs on a busy host.
    wait_until(published_ports_work, 10, "each host forwards the port of the other host's task")
    for here, there in PAIRS:
        app, inner = f"app-{there}", f"inner-{there}"
        (app_addr,), (inner_addr,) = (cluster.lookup(tasks[name], f"tasks.{name}") for name in (app, inner))
        full_size = ("ping", "-c", "1", "-W", "5", "-s", "1472", app_addr)
        assert cluster.inside(here, tasks[f"app-{here}"].container, *full_size).returncode == 0
        assert not fetches(f"app-{here}", inner_addr)
        assert not fetches(f"inner-{here}", app_addr)

    for host in cluster.hosts:
        lab.sh(host, "nft", "delete table ip test")
    assert "routed" in lab.sh("h1", "pyswarm", "network", "check").stdout

    lab.sh("h2", "docker", "swarm", "leave")
    lab.sh("h1", "docker", "service", "rm", *names)
    wait_until(
        lambda: lab.sh("h1", "docker", "network", "rm", "inner", check=False).returncode == 0, 30, "it is unused"
    )
    wait_until(lambda: not lab.sh("h2", "nft", "list", "tables", "netdev").stdout, 30, "h2 has no routes")
    wait_until(lambda: not lab.sh("h1", "nft", "list", "tables", "netdev").stdout, 30, "h1 has no routes")
