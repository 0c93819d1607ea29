"""Lists the DNS providers at which the swarm can maintain DNS records, and the kind of credentials that each
needs. Pure.

The code of each provider is the module of its name in ``manager/resources/zones/providers``. The client's options
and the managers' checks follow from the provider's entry in ``DNS_PROVIDERS``.
"""

from enum import Enum, auto
from typing import Final


class CredentialKind(Enum):
    """Says how the swarm logs in to a DNS provider: with an API token, or with a TSIG key. That decides what the
    secret of a DNS zone must contain, and what the zone's option ``--server`` means.
    """

    #: The secret has a token. The server is optional, and replaces the URL of the provider's API.
    API_TOKEN = auto()
    #: The secret has a TSIG key. The server is the zone's primary name server.
    TSIG_KEY = auto()


DNS_PROVIDERS: Final = {
    "cloudflare": CredentialKind.API_TOKEN,
    "hetzner": CredentialKind.API_TOKEN,
    "rfc2136": CredentialKind.TSIG_KEY,
}
