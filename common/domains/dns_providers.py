"""The table of DNS providers. Pure.

The code of each provider is the module of its name in ``manager/resources/zones/providers``. The client's options
and the managers' checks follow from the provider's row.
"""

from enum import Enum, auto
from typing import Final


class CredentialKind(Enum):
    """What a zone's secret and ``--server`` mean for a provider."""

    #: The secret has a token. The server is optional, and replaces the URL of the provider's API.
    API_TOKEN = auto()
    #: The secret has a TSIG key. The server is the zone's primary name server.
    TSIG_KEY = auto()


DNS_PROVIDERS: Final = {
    "cloudflare": CredentialKind.API_TOKEN,
    "hetzner": CredentialKind.API_TOKEN,
    "rfc2136": CredentialKind.TSIG_KEY,
}
