"""The certificates of services' domains, and the keys with which the managers get them."""

import enum
from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version


class HttpsKeys(Object, frozen=True):
    """The swarm's own CA for domains, and its ACME account, in PEM. The CA is not that of the nodes, so that
    trusting it in a browser says nothing about nodes. The keys never leave the managers."""

    ca_cert: bytes = b""
    ca_key: bytes = b""
    acme_account_key: bytes = b""
    #: Of the account's public key: all that a proxy needs to answer HTTP-01 challenges.
    acme_thumbprint: str = ""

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
    #: The ACME directory that it came from; empty for the swarm's CA and for a user's own.
    directory: str = ""
    #: The id of the version of the secret that a user's own came from.
    secret_id: str = ""

    def __repr__(self) -> str:
        return f"CertifiedKey(issuer={self.issuer!r}, not_after={self.not_after.isoformat()})"


class AcmeOrder(Object, frozen=True):
    """An order that is under way. It is stored before the CA sees ``key``, so that any leader can complete it."""

    directory: str = ""
    url: str = ""
    key: bytes = b""
    created_at: datetime = EPOCH
    #: The answer to its DNS-01 challenge, which the name's zone has for as long as the order is stored.
    txt_value: Annotated[str, Since(5)] = ""

    def __repr__(self) -> str:
        return f"AcmeOrder(url={self.url!r})"


class AcmeStep(enum.Enum):
    """The steps of an order. In ``PROXY`` the leader tries the challenge itself, before it asks the CA."""

    PROXY = "proxy"
    DIRECTORY = "directory"
    ACCOUNT = "account"
    ORDER = "order"
    VALIDATION = "validation"
    FINALIZATION = "finalization"
    DOWNLOAD = "download"


class AcmeFailure(Object, frozen=True):
    """Why the last attempt to get a certificate failed, and when the next one is made."""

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
    #: How many attempts in a row have failed, and how many of them the CA refused.
    attempts: int = 0
    refusals: int = 0
    #: A digest of the ACME settings of the attempt. With other settings the failure is forgotten.
    settings_digest: str = ""


class SecretError(Object, frozen=True):
    """Why a version of a secret cannot serve as a name's certificate."""

    secret_id: str = ""
    message: str = ""


class DomainCertificate(Object, frozen=True):
    """What the swarm has for one domain name. Its id is the name."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    name: Annotated[str, Since(3)] = ""
    #: False once no service has the name. What came from a CA is kept, in case the name comes back.
    is_used: bool = True
    #: From an ACME CA, or from the swarm's CA.
    issued: CertifiedKey | None = None
    renew_at: datetime = EPOCH
    #: When to ask the CA whether it suggests another ``renew_at`` (RFC 9773).
    renewal_info_at: datetime = EPOCH
    #: A user has asked for a new one from the ACME CA.
    is_renewal_requested: bool = False
    order: AcmeOrder | None = None
    failure: AcmeFailure | None = None
    #: The user's own certificate: the last usable version of the secret that the name's services name.
    own: CertifiedKey | None = None
    own_error: SecretError | None = None

    @property
    def served(self) -> CertifiedKey | None:
        """What the proxies show to clients."""
        return (self.own or self.issued) if self.is_used else None
