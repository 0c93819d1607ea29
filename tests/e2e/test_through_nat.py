"""Encrypted swarms with workers behind masquerading routers."""

import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.shop import PORT, Shop
from support.steps import step

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = ("sh", "-c", "hostname > /www/index.html; trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait $!")
#: Every query of h1's web server, and every order, crosses the router.
PLACEMENT = """
services:
  db: {deploy: {placement: {constraints: [node.hostname == h2]}}}
  migrate: &on_manager {deploy: {placement: {constraints: [node.hostname == h1]}}}
  worker: *on_manager
"""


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


@contextmanager
def recording(lab: Lab, file: Path) -> Iterator[None]:
    """Writes all that h1 sends and receives to a file, except for the customers' own connections."""
    customer = lab.ip("h1").rpartition(".")[0] + ".254"
    wanted = f"not (host {customer} and tcp port {PORT})"
    process = lab.popen("h1", "tcpdump", "-Z", "root", "-B", "65536", "-i", "eth0", "-w", str(file), wanted)
    try:
        assert process.stdout is not None
        assert any("listening on" in line for line in process.stdout)
        yield
    finally:
        process.send_signal(signal.SIGINT)
        output = process.communicate(timeout=30)[0]
    assert "\n0 packets dropped by kernel" in output


def test_the_shop_runs_with_a_worker_behind_nat_and_no_packet_shows_its_data(tmp_path: Path) -> None:
    packets = tmp_path / "packets.pcap"
    with encrypted_swarm("home", 1, {"h2": "filtering"}) as cluster:
        shop = Shop(cluster, tmp_path / "shop")
        with step("build"):
            shop.build()
        with recording(cluster.lab, packets):
            with step("deploy"):
                shop.deploy(PLACEMENT)
            assert sorted(task.node for task in cluster.running("shop_web")) == cluster.hosts
            with step("order"), shop.taking_orders(["h1"]) as orders:
                assert "ready to accept" in shop.run("sh", "-c", "pyswarm service logs shop_db 2>&1")
                secret = shop.run("pyswarm", "service", "exec", "shop_db", "cat", "/run/secrets/postgres_password")
            assert orders.failures == []
            shop.check_orders()
        refused = cluster.lab.sh("h1", "docker", "node", "promote", "h2", check=False)
        assert "h2 cannot be a manager: it is behind NAT" in refused.stderr

    assert secret == (shop.directory / "postgres_password.txt").read_text()
    password = (shop.directory / "db_login.txt").read_text().strip().partition(":")[2]
    markers = [*orders.acknowledged, secret.strip(), password, "shop_a", "/orders", "gunicorn", "ready to accept"]
    recorded = packets.read_bytes()
    assert len(recorded) > 1_000_000, "the images have passed the recorded link"
    assert [marker for marker in markers if marker.encode() in recorded] == []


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

        def checks_out() -> bool:
            checked = lab.sh("h1", "pyswarm", "network", "check", check=False)
            return checked.returncode == 0 and "relayed" in checked.stdout

        wait_until(checks_out, 30, "the check finds a relayed pair and no fault")

        for manager in cluster.managers:
            with step(f"{manager} is cut off"):
                lab.cut(manager)
                wait_until(reaches, 30, "the other manager relays")
            lab.heal(manager)
