"""Serves the API over TCP: accepts TLS clients with a certificate, and relays their data to the API.

The data is passed on unparsed. So the protocol works as on the Unix socket, including the raw streams of ``docker
run -i``, whose directions end separately. asyncio's own TLS would close both directions as soon as one ends.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from pyswarm.common.docker.raw_errors import raw_error
from pyswarm.common.errors import InvalidArgument, LimitReached, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.connection_limit import ConnectionLimit
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.quotas import CONNECTIONS, Quota
from pyswarm.common.security.origin import Origin
from pyswarm.common.system.text_files import is_utf16

log = get_logger("gateway")

HANDSHAKE_LIMIT_S = 10.0
#: The limit of open TCP connections. Anybody may connect, so connections that have shown no certificate yet count
#: too, and are dropped to make room for new connections.
MAX_CONNECTIONS = CONNECTIONS.total
RETRY_S = 5.0
_PIECE_BYTES = 64 * 1024
#: How long a client may take to close after its answer is complete. If the connection is closed while the client
#: still sends, it may lose the end of the answer.
_LINGER_S = 2.0
#: TCP keepalive options, which detect a vanished client, such as a sleeping laptop, after two minutes of silence.
#: Otherwise a quiet stream of events or logs would stay open forever.
_KEEPALIVE = (
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 60),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 15),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 4),
)


Connect = Callable[[Origin], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class ClientAuth(Protocol):
    """A way to authenticate TLS clients: it provides the server's TLS context, and identifies a client by its
    certificate.
    """

    async def context(self, addr: str) -> ssl.SSLContext:
        """Returns the TLS context for a client that has connected to the local address ``addr``: the server's
        certificate, and the CA that clients' certificates must have. Raises PyswarmError when no client can be
        admitted.
        """
        ...

    def origin(self, certificate: bytes, name: str, source: str) -> Origin:
        """Returns the identity of a client at ``source`` that has presented ``certificate`` (DER) with the common
        name ``name``.
        """
        ...


class TLSFiles(NamedTuple):
    """The paths of three PEM files: the CA of the clients' certificates, and the server's own certificate and
    key.
    """

    ca: str
    certificate: str
    key: str


def server_context(files: TLSFiles) -> ssl.SSLContext:
    """Returns a TLS server context that accepts only clients with a certificate of the CA in ``files``. Raises
    InvalidArgument, which names the file that is wrong.
    """
    for path in files:
        try:
            if is_utf16(Path(path).read_bytes()):
                raise InvalidArgument(f"{path} is UTF-16, which OpenSSL cannot read: save it as UTF-8")
        except OSError as exc:
            raise InvalidArgument(f"cannot read {path}: {exc.strerror}") from exc
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        context.load_verify_locations(files.ca)
    except ssl.SSLError as exc:
        raise InvalidArgument(f"{files.ca} holds no certificate in PEM form") from exc
    try:
        # An empty password is given so that OpenSSL does not ask for one on the terminal.
        context.load_cert_chain(files.certificate, files.key, password="")
    except ssl.SSLError as exc:
        reason = (
            "they do not belong together" if exc.reason == "KEY_VALUES_MISMATCH" else "one is not in plain PEM"
        )
        raise InvalidArgument(
            f"cannot use the certificate {files.certificate} with the key {files.key}: {reason}"
        ) from exc
    return context


class OwnAuthority:
    """Authenticates TLS clients by the administrator's own CA (``--tlscacert``), and gives each of them all
    rights.

    The files are read for each client, so that certificates can be renewed at any time.
    """

    def __init__(self, files: TLSFiles) -> None:
        self._files = files

    async def context(self, _addr: str) -> ssl.SSLContext:
        """Returns a TLS server context that is freshly loaded from the files. Raises InvalidArgument, which names
        the file that is wrong.
        """
        return server_context(self._files)

    def origin(self, _certificate: bytes, name: str, source: str) -> Origin:
        """Returns the identity of a client with all rights. The certificate's ``name`` only labels the client, as
        in the audit trail.
        """
        return Origin(f"certificate {name}", source)


class TLSListener:
    """Accepts TLS clients on ``host:port``, and relays each client's data to the API over a connection that
    ``connect`` opens.
    """

    def __init__(self, host: str, port: int, client_auth: ClientAuth, connect: Connect) -> None:
        self._host, self._port = host, port
        self._client_auth = client_auth
        self._connect = connect
        self._tasks = TaskGroupOwner("tls-listener")
        self._server: asyncio.Server | None = None
        self._open = ConnectionLimit(MAX_CONNECTIONS)
        self._connections = Quota(CONNECTIONS)

    async def start(self) -> None:
        """Starts to listen. If the port is unavailable, logs that and retries in the background, so that the Unix
        socket is served anyway.
        """
        if reason := await self._listen():
            where = f"{self._host}:{self._port}"
            log.error("the API is not served over TCP yet", addr=where, reason=reason)
            self._tasks.keep(self._retry, "listen")

    async def stop(self) -> None:
        """Stops listening, and ends all connections."""
        if self._server is not None:
            self._server.close()
        await self._tasks.stop()

    async def _retry(self) -> None:
        while True:
            await asyncio.sleep(RETRY_S)
            if not await self._listen():
                return

    async def _listen(self) -> str:
        """Starts to listen on the API's TCP port; returns why that failed, or an empty string."""
        try:
            self._server = await asyncio.start_server(self._enter, self._host, self._port, reuse_address=True)
            for sock in self._server.sockets:  # Accepted connections inherit these options.
                for level, option, value in _KEEPALIVE:
                    sock.setsockopt(level, option, value)
        except OSError as exc:
            return exc.strerror or str(exc)
        log.info("serving the Docker API over TCP", addr=f"{self._host}:{self._port}")
        return ""

    def _enter(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source, *_ = writer.get_extra_info("peername") or ("",)
        if self._open.admit(writer, source, writer.transport.abort):
            task = self._tasks.spawn(self._serve_client(reader, writer, source), "client")
            task.add_done_callback(lambda _task: self._open.release(writer))

    async def _serve_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: str) -> None:
        """Serves one connection: does the TLS handshake, identifies the client, and relays its data to the API."""
        try:
            async with asyncio.timeout(HANDSHAKE_LIMIT_S):
                local_addr, *_ = writer.get_extra_info("sockname")
                client = _TLSConnection(reader, writer, await self._client_auth.context(local_addr))
                await client.handshake()
            self._open.set_busy(writer)
            origin = self._client_auth.origin(client.certificate, client.name, source)
            try:
                with self._connections.slot(origin):
                    await _relay(client, *await self._connect(origin))
            except LimitReached as exc:
                await _refuse(client, str(exc))
        except (OSError, TimeoutError, EOFError, PyswarmError) as exc:
            log.info("a client was refused", peer=str(writer.get_extra_info("peername")), reason=str(exc))
        finally:
            writer.close()


