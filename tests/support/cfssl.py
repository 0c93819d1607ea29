"""A small CA server in cfssl's protocol, on loopback."""

import ipaddress
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyswarm.common.security.csr import new_key_and_request

Json = dict[str, Any]
_PURPOSES = {"server auth": ExtendedKeyUsageOID.SERVER_AUTH, "client auth": ExtendedKeyUsageOID.CLIENT_AUTH}


class Cfssl:
    """A fake cfssl CA that signs certificate requests with a root's key, and records them."""

    def __init__(self, root_pem: bytes, key_pem: bytes) -> None:
        self.root = x509.load_pem_x509_certificate(root_pem)
        key = load_pem_private_key(key_pem, password=None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        self._key = key
        self.url = ""
        #: What was asked for, as JSON.
        self.asked: list[Json] = []
        #: Changes a request before it is carried out.
        self.distort: Callable[[Json], None] = lambda _request: None
        #: The usages in its signing profile.
        self.usages = {"signing", *_PURPOSES}
        #: Sent instead of a certificate.
        self.refusal: Json | None = None

    def sign(self, request: Json) -> bytes:
        """Returns a certificate in PEM, signed by the root, with the request's subject, hosts and public key."""
        csr = x509.load_pem_x509_csr(request["certificate_request"].encode())
        (names,) = request["subject"]["names"]
        subject = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, names["O"]),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, names["OU"]),
                x509.NameAttribute(NameOID.COMMON_NAME, request["subject"]["CN"]),
            ]
        )
        now = datetime.now(UTC)
        key_usage = x509.KeyUsage("signing" in self.usages, False, True, *[False] * 6)
        purposes = x509.ExtendedKeyUsage([oid for name, oid in _PURPOSES.items() if name in self.usages])
        certificate = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self.root.subject)
            .public_key(csr.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(minutes=5))
            .not_valid_after(now + timedelta(days=30))
            .add_extension(x509.SubjectAlternativeName([_host(name) for name in request["hosts"]]), critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(key_usage, critical=True)
            .add_extension(purposes, critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(Encoding.PEM)

    async def answer(self, request: web.Request) -> web.Response:
        """Answers an HTTP request for a certificate in cfssl's format, or sends ``refusal`` if that is set."""
        given = await request.json()
        self.asked.append(given)
        if self.refusal is not None:
            return web.json_response(self.refusal, status=400)
        self.distort(given)
        result = {"certificate": self.sign(given).decode()}
        return web.json_response({"success": True, "result": result, "errors": [], "messages": []})


def _host(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


@asynccontextmanager
async def running_cfssl(
    root_pem: bytes, key_pem: bytes, folder: Path, addr: str = "127.0.0.1", clients: bytes | None = b""
) -> AsyncIterator[Cfssl]:
    """Runs a fake cfssl server with HTTPS on ``addr`` during the block.

    Clients must show a certificate signed by the CA ``clients``, by default by the root. With None, they need no
    certificate.
    """
    ca = Cfssl(root_pem, key_pem)
    own_key, csr = new_key_and_request()
    own: Json = {
        "certificate_request": csr.decode(),
        "hosts": [addr],
        "subject": {"CN": "ca", "names": [{"O": "test", "OU": "ca"}]},
    }
    (folder / "ca-server.pem").write_bytes(own_key + ca.sign(own))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=(clients or root_pem).decode())
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_mode = ssl.CERT_NONE if clients is None else ssl.CERT_REQUIRED
    context.load_cert_chain(folder / "ca-server.pem")
    app = web.Application()
    app.router.add_post("/sign", ca.answer)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
    await runner.setup()
    site = web.TCPSite(runner, addr, 0, ssl_context=context)
    await site.start()
    assert runner.addresses
    ca.url = f"https://{addr}:{runner.addresses[0][1]}/sign"
    try:
        yield ca
    finally:
        await runner.cleanup()
