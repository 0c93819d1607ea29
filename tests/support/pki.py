"""A swarm CA and certificates of its nodes, as the manager's own CA makes them."""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from pyswarm.common.ids import new_id
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.manager.ca import create_root, sign_node_certificate


class Pki:
    """A cluster's CA for tests, which issues nodes' certificates. A CA that replaces another CA needs a
    ``serial``.
    """

    def __init__(self, cluster_id: str = "", serial: str = "") -> None:
        self.cluster_id = cluster_id or new_id()
        self.root_pem, self.key_pem = create_root(self.cluster_id, serial=serial)

    def identity(
        self,
        role: str,
        node_id: str = "",
        cluster_id: str = "",
        *,
        addr: str = "",
        life_s: float = 3600,
        now: datetime | None = None,
    ) -> TLSIdentity:
        """Returns a new key with its certificate.

        ``cluster_id`` is for certificates that no honest CA would sign.
        """
        key_pem, csr_pem = new_key_and_request()
        certificate = self.sign(csr_pem, role, node_id or new_id(), cluster_id, addr=addr, life_s=life_s, now=now)
        return TLSIdentity(self.root_pem, certificate, key_pem)

    def sign(
        self,
        csr_pem: bytes,
        role: str,
        node_id: str,
        cluster_id: str = "",
        *,
        addr: str = "",
        life_s: float = 3600,
        now: datetime | None = None,
    ) -> bytes:
        """Returns a certificate for the key of a request, as made by a manager whose clock says ``now``."""
        return sign_node_certificate(
            root_cert_pem=self.root_pem,
            root_key_pem=self.key_pem,
            csr_pem=csr_pem,
            node_id=node_id,
            role=role,
            cluster_id=cluster_id or self.cluster_id,
            life_s=life_s,
            addr=addr,
            now=now,
        )


def expired(identity: TLSIdentity, root: tuple[bytes, bytes]) -> TLSIdentity:
    """Returns the identity with the same key, and a certificate that expired yesterday."""
    key = load_pem_private_key(identity.key_pem, password=None)
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    certificate = sign_node_certificate(
        root_cert_pem=root[0],
        root_key_pem=root[1],
        csr_pem=request.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM),  # type: ignore[arg-type]
        node_id=identity.node_id,
        role=identity.role,
        cluster_id=identity.cluster_id,
        life_s=0.0,
        now=datetime.now(UTC) - timedelta(days=1),
    )
    return TLSIdentity(identity.ca_pem, certificate, identity.key_pem)