class _TLSConnection:
    """The server side of a TLS connection, whose two directions can end separately."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, context: ssl.SSLContext
    ) -> None:
        self._reader, self._writer = reader, writer
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)

    async def handshake(self) -> None:
        """Does the TLS handshake. Raises ssl.SSLError, an OSError, for a client without a valid certificate."""
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                await self._more()
                continue
            finally:
                await self._flush()
            return

    @property
    def certificate(self) -> bytes:
        """The client's certificate, in DER encoding."""
        return self._tls.getpeercert(binary_form=True) or b""

    @property
    def name(self) -> str:
        """The common name in the client's certificate."""
        subject: Any = (self._tls.getpeercert() or {}).get("subject", ())
        return next((value for part in subject for key, value in part if key == "commonName"), "without a name")

    async def read(self) -> bytes:
        """Returns the next decrypted data, or empty bytes once the client has closed its direction properly.
        Raises EOFError if the connection broke off.
        """
        while True:
            try:
                return self._tls.read(_PIECE_BYTES)
            except ssl.SSLWantReadError:
                await self._flush()
                await self._more()

    async def write(self, data: bytes) -> None:
        """Encrypts and sends data, and waits while the client is slow to receive it."""
        self._tls.write(data)
        await self._flush()

    async def end(self) -> None:
        """Closes the direction towards the client. The client may still send."""
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()  # raises an error, as the client has not answered yet, but the message is sent
        await self._flush()
        self._writer.write_eof()

    async def gone(self) -> None:
        """Waits until the client has closed the TCP connection, and discards whatever it still sends."""
        while await self._reader.read(_PIECE_BYTES):
            pass

    async def _more(self) -> None:
        await self._flush()
        data = await self._reader.read(_PIECE_BYTES)
        if not data:
            raise EOFError("the connection was closed")
        self._incoming.write(data)

    async def _flush(self) -> None:
        if self._outgoing.pending:
            self._writer.write(self._outgoing.read())
            await self._writer.drain()


async def _relay(
    client: _TLSConnection, inner_reader: asyncio.StreamReader, inner_writer: asyncio.StreamWriter
) -> None:
    """Copies data in both directions between a TLS client and its connection to the API, until the client is gone
    or the API has ended its response.
    """
    to_api = asyncio.ensure_future(_copy_to_api(client, inner_writer))
    to_client = asyncio.ensure_future(_copy_to_client(inner_reader, client))
    try:
        # A client that has only finished sending gets the rest of its response. A client that is gone ends both
        # directions.
        await asyncio.wait({to_api, to_client}, return_when=asyncio.FIRST_COMPLETED)
        if not to_api.done():
            await asyncio.wait({to_api}, timeout=_LINGER_S)
    finally:
        for task in (to_api, to_client):
            task.cancel()
        await asyncio.gather(to_api, to_client, return_exceptions=True)
        inner_writer.close()


async def _refuse(client: _TLSConnection, message: str) -> None:
    """Answers the client's first request with status 503 and ``message``. It waits for the request, because
    clients drop a response that comes before their request.
    """
    async with asyncio.timeout(_LINGER_S):
        await client.read()
        await client.write(raw_error(HTTPStatus.SERVICE_UNAVAILABLE, message))
        await client.end()
        await client.gone()


async def _copy_to_api(client: _TLSConnection, inner: asyncio.StreamWriter) -> None:
    """Copies the client's data to the API connection ``inner``. Returns when the client is gone."""
    while data := await client.read():
        inner.write(data)
        await inner.drain()
    inner.write_eof()
    await client.gone()


async def _copy_to_client(inner: asyncio.StreamReader, client: _TLSConnection) -> None:
    while data := await inner.read(_PIECE_BYTES):
        await client.write(data)
    await client.end()
