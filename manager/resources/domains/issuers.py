"""Decides which CA signs the certificate of a domain name. Pure."""

import hashlib
from typing import NamedTuple

from pyswarm.common.domains.labels import is_private_name
from pyswarm.common.types import HttpsSettings

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"


class AcmeServer(NamedTuple):
    """The settings of an ACME CA: the URL of its directory, and the account's email address. ``roots`` are the
    root certificates that verify its server, or empty for the system's.
    """

    directory: str
    email: str
    roots: str = ""

    @property
    def digest(self) -> str:
        """A short hash of the settings, which changes when any of them does."""
        return hashlib.sha256(repr(tuple(self)).encode()).hexdigest()[:16]


def acme_server(settings: HttpsSettings, name: str) -> AcmeServer | None:
    """Returns the ACME CA from which the domain name's certificate is ordered. Returns None if the swarm's own CA
    signs it, because no ACME email is set, or because the name cannot be in the public DNS, like ``db.internal``.
    """
    if not settings.acme_email or is_private_name(name):
        return None
    if not settings.acme_directory:
        return AcmeServer(LETS_ENCRYPT, settings.acme_email)
    return AcmeServer(settings.acme_directory, settings.acme_email, settings.acme_ca)


def account_server(settings: HttpsSettings, issuer_directory: str) -> AcmeServer | None:
    """Returns the ACME CA that is told of the new account key when a certificate from ``issuer_directory`` is
    revoked: the configured CA. Returns None if that CA is not the issuer and the user has not turned ACME on.
    """
    directory = settings.acme_directory or LETS_ENCRYPT
    return former_server(settings, directory) if settings.acme_email or directory == issuer_directory else None


def former_server(settings: HttpsSettings, directory: str) -> AcmeServer:
    """Returns the ACME CA that has issued a certificate from ``directory``, whether or not the swarm still orders
    from that CA. The configured roots apply only to the configured directory.
    """
    return AcmeServer(directory, "", settings.acme_ca if directory == settings.acme_directory else "")
