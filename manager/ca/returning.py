"""Which members get a new certificate although managers no longer accept their old one. Pure.

A node was offline while the root was replaced, or until its certificate expired; or it got one while the clocks
were ahead. It proves by its key that it is the node that the store knows.

| | |
|---|---|
| the certificate has not expired, and the node reported its key | admitted at once |
| it has expired, or the key is not known | when an operator said so (``node readmit``) |
| the node was removed | never |

A key that was not reported is believed only from a certificate of one of the swarm's roots, and only with the
operator's word: the root may have been replaced because somebody has its key.

Whoever has the disk of a locked manager has the key of its host, and could sign a certificate with any name for
it. So the managers themselves note whose key that is. Once the manager is unlocked, its own key gets it back in.
"""

import base64
import binascii
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition, NodeRemoved, PermissionDenied
from pyswarm.common.security.credentials import credentials_of, is_locked, unlocked_credentials_of
from pyswarm.common.security.joining import ReturnRequest, to_prove
from pyswarm.common.security.roots import certificates_in, issuer_among, key_id, roots_in
from pyswarm.common.security.tls import identity_of
from pyswarm.common.types import Cluster, Node
from pyswarm.manager.consensus.state import View

#: How long an operator's word lets a node in.
READMISSION = timedelta(hours=1)


class ReturningNode(NamedTuple):
    """A member that may have a new certificate, and whether that is for the host of a locked manager."""

    node: Node
    is_locked: bool


def proven(cluster_id: str, request: ReturnRequest) -> x509.Certificate:
    """The old certificate, if the request comes from whoever has its key. Raises PermissionDenied."""
    try:
        (certificate,) = certificates_in(request.certificate_pem.encode())
        key = certificate.public_key()
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise PermissionDenied("the certificate is not one of a swarm node")
        signature = base64.b64decode(request.proof, validate=True)
        key.verify(signature, to_prove(cluster_id, request.csr_pem), ec.ECDSA(hashes.SHA256()))
    except (ValueError, TypeError, binascii.Error, InvalidSignature, UnsupportedAlgorithm) as exc:
        raise PermissionDenied("the request does not prove that it comes from a member of this swarm") from exc
    return certificate


def returning_node(view: View, certificate: x509.Certificate, now: datetime) -> ReturningNode:
    """The member with this certificate, if it may have a new one now.

    Raises NodeRemoved, PermissionDenied for strangers, and FailedPrecondition when an operator has to decide.
    """
    cluster, peer = view.cluster, identity_of(certificate)
    node = view.nodes.get(peer.node_id)
    if cluster is None or peer.cluster_id != cluster.id:
        raise PermissionDenied("the certificate is of another swarm")
    if peer.node_id in cluster.removed_nodes:
        raise NodeRemoved(f"node {peer.node_id} was removed from the swarm")
    if node is None:
        raise PermissionDenied(f"node {peer.node_id} is not a member of this swarm")
    said, key = node.description, key_id(certificate)
    reported = next((c for c in (credentials_of(said), unlocked_credentials_of(said)) if c and c.key == key), None)
    if reported is None and not issuer_among(certificate, _roots_of(cluster)):
        raise PermissionDenied("the certificate is not from this swarm")
    expires_s = certificate.not_valid_after_utc.timestamp()
    if reported is not None:
        # Whoever has the key of a former root can make certificates that never expire.
        expires_s = min(expires_s, reported.expires_s)
    is_valid = expires_s > now.timestamp()
    # A later end was set by a clock that was ahead.
    is_readmitted = node.readmit_until is not None and now < node.readmit_until <= now + 2 * READMISSION
    if (reported is not None and is_valid) or is_readmitted:
        is_hosts_key = is_locked(said) and reported == credentials_of(said)
        return ReturningNode(node, peer.is_locked or is_hosts_key)
    ref = view.nodes.ref_of(node.id)
    expired = f"expired on {datetime.fromtimestamp(expires_s, UTC):%Y-%m-%d}"
    reason = "has a key that the managers do not know" if is_valid else expired
    raise FailedPrecondition(
        f"the certificate of this node {reason}: run {quoted_command('pyswarm node readmit', ref)} on a manager "
        "to let it back in"
    )


def _roots_of(cluster: Cluster) -> list[x509.Certificate]:
    return [roots_in(pem)[0] for pem in (cluster.root_ca_cert, *cluster.successors)]
