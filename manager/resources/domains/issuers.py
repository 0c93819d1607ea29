"""Which CA signs a name. Pure."""

import hashlib
from typing import NamedTuple

from pyswarm.common.domains.labels import is_private_name
from pyswarm.common.types import HttpsSettings

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"


class AcmeServer(NamedTuple):
    """An ACME CA and the account's contact. ``roots`` verify its server; empty means the system's."""

    directory: str
    email: str
    roots: str = ""

    @property
    def digest(self) -> str:
        """Changes when any of the settings does."""
        return hashlib.sha256(repr(tuple(self)).encode()).hexdigest()[:16]


def acme_server(settings: HttpsSettings, name: str) -> AcmeServer | None:
    """Where the name's certificate is ordered; None if the swarm's own CA signs it."""
    if not settings.acme_email or is_private_name(name):
        return None
    if not settings.acme_directory:
        return AcmeServer(LETS_ENCRYPT, settings.acme_email)
    return AcmeServer(settings.acme_directory, settings.acme_email, settings.acme_ca)
