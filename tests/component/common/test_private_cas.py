"""Every TLS client accepts a CA from a plain ``openssl req -x509``, and checks the chain, expiry and name."""

import asyncio
import shlex
import socket
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from inspect import unwrap
from ipaddress import ip_address
from pathlib import Path

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from support.env import require_binary

from pyswarm.cli.api.endpoint import TlsFiles
from pyswarm.cli.api.remote.tcp import TcpTransport
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.errors import PyswarmError
from pyswarm.common.security.tls import client_context
from pyswarm.common.types import EPOCH
from pyswarm.common.types.backup_store import BackupStore, S3Credentials
from pyswarm.common.types.notify import Notification
from pyswarm.common.types.status import Severity
from pyswarm.gateway.auth.tls_listener import TLSFiles, server_context
from pyswarm.manager.monitoring.notify.delivery import deliver
from pyswarm.manager.monitoring.notify.message import message_of
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder
from pyswarm.manager.resources.domains.acme_client import AcmeClient
from pyswarm.manager.resources.domains.issuers import AcmeServer
from pyswarm.manager.resources.domains.pem import key_pem, new_key
from pyswarm.manager.resources.zones.child_calls import ask_provider
from pyswarm.manager.resources.zones.protocol import ProviderCredentials, ZoneRequest

HOST = "127.0.0.1"
#: Turns OpenSSL's strict mode on in every new context, as Python 3.13 and urllib3 do in theirs.
STRICT = """
import ssl

def new_strict_context(*arguments, new=ssl.SSLContext.__new__, **options):
    context = new(*arguments, **options)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context

ssl.SSLContext.__new__ = staticmethod(new_strict_context)
"""
#: Sends something to the server at a port, and trusts the CA in a file.
Client = Callable[[int, Path], Awaitable[None]]


def new_ca(path: Path) -> Path:
    """Makes a CA's certificate at ``path``, with its key beside it."""
    require_binary("openssl")
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", path.with_suffix(".key"))
    subprocess.run(["openssl", "req", "-x509", *key, "-subj", "/CN=ca", "-out", path], check=True)
    return path


def issue(issuer: Path, name: str = "server", address: str = HOST, days: int = 1) -> Path:
    """Returns a file with a new certificate that ends in ``days``, and its issuer's. The key is beside it."""
    key, now, path = new_key(), datetime.now(UTC), issuer.with_name(f"{name}.pem")
    certificate = x509.CertificateBuilder(
        issuer_name=x509.load_pem_x509_certificate(issuer.read_bytes()).subject,
        subject_name=x509.Name.from_rfc4514_string(f"CN={name}"),
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - timedelta(days=2),
        not_valid_after=now + timedelta(days=days),
    ).add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))]), critical=False)
    issuer_key = load_pem_private_key(issuer.with_suffix(".key").read_bytes(), None)
    path.write_bytes(
        certificate.sign(issuer_key, hashes.SHA256()).public_bytes(Encoding.PEM) + issuer.read_bytes()
    )
    path.with_suffix(".key").write_bytes(key_pem(key))
    return path


@pytest.fixture
def ca(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A private CA, which the system trusts."""
    path = new_ca(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(path))
    monkeypatch.delenv("REQUESTS_CA_BUNDLE", raising=False)  # a server has no such variable
    for name in ("https_proxy", "no_proxy", "all_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    return path


@pytest.fixture
def strict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes an earlier Python as strict as 3.13, also in child processes. Undoes what earlier tests have
    accepted.
    """
    for name in ("wrap_socket", "wrap_bio"):
        monkeypatch.setattr(ssl.SSLContext, name, unwrap(getattr(ssl.SSLContext, name)))
    if sys.version_info >= (3, 13):
        return
    monkeypatch.setattr(ssl.SSLContext, "__new__", vars(ssl.SSLContext)["__new__"])  # restores it afterwards
    exec(STRICT, {})  # noqa: S102 - the child processes need it as a text
    program = f"{STRICT}\nimport runpy, sys\nrunpy.run_module(sys.argv[-1], run_name='__main__')"
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec {shlex.join([sys.executable, "-I", "-c", program])} "$@"\n')
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))


