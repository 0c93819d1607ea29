"""The proof that a host was a certain node of a swarm. Pure.

A host that leaves deletes its node's key, because the key is a credential. Before that, it signs one statement
with the key. The signature is a secret that only this host has. No manager accepts it in place of a certificate:
it only lets the host's next node take over the volumes of the former one
(``manager/resources/volume_records/rejoin.py``).
"""

from datetime import datetime
from typing import Annotated

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.security.roots import certificates_in
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Object

#: How many proofs a host keeps, and a manager checks of one host.
MAX_PROOFS = 8


class NodeProof(Object, frozen=True):
    """A statement, signed with a node's key, that the node left the swarm at ``left_at``. With it, the host can
    later prove that it was this node.
    """

    cluster_id: str
    node_id: str
    left_at: Annotated[datetime, msgspec.Meta(tz=True)]
    certificate_pem: bytes
    signature: bytes

    def __repr__(self) -> str:
        return f"NodeProof(node_id={self.node_id!r}, left_at={self.left_at})"


def sign_proof(identity: TLSIdentity, left_at: datetime) -> NodeProof:
    """Signs and returns the proof with which a host that leaves can later show that it was this node. Raises
    FailedPrecondition if the node's key is not an elliptic-curve key, as pyswarm's keys are.
    """
    key = load_pem_private_key(identity.key_pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise FailedPrecondition("this node's key is not one of a swarm node")
    statement = _statement(identity.cluster_id, identity.node_id, left_at)
    signature = key.sign(statement, ec.ECDSA(hashes.SHA256()))
    return NodeProof(identity.cluster_id, identity.node_id, left_at, identity.cert_pem, signature)


def signer_of(proof: NodeProof) -> x509.Certificate | None:
    """Verifies a proof's signature, and returns the certificate in the proof, or None if the signature is not by
    that certificate's key. The caller has to check whose key that is.
    """
    try:
        certificate = certificates_in(proof.certificate_pem)[0]
        key = certificate.public_key()
        if not isinstance(key, ec.EllipticCurvePublicKey):
            return None
        statement = _statement(proof.cluster_id, proof.node_id, proof.left_at)
        key.verify(proof.signature, statement, ec.ECDSA(hashes.SHA256()))
    except (ValueError, InvalidSignature, UnsupportedAlgorithm):
        return None
    return certificate


def _statement(cluster_id: str, node_id: str, left_at: datetime) -> bytes:
    return f"pyswarm: a node has left\n{cluster_id}\n{node_id}\n{left_at.isoformat()}".encode()
