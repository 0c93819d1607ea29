"""Requests certificates from an external CA, with the cfssl protocol, as Docker does.

A request is JSON with ``certificate_request`` (PEM), ``hosts`` and ``subject``. The manager presents its own
certificate, so that the CA can tell who asks. The response is validated like any other input from outside: the CA
may have another key, or a profile that changes names or restricts what the certificate may be used for.
"""

import ssl
from collections.abc import Sequence

import aiohttp
import msgspec
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.roots import certificates_in, extension_of, is_issued_by, key_id
from pyswarm.common.security.tls import TLSIdentity, client_context, load_certificate
from pyswarm.common.text import one_line
from pyswarm.common.types import ExternalCA

log = get_logger("ca")

LIMIT_S = 5.0
MAX_ANSWER_BYTES = 64 * 1024


class _Name(msgspec.Struct, frozen=True):
    OU: str
    O: str  # noqa: E741 - cfssl's name


class _Subject(msgspec.Struct, frozen=True):
    CN: str
    names: tuple[_Name, ...]


class _Request(msgspec.Struct, frozen=True):
    certificate_request: str
    hosts: tuple[str, ...]
    subject: _Subject


class _Result(msgspec.Struct, frozen=True):
    certificate: str = ""


class _Error(msgspec.Struct, frozen=True):
    message: str = ""


class _Answer(msgspec.Struct, frozen=True):
    success: bool = False
    result: _Result | None = None
    errors: tuple[_Error, ...] | None = None


class CertificateSubject(msgspec.Struct, frozen=True):
    """A node's certificate request for an external CA, with the root, key ID, subject and names that the signed
    certificate must have.
    """

    csr_pem: bytes
    root: x509.Certificate
    key: str
    subject: x509.Name
    names: x509.SubjectAlternativeName


async def sign_externally(
    cas: Sequence[ExternalCA], wanted: CertificateSubject, identity: TLSIdentity | None
) -> bytes:
    """Returns a certificate from the first of the external CAs that signs a valid one.

    Raises Unavailable with the last CA's reason if none does. ``identity`` is presented as the client certificate.
    It is None if the manager has no valid certificate to present, as when a swarm is created or restored.
    """
    failure = Unavailable("no external CA is set for the swarm's root certificate")
    context = client_context([wanted.root])
    if identity is not None:
        load_certificate(context, identity.cert_pem, identity.key_pem)
    limits = aiohttp.ClientTimeout(total=LIMIT_S)
    async with aiohttp.ClientSession(timeout=limits, trust_env=False) as session:
        for ca in cas:
            try:
                return certificate_from(await _ask(session, context, ca.url, wanted), wanted)
            except (aiohttp.ClientError, OSError, TimeoutError, ValueError) as exc:
                reason = one_line(str(exc), 200) or type(exc).__name__
                log.warning("an external CA failed to sign a certificate", url=ca.url, reason=reason)
                failure = Unavailable(f"the external CA at {ca.url} does not sign the certificate: {reason}")
    raise failure


async def _ask(
    session: aiohttp.ClientSession, context: ssl.SSLContext, url: str, wanted: CertificateSubject
) -> bytes:
    """Posts a cfssl signing request to ``url``, and returns the response's body, cut to ``MAX_ANSWER_BYTES``.

    Raises ValueError for any status but 200.
    """

    def named(oid: x509.ObjectIdentifier) -> str:
        return str(wanted.subject.get_attributes_for_oid(oid)[0].value)

    oids = x509.NameOID
    names = (_Name(OU=named(oids.ORGANIZATIONAL_UNIT_NAME), O=named(oids.ORGANIZATION_NAME)),)
    body = _Request(
        certificate_request=wanted.csr_pem.decode(),
        hosts=tuple(str(name.value) for name in wanted.names),
        subject=_Subject(CN=named(oids.COMMON_NAME), names=names),
    )
    headers = {"Content-Type": "application/json"}
    async with session.post(
        url, data=msgspec.json.encode(body), headers=headers, ssl=context, allow_redirects=False
    ) as response:
        text = await response.content.read(MAX_ANSWER_BYTES)
        while len(text) < MAX_ANSWER_BYTES and (more := await response.content.read(MAX_ANSWER_BYTES - len(text))):
            text += more
        if response.status != 200:
            raise ValueError(_errors_in(text) or f"it responded with status {response.status}")
    return text


def _errors_in(text: bytes) -> str:
    """Returns the error messages of a cfssl response, joined; empty if it has none or cannot be decoded."""
    try:
        errors = msgspec.json.decode(text, type=_Answer).errors
    except UNREADABLE_DATA:
        return ""
    return "; ".join(error.message for error in errors or ())


def certificate_from(text: bytes, wanted: CertificateSubject) -> bytes:
    """Returns the PEM certificate in a cfssl response.

    Raises ValueError if the response cannot be decoded, if the CA refused, or if the certificate's issuer, key,
    subject, names or usages are not those wanted.
    """
    try:
        answer = msgspec.json.decode(text, type=_Answer)
    except UNREADABLE_DATA as exc:
        raise ValueError("its response is invalid") from exc
    if not answer.success or answer.result is None:
        raise ValueError(_errors_in(text) or "it gives no reason")
    pem = answer.result.certificate.encode()
    certificate = certificates_in(pem)[0]
    if not is_issued_by(certificate, wanted.root):
        raise ValueError("its certificate is not signed by the swarm's root")
    if key_id(certificate) != wanted.key:
        raise ValueError("its certificate is for another key")
    if set(certificate.subject) != set(wanted.subject):
        raise ValueError("its certificate does not have the requested subject")
    names = extension_of(certificate, x509.SubjectAlternativeName)
    if names is None or set(names) != set(wanted.names):
        raise ValueError("its certificate does not have the requested names")
    if missing := ", ".join(f'"{usage}"' for usage in _missing_usages(certificate)):
        raise ValueError(f"nodes cannot use its certificate: add {missing} to the usages of its signing profile")
    return pem


def _missing_usages(certificate: x509.Certificate) -> list[str]:
    """Returns cfssl's names of the key usages that nodes need and the certificate does not allow. An absent
    extension allows everything.
    """
    key_usage = extension_of(certificate, x509.KeyUsage)
    purposes = extension_of(certificate, x509.ExtendedKeyUsage)
    allowed = {
        "signing": key_usage is None or key_usage.digital_signature,
        "server auth": purposes is None or ExtendedKeyUsageOID.SERVER_AUTH in purposes,
        "client auth": purposes is None or ExtendedKeyUsageOID.CLIENT_AUTH in purposes,
    }
    return [usage for usage, is_allowed in allowed.items() if not is_allowed]
