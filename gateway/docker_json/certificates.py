"""Builds the field ``TLSInfo`` of Docker's API, for the swarm and for its nodes.

By comparing the two, clients tell which nodes have switched during a rotation of the root certificate.
"""

import base64
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from pyswarm.common.security.credentials import credentials_of
from pyswarm.common.security.roots import key_id, roots_in
from pyswarm.common.types import Cluster, Node

Json = dict[str, Any]


class ShownCertificates:
    """Builds Docker's ``TLSInfo`` for the swarm and its nodes from the root certificates in a cluster object. A
    root that a node reports and the cluster object lacks is left out.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._root = cluster.root_ca_cert
        rotation = cluster.root_rotation
        self._issuer = rotation.new_cert if rotation is not None else self._root
        present = (rotation.old_cert, rotation.new_cert) if rotation is not None else ()
        self._by_id = {_id_of(pem): pem for pem in (*cluster.successors, *present, self._root) if pem}

    def of_swarm(self) -> Json:
        """Returns the swarm's ``TLSInfo``: the swarm's root certificate as the trust root, and the issuer of new
        certificates. While a rotation of the root is under way, the issuer is the new root.
        """
        return _tls_info((self._root,), self._issuer) if self._root else {}

    def of_node(self, node: Node) -> Json:
        """Returns a node's ``TLSInfo``: the root certificates that it trusts, and the issuer of its certificate. A
        node that has not reported them yet is shown with the swarm's values.
        """
        credentials = credentials_of(node.description)
        if credentials is None:
            return self.of_swarm()
        trusted = [self._by_id[root] for root in credentials.trusted if root in self._by_id]
        return _tls_info(trusted, self._by_id.get(credentials.issuer, b""))


def _tls_info(trusted: Sequence[bytes], issuer: bytes) -> Json:
    subject, key = _names_of(issuer) if issuer else ("", "")
    return {
        "TrustRoot": b"".join(trusted).decode(),
        "CertIssuerSubject": subject,
        "CertIssuerPublicKey": key,
    }


@lru_cache(maxsize=64)
def _id_of(pem: bytes) -> str:
    return key_id(roots_in(pem)[0])


@lru_cache(maxsize=64)
def _names_of(pem: bytes) -> tuple[str, str]:
    """Returns the subject and the public key of a root certificate, both in base64."""
    (root,) = roots_in(pem)
    key = root.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return base64.b64encode(root.subject.public_bytes()).decode(), base64.b64encode(key).decode()
