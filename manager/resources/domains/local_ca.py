"""Creates the swarm's own CA, and signs HTTPS certificates for domain names with it."""

from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyswarm.common.security.roots import ROOT_BACKDATE
from pyswarm.common.types.domain_certificate import CertifiedKey, HttpsKeys
from pyswarm.manager.ca.authority import SIGNS_CERTIFICATES
from pyswarm.manager.resources.domains.pem import certified_key, key_pem, load_key, new_key

_ROOT_LIFETIME = timedelta(days=20 * 365)
#: The lifetime of a name's certificate. It is below the longest that Apple's systems and Chrome accept.
_LEAF_LIFETIME = timedelta(days=90)
#: How long before its signing a certificate is valid, for clients whose clocks are behind.
_BACKDATE = timedelta(hours=1)
_MAX_COMMON_NAME_CHARS = 64
_ORGANIZATION = x509.NameAttribute(NameOID.ORGANIZATION_NAME, "pyswarm")


def create_root(cluster_id: str, now: datetime) -> tuple[bytes, bytes]:
    """Creates a root certificate for the swarm's CA, and returns it and its key in PEM. Its name has the start of
    the cluster's ID, which tells the roots of several swarms apart.
    """
    key = new_key()
    name = x509.Name([_ORGANIZATION, x509.NameAttribute(NameOID.COMMON_NAME, f"pyswarm CA {cluster_id[:12]}")])
    root = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - ROOT_BACKDATE)
        .not_valid_after(now + _ROOT_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(SIGNS_CERTIFICATES, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return root.public_bytes(Encoding.PEM), key_pem(key)


def sign(keys: HttpsKeys, name: str, now: datetime) -> CertifiedKey:
    """Returns a new key and a server certificate for one domain name, signed by the swarm's own CA."""
    root, root_key, key = x509.load_pem_x509_certificate(keys.ca_cert), load_key(keys.ca_key), new_key()
    common_name = [x509.NameAttribute(NameOID.COMMON_NAME, name)] if len(name) <= _MAX_COMMON_NAME_CHARS else []
    subject = x509.Name([_ORGANIZATION, *common_name])
    leaf = (
        x509.CertificateBuilder(root.subject, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - _BACKDATE)
        .not_valid_after(now + _LEAF_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(root_key.public_key()), critical=False)
        .sign(root_key, hashes.SHA256())
    )
    return certified_key([leaf], key_pem(key))
