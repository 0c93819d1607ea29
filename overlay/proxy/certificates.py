"""Validates certificates before they are written to haproxy's files. A single certificate that haproxy cannot load
would stop it for all domains.
"""

import asyncio
import base64
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import linux_calls
from pyswarm.overlay.proxy.state import RSA_MARK, digest
from pyswarm.overlay.proxy.words import is_plain

log = get_logger("proxy")

_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----([A-Za-z0-9+/=\s]+)-----END \1-----")
_LINE_CHARS = 64
#: The object identifier rsaEncryption in DER, which marks an RSA key. RSA signatures have other identifiers.
_RSA_KEY = bytes.fromhex("06092a864886f70d010101")


class CertificateFilter:
    """Selects the TLS certificates that haproxy can load. It remembers the digest of each domain name's refused
    certificate, so that the same text is checked and logged only once.
    """

    def __init__(self) -> None:
        self._refused: dict[str, str] = {}

    async def accept(
        self, offered: Mapping[str, str], present: Mapping[str, str]
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Validates the new certificates among ``offered``, which maps domain names to PEM texts. ``present`` maps
        names to the versions of the certificates that are served now. A version is a digest of the PEM text,
        followed by ``-rsa`` for an RSA key.

        Returns the version of the certificate to serve for each offered name, and the PEM texts of the
        certificates that change. A name whose new certificate is refused keeps its present certificate, or is left
        out if it has none. A name that haproxy could read as syntax gets no new certificate.
        """
        versions = {name: present[name] for name in offered if name in present}
        pems = {}
        self._refused = {name: version for name, version in self._refused.items() if name in offered}
        for name, pem in offered.items():
            version = digest(pem) + (RSA_MARK if _has_rsa_key(pem) else "")
            if version in (present.get(name), self._refused.get(name)) or not is_plain(name):
                continue
            try:
                pems[name] = await asyncio.to_thread(_loadable, pem)
                versions[name] = version
            except ValueError as exc:
                log.warning("the proxy cannot use a certificate", domain=name, reason=str(exc))
                self._refused[name] = version
        return versions, pems


def _has_rsa_key(pem: str) -> bool:
    leaf = next((block[2] for block in _BLOCK.finditer(pem) if block[1] == "CERTIFICATE"), "")
    with suppress(ValueError):
        return _RSA_KEY in base64.b64decode(leaf)
    return False


def _loadable(pem: str) -> str:
    """Returns the PEM blocks of ``pem`` without comments, empty lines and carriage returns.

    Raises ValueError unless OpenSSL accepts them as a server's certificate chain and key. The check takes a few
    milliseconds.
    """
    lines = []
    for label, body in _BLOCK.findall(pem):
        encoded = "".join(body.split())
        lines.append(f"-----BEGIN {label}-----")
        lines.extend(encoded[at : at + _LINE_CHARS] for at in range(0, len(encoded), _LINE_CHARS))
        lines.append(f"-----END {label}-----")
    text = "".join(f"{line}\n" for line in lines)
    # The ssl module reads keys only from files, and this one is in memory.
    with open(linux_calls.memfd_create("certificate"), "w", encoding="ascii") as file:
        file.write(text)
        file.flush()
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
        except ssl.SSLError as exc:
            raise ValueError((exc.reason or "no chain and key").lower().replace("_", " ")) from exc
    return text
