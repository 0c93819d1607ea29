"""Certificates of nodes that a CA outside the swarm signs."""

import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.cfssl import Cfssl, running_cfssl
from support.pki import Pki

from pyswarm.common.errors import InvalidArgument, Unavailable
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import root_digest, token_digest
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import (
    CASettings,
    Cluster,
    ClusterSpec,
    ExternalCA,
    NodeAvailability,
    NodeDescription,
    timestamp,
)
from pyswarm.daemon.certificates.first import with_external_root
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.manager.ca.authority import create_root
from pyswarm.manager.ca.signing import certify, external_cas


class Swarm:
    """A cluster whose root's key only the external CA has."""

    def __init__(self, ca: Cfssl, pki: Pki) -> None:
        self.ca, self.pki = ca, pki
        external = ExternalCA(protocol="cfssl", url=ca.url, ca_cert=pki.root_pem.decode())
        self.cluster = Cluster(
            id=pki.cluster_id,
            root_ca_cert=pki.root_pem,
            spec=ClusterSpec(ca=CASettings(external_cas=(external,))),
        )

    async def certified(self) -> TLSIdentity:
        key_pem, csr_pem = new_key_and_request()
        pem = await certify(
            self.cluster,
            self.pki.identity("manager"),
            csr_pem=csr_pem,
            node_id="n1",
            role="manager",
            addr="192.0.2.1",
        )
        return TLSIdentity(self.pki.root_pem, pem, key_pem)


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Swarm]:
    """A swarm, and its external CA."""
    pki = Pki()
    async with running_cfssl(pki.root_pem, pki.key_pem, tmp_path) as ca:
        yield Swarm(ca, pki)


async def test_a_node_gets_the_certificate_that_an_external_ca_signs(swarm: Swarm) -> None:
    identity = await swarm.certified()
    assert (identity.node_id, identity.role, identity.cluster_id) == ("n1", "manager", swarm.pki.cluster_id)
    assert identity.addrs == {"192.0.2.1"}
    (asked,) = swarm.ca.asked
    assert asked["subject"] == {"CN": "n1", "names": [{"OU": "swarm-manager", "O": swarm.pki.cluster_id}]}
    assert asked["hosts"] == [f"swarm-manager.{swarm.pki.cluster_id}", f"n1.{swarm.pki.cluster_id}", "192.0.2.1"]


def rename(request: dict[str, Any]) -> None:
    request["subject"]["CN"] = "another"


def add_name(request: dict[str, Any]) -> None:
    request["hosts"].append("example.org")


def replace_key(request: dict[str, Any]) -> None:
    request["certificate_request"] = new_key_and_request()[1].decode()


@pytest.mark.parametrize(
    ("distort", "reason"),
    [(rename, "the requested subject"), (add_name, "the requested names"), (replace_key, "for another key")],
)
async def test_a_certificate_that_says_something_else_is_refused(swarm: Swarm, distort: Any, reason: str) -> None:
    swarm.ca.distort = distort
    with pytest.raises(Unavailable, match=reason):
        await swarm.certified()


@pytest.mark.parametrize("usage", ["signing", "server auth", "client auth"])
async def test_a_certificate_that_nodes_cannot_use_for_tls_is_refused(swarm: Swarm, usage: str) -> None:
    swarm.ca.usages.remove(usage)
    with pytest.raises(Unavailable, match=f'add "{usage}" to the usages of its signing profile'):
        await swarm.certified()


async def test_the_reason_of_a_ca_that_does_not_sign_is_passed_on(swarm: Swarm) -> None:
    swarm.ca.refusal = {"success": False, "result": None, "errors": [{"code": 1000, "message": "not today"}]}
    with pytest.raises(Unavailable, match=f"the external CA at {swarm.ca.url} does not sign .*: not today"):
        await swarm.certified()


async def test_a_server_of_another_root_is_not_asked(swarm: Swarm, tmp_path: Path) -> None:
    stranger = Pki()
    async with running_cfssl(stranger.root_pem, stranger.key_pem, tmp_path) as other:
        external = ExternalCA(protocol="cfssl", url=other.url, ca_cert=swarm.pki.root_pem.decode())
        swarm.cluster = Cluster(
            id=swarm.pki.cluster_id,
            root_ca_cert=swarm.pki.root_pem,
            spec=ClusterSpec(ca=CASettings(external_cas=(external,))),
        )
        with pytest.raises(Unavailable, match="does not sign"):
            await swarm.certified()
        assert other.asked == []


async def test_a_new_swarm_begins_with_the_root_of_an_external_ca(tmp_path: Path) -> None:
    root, key = create_root("theirs")

    async def begun(url: str, ca_cert: str = root.decode()) -> tuple[TLSIdentity, Cluster]:
        cas = (ExternalCA(url=url, ca_cert=ca_cert), ExternalCA(url=f"{url}?second"))
        spec = ClusterSpec(ca=CASettings(external_cas=cas))
        host, options = NodeDescription(hostname="h1"), InitOptions(spec=spec)
        made = new_cluster("192.0.2.1", "0.0.0.0:2377", NodeAvailability.ACTIVE, (), 24, 4789, host, options)
        identity, first = await with_external_root(made[2], timestamp(time.time()))
        return identity, first.cluster

    async with running_cfssl(root, key, tmp_path, clients=None) as ca:
        identity, cluster = await begun(ca.url)
        with pytest.raises(InvalidArgument, match="add cacert=FILE to --external-ca"):
            await begun(ca.url, ca_cert="")
    assert (identity.role, identity.cluster_id, identity.ca_pem) == ("manager", cluster.id, root)
    assert (cluster.root_ca_cert, cluster.root_ca_key) == (root, b"")
    assert [external.url for external in external_cas(cluster, root)] == [ca.url, f"{ca.url}?second"]
    assert token_digest(cluster.join_tokens.worker) == root_digest(root)
    async with running_cfssl(root, key, tmp_path) as ca:
        with pytest.raises(Unavailable, match="start the swarm without it, and change to it afterwards"):
            await begun(ca.url)
