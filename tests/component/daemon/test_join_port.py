"""A host that cannot talk to a manager's join port names the real cause, and no other."""

import asyncio
import errno
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from unittest import mock

import aiohttp
import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.security.joining import RootReply
from pyswarm.common.security.tls import load_certificate, manager_name
from pyswarm.daemon.certificates import join_port
from pyswarm.daemon.certificates.join_failures import explain_failure
from pyswarm.daemon.certificates.join_port import JoinPort

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class EmptyRequest(msgspec.Struct):
    """The servers of these tests do not read the request."""


async def failure_at(remote: str) -> str:
    async with JoinPort.session() as session:
        with pytest.raises(Unavailable) as failure:
            await JoinPort(session, remote).root()
    return str(failure.value)


@asynccontextmanager
async def listening(handler: Handler, context: ssl.SSLContext | None = None) -> AsyncIterator[str]:
    """Yields the manager's address that makes a host connect to this server."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await handler(reader, writer)
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1] - 1}"


async def speak_plain_http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.read(4096)
    writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")


async def hang_up(reader: asyncio.StreamReader, _writer: asyncio.StreamWriter) -> None:
    await reader.read(4096)


async def stay_silent(reader: asyncio.StreamReader, _writer: asyncio.StreamWriter) -> None:
    await reader.read()


def server_context(begins_in: timedelta, name: str) -> tuple[ssl.SSLContext, x509.Certificate]:
    """Returns the context of a server whose self-signed certificate lasts one day, and that certificate."""
    key, begins = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC) + begins_in
    subject = x509.Name.from_rfc4514_string("CN=manager")
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, begins, begins + timedelta(days=1))
    names = x509.SubjectAlternativeName([x509.DNSName(name)])
    certificate = builder.add_extension(names, critical=False).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    key_pem = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_certificate(context, certificate.public_bytes(pem), key_pem)
    return context, certificate


async def test_a_refused_connection_names_a_firewall_and_the_ports() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        said = await failure_at(f"127.0.0.1:{port - 1}")
    assert f"refused: check that it runs, and that no firewall closes {port - 1}/tcp or {port}/tcp" in said


async def test_an_ipv6_address_is_not_blamed_on_a_firewall() -> None:
    said = await failure_at("[::1]:1")
    assert ("managers accept only IPv4" in said, "firewall" in said) == (True, False)


@pytest.mark.parametrize(
    ("handler", "cause"),
    [
        (speak_plain_http, "is not a pyswarm manager"),
        (hang_up, "closed the connection without an answer"),
        (stay_silent, "accepts connections, but does not answer"),
    ],
)
async def test_another_program_is_not_blamed_on_a_firewall(
    handler: Handler, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if handler is stay_silent:
        monkeypatch.setattr(join_port, "CONNECT_TIMEOUT_S", 0.2)
    async with listening(handler) as remote:
        said = await failure_at(remote)
    assert (cause in said, "firewall" in said) == (True, False), said


@pytest.mark.parametrize(
    ("begins_in", "cluster_id", "cause"),
    [
        (timedelta(hours=2), "c", "is not valid yet by this host's clock"),
        (timedelta(days=-2), "c", "has expired by this host's clock"),
        (timedelta(hours=-1), "other", "could not prove that it belongs to this cluster"),
    ],
)
async def test_a_wrong_clock_is_not_reported_as_a_wrong_manager(
    begins_in: timedelta, cluster_id: str, cause: str
) -> None:
    context, certificate = server_context(begins_in, manager_name(cluster_id))
    async with listening(hang_up, context) as remote, JoinPort.session() as session:
        with pytest.raises(PermissionDenied, match=cause):
            await JoinPort(session, remote).ask("/", EmptyRequest(), RootReply, [certificate], "c")


async def test_a_leader_that_cannot_be_reached_is_named_instead_of_the_manager_that_answers() -> None:
    async def name_leader(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"{}")
        body = b'{"code": "not_leader", "message": "", "leader": "127.0.0.2:1"}'
        writer.write(b"HTTP/1.1 503 Unavailable\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    context, certificate = server_context(timedelta(hours=-1), manager_name("c"))
    async with listening(name_leader, context) as remote, JoinPort.session() as session:
        with pytest.raises(Unavailable, match=rf"^the leader at 127\.0\.0\.2, which the manager at {remote} has"):
            await JoinPort(session, remote).ask("/", EmptyRequest(), RootReply, [certificate], "c")


@pytest.mark.parametrize(
    ("failure", "cause"),
    [
        (OSError(errno.ENETUNREACH, ""), "no route leads to its network"),
        (OSError(errno.EPERM, ""), "this host's own firewall"),
        (
            aiohttp.ClientConnectorDNSError(mock.Mock(), socket.gaierror(-2, "Name or service not known")),
            "its name cannot be resolved (Name or service not known)",
        ),
    ],
)
async def test_a_fault_of_this_host_is_not_blamed_on_the_manager(failure: Exception, cause: str) -> None:
    error = await explain_failure(failure, "the manager", "127.0.0.1:2378")
    assert (cause in str(error), "check that it runs" in str(error)) == (True, False)