@asynccontextmanager
async def serving(context: ssl.SSLContext, received: list[bytes], greeting: bytes = b"") -> AsyncIterator[int]:
    """Yields the port of a TLS server that notes the first bytes of each client, and then hangs up."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            writer.write(greeting)
            received.append(await reader.read(1024))
        writer.close()

    async with await asyncio.start_server(handle, HOST, 0, ssl=context) as server:
        yield server.sockets[0].getsockname()[1]


async def trusts(client: Client, ca: Path, certificate: Path) -> bool:
    """Returns whether the client sends anything to a server that has this certificate."""
    context, received = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    async with serving(context, received, b"220 ready\r\n" if client is mail else b"") as port:
        # Each client fails in the end, as the server does not answer.
        with suppress(PyswarmError, ssl.SSLCertVerificationError):
            await client(port, ca)
    return any(received)


def send(context: ssl.SSLContext, port: int) -> None:
    with context.wrap_socket(socket.create_connection((HOST, port)), server_hostname=HOST) as connection:
        connection.sendall(b"hello")
        while connection.recv(1024):
            pass


async def python_itself(port: int, ca: Path) -> None:
    await asyncio.to_thread(send, ssl.create_default_context(cafile=ca), port)


async def swarm_root(port: int, ca: Path) -> None:
    """Connects as a joining host does, and as a manager does to an external CA."""
    context = client_context(x509.load_pem_x509_certificates(ca.read_bytes()))
    reader, writer = await asyncio.open_connection(HOST, port, ssl=context)
    writer.write(b"hello")
    await reader.read()
    writer.close()


async def s3(port: int, _ca: Path) -> None:
    url, credentials = f"s3://{HOST}:{port}/bucket?region=here", S3Credentials(access_key="a", secret_key="b")
    await asyncio.to_thread(S3Store(BackupStore(name="s", url=url, credentials=credentials)).put, "file", b"")


async def fetch_directory(port: int, roots: str) -> None:
    client = AcmeClient(AcmeServer(f"https://{HOST}:{port}/", "", roots), key_pem(new_key()), "shop.test")
    try:
        await asyncio.to_thread(client.connect)
    finally:
        client.close()


async def acme(port: int, ca: Path) -> None:
    await fetch_directory(port, await asyncio.to_thread(ca.read_text))


async def acme_with_system_cas(port: int, _ca: Path) -> None:
    await fetch_directory(port, "")


async def acme_behind_proxy(port: int, ca: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("https_proxy", f"https://{HOST}:{port}")
        await acme(port, ca)


async def heartbeat(port: int, _ca: Path) -> None:
    await deliver(DeliveryOrder("ping", f"https://{HOST}:{port}/"))


async def notify(url: str) -> None:
    notification = Notification(event="test", id="test", severity=Severity.ERROR, time=EPOCH, title="A test")
    await deliver(DeliveryOrder("send", url, msgspec.json.encode(message_of([notification], "swarm", "h1"))))


async def chat(port: int, _ca: Path) -> None:
    await notify(f"jsons://{HOST}:{port}/")


async def mail(port: int, _ca: Path) -> None:
    await notify(f"mailtos://{HOST}:{port}?mode=ssl&from=swarm@example.org&to=ops@example.org")


async def cloudflare(port: int, _ca: Path) -> None:
    await ask_provider(ZoneRequest("shop.test", "cloudflare", ProviderCredentials("t"), f"https://{HOST}:{port}"))


async def hetzner(port: int, _ca: Path) -> None:
    await ask_provider(ZoneRequest("shop.test", "hetzner", ProviderCredentials("t"), f"https://{HOST}:{port}"))


FLAWED: dict[str, Callable[[Path], Path]] = {
    "expired": lambda ca: issue(ca, days=-1),
    "for another host": lambda ca: issue(ca, address="127.0.0.2"),
    "from another CA": lambda ca: issue(new_ca(ca.with_name("other.pem"))),
    "issued by a server": lambda ca: issue(issue(ca, "issuer")),
}


@pytest.mark.usefixtures("strict")
async def test_python_itself_refuses_the_ca(ca: Path) -> None:
    assert not await trusts(python_itself, ca, issue(ca))


@pytest.mark.usefixtures("strict")
@pytest.mark.parametrize(
    "client",
    [swarm_root, s3, acme, acme_with_system_cas, acme_behind_proxy, heartbeat, chat, mail, cloudflare, hetzner],
)
async def test_a_private_ca_is_accepted(client: Client, ca: Path) -> None:
    assert await trusts(client, ca, issue(ca))


@pytest.mark.parametrize("flaw", FLAWED)
@pytest.mark.parametrize("client", [swarm_root, s3, acme, heartbeat])
async def test_a_flawed_certificate_is_refused(client: Client, flaw: str, ca: Path) -> None:
    assert not await trusts(client, ca, FLAWED[flaw](ca))


@pytest.mark.parametrize("client", [swarm_root, acme])
async def test_given_roots_replace_the_cas_of_the_system(client: Client, ca: Path) -> None:
    assert not await trusts(client, new_ca(ca.with_name("given.pem")), issue(ca))


async def test_the_client_and_the_api_accept_each_other(ca: Path) -> None:
    """Both make plain contexts, which no Python makes strict."""
    server, user = ((str(ca), str(path), str(path.with_suffix(".key"))) for path in (issue(ca), issue(ca, "user")))

    def request(port: int) -> None:
        stream = TcpTransport(f"tcp://{HOST}:{port}", TlsFiles(*user)).open(5.0)
        stream.sendall(b"hello")
        stream.read(1)
        stream.close()

    received: list[bytes] = []
    async with serving(server_context(TLSFiles(*server)), received) as port:
        await asyncio.to_thread(request, port)
    assert received == [b"hello"]
