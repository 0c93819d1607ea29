"""The certificates of services' domains, and the keys with which the managers get them."""

import enum
from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version


class HttpsKeys(Object, frozen=True):
    """The certificate and key of the swarm's own CA for domains, and the key of its ACME account, in PEM. Workers
    never get the private keys.

    This CA is not the CA of the nodes, so trusting it in a browser says nothing about nodes.
    """

    ca_cert: bytes = b""
    ca_key: bytes = b""
    acme_account_key: bytes = b""
    #: The thumbprint of the account's public key, which is all that a proxy needs to answer HTTP-01 challenges.
    acme_thumbprint: str = ""
    #: The keys that ``acme_account_key`` has replaced, oldest first. The CA may still know the account by any of
    #: them, so they stay until it has the new key.
    former_account_keys: tuple[bytes, ...] = ()

    def __repr__(self) -> str:
        return "HttpsKeys(...)"


class CertifiedKey(Object, frozen=True):
    """A private key and its certificate chain, leaf first, in PEM."""

    chain: bytes = b""
    key: bytes = b""
    #: The issuer's name, for people.
    issuer: str = ""
    not_before: datetime = EPOCH
    not_after: datetime = EPOCH
    #: The ACME directory that the certificate came from; empty for the swarm's CA and for a user's own
    #: certificate.
    directory: str = ""
    #: For a user's own certificate: the ID of the version of the secret that it came from.
    secret_id: str = ""

    def __repr__(self) -> str:
        return f"CertifiedKey(issuer={self.issuer!r}, not_after={self.not_after.isoformat()})"


class AcmeOrder(Object, frozen=True):
    """An order for a certificate that is under way at an ACME CA. It is stored before the CA sees ``key``, so that
    any leader can complete it.
    """

    directory: str = ""
    url: str = ""
    key: bytes = b""
    created_at: datetime = EPOCH
    #: The answer to the order's DNS-01 challenge. The managers keep this TXT record in the name's zone while the
    #: order is stored and a service has the name.
    txt_value: str = ""

    def __repr__(self) -> str:
        return f"AcmeOrder(url={self.url!r})"


class AcmeStep(enum.Enum):
    """A step in getting a certificate from an ACME CA, or in revoking one."""

    #: The leader tests the hosts' proxies, before it asks the CA.
    PROXY = "proxy"
    DIRECTORY = "directory"
    ACCOUNT = "account"
    ORDER = "order"
    VALIDATION = "validation"
    FINALIZATION = "finalization"
    DOWNLOAD = "download"
    #: Only in the failure of a ``RevocableCertificate``.
    REVOCATION = "revocation"


class AcmeFailure(Object, frozen=True):
    """Why the last attempt to get or to revoke a certificate failed, and when the next one is made."""

    step: AcmeStep = AcmeStep.ORDER
    #: The CA's type of error (RFC 8555, 6.7), such as ``dns`` or ``rateLimited``, or the leader's own; or empty.
    problem: str = ""
    #: One line, mostly the CA's.
    detail: str = ""
    #: The address at which the CA tried the challenge, if it says so.
    address: str = ""
    at: datetime = EPOCH
    retry_at: datetime = EPOCH
    #: The end of the CA's ``Retry-After``, which holds even if a user asks for a renewal.
    blocked_until: datetime = EPOCH
    #: How many attempts in a row have failed. The count starts again when an attempt gets past a failed step
    #: ``PROXY``.
    attempts: int = 0
    #: How many attempts the CA has refused since the failures began.
    refusals: int = 0
    #: A digest of the ACME settings of the attempt. With other settings the failure is forgotten.
    settings_digest: str = ""


class RevocableCertificate(Object, frozen=True):
    """A certificate from an ACME CA that was replaced or is to be revoked. Its key signs the revocation."""

    certificate: CertifiedKey = CertifiedKey()
    #: Whether a user has asked to revoke the certificate.
    is_requested: bool = False
    failure: AcmeFailure | None = None


class SecretError(Object, frozen=True):
    """Why a version of a secret cannot be used as the user's own certificate for a domain name."""

    secret_id: str = ""
    message: str = ""


class DomainCertificate(Object, frozen=True):
    """The stored certificates of one domain name, and the state of their renewal. ``id`` is the name."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    name: str = ""
    #: False once no service has the name. A certificate from a CA is kept for a time, in case the name comes back.
    is_used: bool = True
    #: The certificate from an ACME CA, or from the swarm's own CA.
    issued: CertifiedKey | None = None
    renew_at: datetime = EPOCH
    #: When to ask the CA whether it suggests another ``renew_at`` (RFC 9773).
    renewal_info_at: datetime = EPOCH
    #: Whether a user has asked for a new certificate from the ACME CA.
    is_renewal_requested: bool = False
    order: AcmeOrder | None = None
    failure: AcmeFailure | None = None
    #: The user's own certificate: the last usable version of the secret to which the domain's services refer.
    own: CertifiedKey | None = None
    #: Why a version of that secret cannot be used.
    own_error: SecretError | None = None
    #: Each entry stays until its certificate is revoked or has expired.
    revocable: tuple[RevocableCertificate, ...] = ()

    @property
    def served(self) -> CertifiedKey | None:
        """The certificate that the HTTPS proxies show to clients for this domain name: the user's own, or else the
        one from an ACME CA or the swarm's own CA. None if there is neither, or no service has the name.
        """
        return (self.own or self.issued) if self.is_used else None
