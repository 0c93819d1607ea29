"""Encrypted swarms with workers behind masquerading routers."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.steps import step

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = ("sh", "-c", "hostname > /www/index.html; trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait $!")


@contextmanager
def encrypted_swarm(prefix: str, managers: int, routers: Mapping[str, str]) -> Iterator[Cluster]:
    """Yields a swarm whose workers are behind routers of these kinds."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "tcpdump", "wireguard-go")
    with Lab(prefix) as lab:
        lab.down()
        lab.up(managers + len(routers))
        for host, kind in routers.items():
            lab.nat(host, kind)
        cluster = Cluster(lab, managers + len(routers), managers)
        cluster.form("--encrypted")
        yield cluster


def test_workers_behind_routers_talk_directly_or_through_any_manager() -> None:
    with encrypted_swarm("relay", 2, {"h3": "filtering", "h4": "filtering"}) as cluster:
        lab = cluster.lab
        lab.sh("h1", "docker", "network", "create", "-d", "overlay", "app")
        create = ("docker", "service", "create", "-d", "--no-resolve-image", "--network=app", "--mode=global")
        lab.sh("h1", *create, "--name=web", "--constraint=node.role==worker", "busybox:latest", *SERVER)
        client, server = sorted(cluster.wait_running("web", 2), key=lambda task: task.node)

        def reaches() -> bool:
            return bool(cluster.fetch("h3", client.container, server.addr, timeout_s=1))

        def destinations() -> str:
            return lab.sh("h3", "bridge", "fdb", "show").stdout

        with step("both routers keep the port"):
            wait_until(lambda: "dst 10." not in destinations() and reaches(), 60, "the workers talk directly")

        with step("one router gets a new address, and chooses random ports"):
            lab.nat("h4", "random")
            router = ("ip", "-n", lab.netns("h4").replace("-h", "-r"), "addr")
            lab.sh("h4", *router, "flush", "dev", "wan")
            lab.sh("h4", *router, "add", f"{lab.ip('h104')}/24", "dev", "wan")
            wait_until(lambda: "dst 10." in destinations() and reaches(), 60, "a manager relays")

        for manager in cluster.managers:
            with step(f"{manager} is cut off"):
                lab.cut(manager)
                wait_until(reaches, 30, "the other manager relays")
            lab.heal(manager)
