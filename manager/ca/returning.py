"""Decides which nodes get a new certificate although managers no longer accept their old certificate. Pure.

Such a node was offline while the root was rotated or until its certificate expired, or it got its certificate
while the clocks were ahead. It proves with its private key that it is the node that the store knows.

- The node is admitted at once if its certificate has not expired and it had reported that key to the managers.
- If the certificate has expired or the key was not reported, an admin has to admit the node with ``node
  readmit``.
- A key that was not reported must also have a certificate from one of the swarm's current or former roots. That
  alone is not enough, because the root may have been replaced after somebody got its key.
- A node that was removed is never admitted.

With autolock, a restarted manager is locked until an operator enters the unlock key. Whoever has the disk of a
locked manager has the key with which its host acts as a worker, and could sign a certificate with any name for
that key. So the managers recognize that key by what the node had reported, and it never gets a manager's
certificate. Once the manager is unlocked, the manager's own key gets it back in.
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
from pyswarm.common.security.joining import ReturnRequest, return_proof_text
from pyswarm.common.security.roots import certificates_in, issuer_among, key_id, roots_in
from pyswarm.common.security.tls import identity_of
from pyswarm.common.types import Cluster, Node
from pyswarm.manager.consensus.state import View

#: How long a node may get a new certificate after ``node readmit``.
READMISSION = timedelta(hours=1)


class ReturningNode(NamedTuple):
    """A node that may get a new certificate although managers no longer accept its old certificate.

    ``is_locked`` is set if the request came from the host of a locked manager, that is, a manager that waits for
    ``swarm unlock``. Such a host gets only a worker's certificate.
    """

    node: Node
    is_locked: bool


def proven_certificate(cluster_id: str, request: ReturnRequest) -> x509.Certificate:
    """Returns the old certificate in a node's request for a new certificate, after verifying that the request was
    signed with the old certificate's key.

    Raises PermissionDenied if the certificate cannot be read or the signature is wrong. Who issued the certificate
    is not checked.
    """
    try:
        (certificate,) = certificates_in(request.certificate_pem.encode())
        key = certificate.public_key()
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise PermissionDenied("the certificate is not one of a swarm node")
        signature = base64.b64decode(request.proof, validate=True)
        key.verify(signature, return_proof_text(cluster_id, request.csr_pem), ec.ECDSA(hashes.SHA256()))
    except (ValueError, TypeError, binascii.Error, InvalidSignature, UnsupportedAlgorithm) as exc:
        raise PermissionDenied("the request does not prove that it comes from a member of this swarm") from exc
    return certificate


def returning_node(view: View, certificate: x509.Certificate, now: datetime) -> ReturningNode:
    """Returns the node that an old certificate belongs to, if the node may get a new certificate now. The result
    also says whether the certificate is that of a host whose manager waits for ``swarm unlock``.

    Raises NodeRemoved for a node that was removed from the swarm, and PermissionDenied if the certificate is not
    that of a member. Raises FailedPrecondition if an admin has to run ``node readmit`` first, because the
    certificate has expired or the managers do not know its key.
    """
    cluster, peer = view.cluster, identity_of(certificate)
    node = view.nodes.get(peer.node_id)
    if cluster is None or peer.cluster_id != cluster.id:
        raise PermissionDenied("the certificate is of another swarm")
    if peer.node_id in cluster.removed_nodes:
        raise NodeRemoved(f"node {peer.node_id} was removed from the swarm")
    if node is None:
        raise PermissionDenied(f"node {peer.node_id} is not a member of this swarm")
    description, key = node.description, key_id(certificate)
    all_reported = (credentials_of(description), unlocked_credentials_of(description))
    reported = next((credentials for credentials in all_reported if credentials and credentials.key == key), None)
    if reported is None and not issuer_among(certificate, _roots_of(cluster)):
        raise PermissionDenied("the certificate is not from this swarm")
    expires_s = certificate.not_valid_after_utc.timestamp()
    if reported is not None:
        # Whoever has the key of a former root can make certificates that never expire.
        expires_s = min(expires_s, reported.expires_s)
    is_valid = expires_s > now.timestamp()
    # A readmission that ends much later than it could was set by a clock that was ahead, and does not count.
    is_readmitted = node.readmit_until is not None and now < node.readmit_until <= now + 2 * READMISSION
    if (reported is not None and is_valid) or is_readmitted:
        is_hosts_key = is_locked(description) and reported == credentials_of(description)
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
