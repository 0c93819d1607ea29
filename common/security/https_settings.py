"""Checks the swarm's settings for HTTPS. Pure, and shared by the client and the managers."""

import re
from typing import Final
from urllib.parse import urlsplit

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.roots import certificates_in
from pyswarm.common.text import excerpt
from pyswarm.common.types import HttpsSettings
from pyswarm.common.values.ip_networks import parse_network

MAX_TRUSTED_PROXIES: Final = 1_000
#: The limit for ``--acme-ca``, within which a system's whole bundle of roots fits.
MAX_ACME_CA_CHARS: Final = 256 * 1024

_EMAIL = re.compile(r"[A-Za-z0-9.!$&'*+/=^_`{|}~-]{1,64}@(?=.{1,253}$)[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)+")
_MAX_URL_CHARS = 2048
_URL = re.compile(rf"[!-~]{{1,{_MAX_URL_CHARS}}}")


def check_https(settings: HttpsSettings) -> None:
    """Raises InvalidArgument if one of the swarm's HTTPS settings is invalid. The message says which setting it
    is.
    """
    if settings.acme_email and not _EMAIL.fullmatch(settings.acme_email):
        raise _invalid("--acme-email", settings.acme_email, "give one address in ASCII, such as admin@example.org")
    if settings.acme_directory and not _is_https_url(settings.acme_directory):
        shown = re.sub("//.*@", "//...@", settings.acme_directory[:_MAX_URL_CHARS])
        raise _invalid("--acme-directory", shown, "give an https:// URL without a password")
    if settings.acme_ca:
        _check_roots(settings)
    if len(settings.trusted_proxies) > MAX_TRUSTED_PROXIES:
        raise InvalidArgument(
            f"{len(settings.trusted_proxies)} trusted proxies are given, at most {MAX_TRUSTED_PROXIES} are allowed"
        )
    for text in settings.trusted_proxies:
        _check_network(text)


def _is_https_url(text: str) -> bool:
    try:
        url = urlsplit(text)
        has_host = bool(url.hostname) and url.port != 0
    except ValueError:
        return False
    return bool(_URL.fullmatch(text)) and url.scheme == "https" and has_host and "@" not in url.netloc


def _check_network(text: str) -> None:
    try:
        parse_network(text)
    except ValueError as exc:
        raise _invalid("--trusted-proxy", text, str(exc)) from exc


def _check_roots(settings: HttpsSettings) -> None:
    pem = settings.acme_ca
    if not settings.acme_directory:
        raise InvalidArgument("--acme-ca needs --acme-directory: give that too, or remove it with --acme-ca ''")
    if len(pem) > MAX_ACME_CA_CHARS:
        raise InvalidArgument(f"--acme-ca has {len(pem)} characters, at most {MAX_ACME_CA_CHARS} are allowed")
    # Everyone who may read the swarm's settings would see it.
    if "PRIVATE KEY" in pem:
        raise InvalidArgument("--acme-ca has a private key: give only the CA's certificates")
    try:
        certificates_in(pem.encode("ascii"))
    except ValueError as exc:
        raise InvalidArgument("--acme-ca cannot be read: give certificates in PEM") from exc


def _invalid(option: str, value: str, advice: str) -> InvalidArgument:
    return InvalidArgument(f'invalid {option} "{excerpt(value)}": {advice}')
