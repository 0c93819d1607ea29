"""The records of a zone at a real BIND follow the swarm's domains and hosts."""

from pathlib import Path

import pytest
from support.bind import ZONE
from support.cluster import Cluster
from support.env import wait_until
from support.https import HttpsClient, acme_ca, create_service
from support.zones import wait_named, zone_at_bind

pytestmark = pytest.mark.e2e

SHOP = f"shop.{ZONE}"


def pyswarm(cluster: Cluster, *argv: str) -> str:
    return cluster.lab.sh(cluster.ask, "pyswarm", *argv).stdout


def test_new_domains_get_records_and_certificates_and_a_drained_host_loses_its_records(
    cluster: Cluster, tmp_path: Path
) -> None:
    with zone_at_bind(cluster, tmp_path) as server, acme_ca(cluster, tmp_path / "ca", dns=server.server) as ca:
        foreign = server.records()
        create_service(cluster, "site", f"--domain={SHOP}", f"--domain=*.{SHOP}")
        for name in (SHOP, f"ann.{SHOP}"):
            wait_named(cluster, server, name, cluster.hosts)
            HttpsClient(cluster.lab, name, ca.root_pem).wait_served(cluster.hosts)

        *others, drained = cluster.hosts
        pyswarm(cluster, "node", "update", "--availability=drain", drained)
        wait_named(cluster, server, SHOP, others)
        ours = {f"{name}. 60 A {cluster.lab.ip(host)}" for host in others for name in (SHOP, f"*.{SHOP}")}
        wait_until(lambda: server.records() == foreign | ours, 10, "nothing else has changed")
        listed = ("domain", "zone", "ls", "--format={{.Hosts}}: {{.Status}}")
        wait_until(lambda: pyswarm(cluster, *listed) == f"{', '.join(others)}: up to date\n", 10, "it is listed")
