"""Checks the settings that an admin gives for a DNS zone (its provider, its server and the secret with the
credentials), and turns them into a request to read the zone. Pure.
"""

import re
from contextlib import suppress
from ipaddress import ip_address
from urllib.parse import urlsplit

from pyswarm.common.domains.dns_providers import DNS_PROVIDERS, CredentialKind
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import Secret
from pyswarm.common.types.zone import ZoneSpec
from pyswarm.manager.resources.zones.credentials import read_credentials
from pyswarm.manager.resources.zones.protocol import DNS_PORT, ZoneRequest


def request_for(name: str, spec: ZoneSpec, secret: Secret) -> ZoneRequest:
    """Returns the request to read the DNS zone ``name``, with the credentials from ``secret``, for the child
    process that talks to DNS providers. Raises InvalidArgument for an unknown provider, an invalid server or
    malformed credentials.
    """
    if spec.provider not in DNS_PROVIDERS:
        raise InvalidArgument(f'unknown provider "{excerpt(spec.provider)}": use {", ".join(DNS_PROVIDERS)}')
    credentials = read_credentials(spec.provider, secret.spec.name, secret.spec.data)
    if DNS_PROVIDERS[spec.provider] is CredentialKind.TSIG_KEY:
        return ZoneRequest(name, spec.provider, credentials, *_host_and_port(spec.server))
    return ZoneRequest(name, spec.provider, credentials, _api_url(spec.server) if spec.server else "")


def _host_and_port(server: str) -> tuple[str, int]:
    with suppress(ValueError):
        return str(ip_address(server)), DNS_PORT
    with suppress(ValueError):
        parts = urlsplit(f"//{server}")
        if parts.hostname and re.fullmatch(r"[\w.:\[\]-]{1,260}", server):
            return parts.hostname, parts.port or DNS_PORT
    raise InvalidArgument("RFC 2136 needs the zone's primary server: give --server HOST[:PORT]")


def _api_url(server: str) -> str:
    with suppress(ValueError):
        parts = urlsplit(server)
        is_plain = parts.hostname and re.fullmatch(r"[\w.:/\[\]-]{1,260}", server)
        is_local = parts.scheme == "http" and ip_address(parts.hostname or "").is_loopback
        if is_plain and (parts.scheme == "https" or is_local):
            return server.rstrip("/")
    raise InvalidArgument("for this provider, --server is the https:// URL of its API: usually, leave it out")
