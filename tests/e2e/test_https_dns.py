"""The records of a zone at a real BIND follow the swarm's domains and hosts."""

import time
from pathlib import Path

import pytest
from support.bind import ZONE, Bind
from support.cluster import Cluster
from support.env import wait_until
from support.https import HttpsClient, acme_ca, create_service
from support.steps import step
from support.zones import zone_at_bind

pytestmark = pytest.mark.e2e

SHOP = f"shop.{ZONE}"


def pyswarm(cluster: Cluster, *argv: str) -> str:
    return cluster.lab.sh(cluster.ask, "pyswarm", *argv).stdout


def wait_named(cluster: Cluster, server: Bind, hosts: list[str], timeout_s: float = 30, name: str = SHOP) -> None:
    addrs = set(map(cluster.lab.ip, hosts))
    wait_until(lambda: server.lookup(name) == addrs, timeout_s, f"{name} has the addresses of {hosts}")


def test_new_domains_get_records_and_certificates_and_a_drained_host_loses_its_records(
    cluster: Cluster, tmp_path: Path
) -> None:
    with zone_at_bind(cluster, tmp_path) as server, acme_ca(cluster, tmp_path / "ca", dns=server.server) as ca:
        foreign = server.records()
        create_service(cluster, "site", f"--domain={SHOP}", f"--domain=*.{SHOP}")
        for name in (SHOP, f"ann.{SHOP}"):
            wait_named(cluster, server, cluster.hosts, name=name)
            HttpsClient(cluster.lab, name, ca.root_pem).wait_served(cluster.hosts)

        *others, drained = cluster.hosts
        pyswarm(cluster, "node", "update", "--availability=drain", drained)
        wait_named(cluster, server, others)
        ours = {f"{name}. 60 A {cluster.lab.ip(host)}" for host in others for name in (SHOP, f"*.{SHOP}")}
        wait_until(lambda: server.records() == foreign | ours, 10, "nothing else has changed")
        listed = ("domain", "zone", "ls", "--format={{.Hosts}}: {{.Status}}")
        wait_until(lambda: pyswarm(cluster, *listed) == f"{', '.join(others)}: up to date\n", 10, "it is listed")


@pytest.mark.long
def test_a_leader_that_is_switched_off_leaves_dns_and_returns(three: Cluster, tmp_path: Path) -> None:
    with zone_at_bind(three, tmp_path) as server:
        create_service(three, "site", "--replicas=3", f"--domain={SHOP}")
        wait_named(three, server, three.hosts, 90)
        before, leader = server.records(), three.leader()
        others = [host for host in three.hosts if host != leader]
        three.ask = others[0]
        with step("the power cut"):
            began_s = time.monotonic()
            three.lab.off(leader)
            wait_named(three, server, others, 60)
            print(f"BIND has lost the address {time.monotonic() - began_s:.1f} s after the power cut")
        with step("the return"):
            three.lab.up(len(three.hosts))
            wait_named(three, server, three.hosts, 120)
        assert server.records() == before
        pyswarm(three, "service", "rm", "site")
