"""Which nodes get a new certificate when managers no longer accept their old one."""

import base64
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from msgspec.structs import replace
from support.pki import Pki

from pyswarm.common.errors import FailedPrecondition, NodeRemoved, PermissionDenied
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.joining import ReturnRequest, return_proof_text
from pyswarm.common.security.roots import roots_in
from pyswarm.common.security.tls import TLSIdentity, locked_name
from pyswarm.common.types import Cluster, Node, NodeDescription
from pyswarm.manager.ca.returning import READMISSION, ReturningNode, proven_certificate, returning_node
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.tasks.dispatcher.liveness import described

NOW = datetime(2026, 5, 1, tzinfo=UTC)
DAY = timedelta(days=1)


def key_of(identity: TLSIdentity) -> ec.EllipticCurvePrivateKey:
    key = load_pem_private_key(identity.key_pem, password=None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return key


def of_version_67(identity: TLSIdentity) -> bytes:
    """The certificate with a version that there is not."""
    der = roots_in(identity.cert_pem)[0].public_bytes(Encoding.DER)
    damaged = der.replace(bytes.fromhex("a003020102"), bytes.fromhex("a003020142"), 1)
    return b"-----BEGIN CERTIFICATE-----\n" + base64.encodebytes(damaged) + b"-----END CERTIFICATE-----\n"


class Swarm:
    """One worker, which was away since it had this certificate."""

    def __init__(self, *, expires_in: timedelta = DAY, is_known: bool = True) -> None:
        self.pki = Pki()
        life = 10 * DAY
        self.identity = self.pki.identity("worker", "w1", life_s=life.total_seconds(), now=NOW + expires_in - life)
        reported = self.identity if is_known else self.pki.identity("worker", "w1")
        description = with_credentials(NodeDescription(hostname="h1"), credentials_in(reported))
        self.node = Node(id="w1", description=description)
        self.cluster = Cluster(id=self.pki.cluster_id, root_ca_cert=self.pki.root_pem)

    def admit(self, identity: TLSIdentity | None = None) -> Node:
        return self.returning(identity or self.identity).node

    def returning(self, identity: TLSIdentity) -> ReturningNode:
        view = LiveView()
        view.clusters.put(self.cluster)
        view.nodes.put(self.node)
        return returning_node(view, roots_in(identity.cert_pem)[0], NOW)

    def report(self, identity: TLSIdentity, *, is_locked: bool) -> None:
        """Has the node say which certificate it uses, over a connection with a locked manager's or another."""
        said = with_credentials(NodeDescription(hostname="h1"), credentials_in(identity))
        self.node = described(self.node, said, NOW, is_locked=is_locked)


def test_a_node_with_a_valid_certificate_and_the_key_that_it_reported_is_admitted() -> None:
    swarm = Swarm()
    assert swarm.admit() == swarm.node
    swarm.cluster = replace(swarm.cluster, root_ca_cert=Pki(swarm.pki.cluster_id).root_pem)
    assert swarm.admit() == swarm.node, "whichever root the swarm has meanwhile"


@pytest.mark.parametrize(
    ("swarm", "reason"),
    [
        (Swarm(expires_in=-DAY), "expired on 2026-04-30: run 'pyswarm node readmit h1'"),
        (Swarm(is_known=False), "has a key that the managers do not know: run 'pyswarm node readmit h1'"),
    ],
)
def test_otherwise_an_operator_decides_and_that_counts_for_an_hour(swarm: Swarm, reason: str) -> None:
    with pytest.raises(FailedPrecondition, match=reason):
        swarm.admit()
    swarm.node = replace(swarm.node, readmit_until=NOW + READMISSION)
    assert swarm.admit() == swarm.node
    for until in (NOW, NOW + DAY):  # the second is from a clock that was ahead
        swarm.node = replace(swarm.node, readmit_until=until)
        with pytest.raises(FailedPrecondition, match=reason):
            swarm.admit()


def test_whoever_has_a_former_root_cannot_extend_a_certificate() -> None:
    swarm = Swarm(expires_in=-DAY)
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    csr_pem = request.sign(key_of(swarm.identity), hashes.SHA256()).public_bytes(Encoding.PEM)
    extended = swarm.pki.sign(csr_pem, "worker", "w1", life_s=DAY.total_seconds(), now=NOW)
    with pytest.raises(FailedPrecondition, match="expired on 2026-04-30"):
        swarm.admit(TLSIdentity(swarm.pki.root_pem, extended, swarm.identity.key_pem))


def test_removed_nodes_and_strangers_are_refused_whatever_an_operator_says() -> None:
    swarm = Swarm()
    swarm.node = replace(swarm.node, readmit_until=NOW + READMISSION)
    with pytest.raises(PermissionDenied, match="is not from this swarm"):
        swarm.admit(Pki(swarm.pki.cluster_id).identity("worker", "w1"))
    with pytest.raises(PermissionDenied, match="is of another swarm"):
        swarm.admit(Pki().identity("worker", "w1"))
    with pytest.raises(PermissionDenied, match="node w2 is not a member"):
        swarm.admit(swarm.pki.identity("worker", "w2"))
    swarm.cluster = replace(swarm.cluster, removed_nodes={"w1": NOW})
    with pytest.raises(NodeRemoved, match="node w1 was removed"):
        swarm.admit()


def test_the_key_of_a_locked_managers_host_does_not_make_it_a_manager() -> None:
    swarm = Swarm()
    manager = swarm.pki.identity("manager", "w1", now=NOW)
    host = swarm.pki.identity("worker", locked_name("w1"), now=NOW)
    swarm.report(manager, is_locked=False)
    for _ in range(2):
        swarm.report(host, is_locked=True)
    assert swarm.returning(host).is_locked
    # Whoever has the host's disk signs a certificate for its key that does not say so.
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    csr_pem = request.sign(key_of(host), hashes.SHA256()).public_bytes(Encoding.PEM)
    forged = Pki(swarm.pki.cluster_id).sign(csr_pem, "manager", "w1", now=NOW)
    assert swarm.returning(TLSIdentity(swarm.pki.root_pem, forged, host.key_pem)).is_locked
    # The unlocked manager comes back by its own key, whatever the root is now.
    swarm.cluster = replace(swarm.cluster, root_ca_cert=Pki(swarm.pki.cluster_id).root_pem)
    assert not swarm.returning(manager).is_locked
    swarm.report(manager, is_locked=False)
    with pytest.raises(PermissionDenied, match="is not from this swarm"):
        swarm.returning(host)


def test_only_the_owner_of_the_old_key_can_ask() -> None:
    swarm = Swarm()
    csr = new_key_and_request()[1].decode()

    def request(identity: TLSIdentity, signed: bytes) -> ReturnRequest:
        proof = base64.b64encode(key_of(identity).sign(signed, ec.ECDSA(hashes.SHA256()))).decode()
        return ReturnRequest(swarm.identity.cert_pem.decode(), csr, proof)

    genuine = request(swarm.identity, return_proof_text("c1", csr))
    assert proven_certificate("c1", genuine) == roots_in(swarm.identity.cert_pem)[0]
    for wrong in (
        request(swarm.pki.identity("worker", "w1"), return_proof_text("c1", csr)),
        request(swarm.identity, return_proof_text("c2", csr)),
        replace(genuine, csr_pem=new_key_and_request()[1].decode()),
        replace(genuine, proof="?"),
        replace(genuine, certificate_pem="x"),
        replace(genuine, certificate_pem=of_version_67(swarm.identity).decode()),
    ):
        with pytest.raises(PermissionDenied, match="does not prove"):
            proven_certificate("c1", wrong)
