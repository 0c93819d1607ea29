"""Reads what an admin gives for a zone: its server, and the credentials in its secret. Pure.

Errors have nothing of the secret's content.
"""

import re
from contextlib import suppress
from ipaddress import ip_address
from urllib.parse import urlsplit

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import Secret
from pyswarm.common.types.zone import ZoneSpec
from pyswarm.manager.resources.zones.protocol import DNS_PORT, PROVIDERS, RFC2136, Credentials, Request

_TOKEN = re.compile(r"[!-~]{8,1024}")
_NAME, _BASE64 = r"(?P<name>[\w.-]{1,253})", r"(?P<secret>[A-Za-z0-9+/]{16,1024}={0,2})"
_ALGORITHM = r"(?P<algorithm>hmac-sha(?:1|224|256|384|512))"
#: What tsig-keygen writes, and what nsupdate -y takes.
_KEY_FILE = re.compile(rf'key\s+"?{_NAME}"?\s*{{\s*algorithm\s+"?{_ALGORITHM}"?\s*;\s*secret\s+"{_BASE64}"\s*;')
_KEY_LINE = re.compile(rf"(?:{_ALGORITHM}:)?{_NAME}:{_BASE64}")
_MAX_KEY_FILE_CHARS = 4096


def request_for(name: str, spec: ZoneSpec, secret: Secret) -> Request:
    """The request that reads the zone. Raises InvalidArgument."""
    if spec.provider not in PROVIDERS:
        raise InvalidArgument(f'unknown provider "{excerpt(spec.provider)}": use {", ".join(PROVIDERS)}')
    credentials = read_credentials(spec.provider, secret.spec.name, secret.spec.data)
    if spec.provider == RFC2136:
        return Request(name, spec.provider, credentials, *_host_and_port(spec.server))
    return Request(name, spec.provider, credentials, _api_url(spec.server) if spec.server else "")


def read_credentials(provider: str, secret: str, data: bytes) -> Credentials:
    """The credentials in a secret's content. Raises InvalidArgument."""
    text = data.decode(errors="replace").strip()[:_MAX_KEY_FILE_CHARS]
    if provider != RFC2136:
        if not _TOKEN.fullmatch(text):
            raise InvalidArgument(f"secret {secret} must have the provider's API token, and nothing else")
        return Credentials(text)
    key = _KEY_FILE.search(text) or _KEY_LINE.fullmatch(text)
    if key is None:
        raise InvalidArgument(
            f"secret {secret} has no TSIG key: give it the output of tsig-keygen, or hmac-sha256:NAME:SECRET"
        )
    return Credentials(key["secret"], key["name"], key["algorithm"] or "hmac-sha256")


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
