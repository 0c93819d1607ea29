"""Connections to ``tcp://`` hosts, usually with TLS and a user's certificate."""

import socket
import ssl
import threading
from contextlib import suppress
from io import BufferedReader, RawIOBase
from pathlib import Path
from typing import Any, Literal

from pyswarm.cli.api.endpoint import TlsFiles
from pyswarm.cli.api.http import ConnectionClosed, ConnectionFailed, SocketLike
from pyswarm.cli.api.remote.address import parse_address
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_file
from pyswarm.common.system.text_files import is_utf16

_PLAIN_PORT, _TLS_PORT = 2375, 2376
_CONNECT_TIMEOUT_S = 30
_RECEIVE_BYTES = 1 << 16
#: TCP keepalive settings, which end a stream from a vanished host after two minutes. macOS calls the first option
#: TCP_KEEPALIVE.
_KEEPALIVE = {"TCP_KEEPIDLE": 60, "TCP_KEEPALIVE": 60, "TCP_KEEPINTVL": 15, "TCP_KEEPCNT": 4}


class TcpTransport:
    """Opens TCP connections to a daemon, with TLS if ``tls`` is given. The constructor raises CliError for an
    invalid address or unusable TLS files.
    """

    max_parallel = 32

    def __init__(self, url: str, tls: TlsFiles | None, connect_timeout_s: int = _CONNECT_TIMEOUT_S) -> None:
        address = parse_address(url)
        if address.user or address.path:
            raise CliError(f"invalid host {url}: it must be tcp://HOST:PORT")
        self._host, self._port = address.host, address.port or (_TLS_PORT if tls else _PLAIN_PORT)
        #: The URL's parts. Unlike with SSH, there are no aliases to resolve.
        self.resolved = address
        self._connect_timeout_s = connect_timeout_s
        self._context = _client_context(tls) if tls else None

    def open(self, timeout_s: float) -> SocketLike:
        """Connects to the daemon and, with TLS, makes the handshake. Raises ConnectionFailed."""
        try:
            sock = socket.create_connection((self._host, self._port), min(timeout_s, self._connect_timeout_s))
        except ConnectionRefusedError as exc:
            raise ConnectionFailed("connection refused. Does pyswarmd run there, with api-addr set?") from exc
        except (OSError, UnicodeError) as exc:
            raise ConnectionFailed(getattr(exc, "strerror", None) or str(exc)) from exc
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        stream: SocketLike = sock if self._context is None else _TlsStream(sock, self._context, self._host)
        stream.settimeout(timeout_s)
        return stream

    def close(self) -> None:
        """Does nothing, as TCP connections share nothing that has to be closed."""


def _client_context(files: TlsFiles) -> ssl.SSLContext:
    """Returns the TLS context for these files. Raises CliError, naming the file, if one is unreadable or
    invalid.
    """
    for path in filter(None, (files.ca, files.cert, files.key)):
        try:
            # The file is read here first, as OpenSSL would read any size and would not name the file in an error.
            # A pipe can be read only once, so it is left to OpenSSL.
            if not Path(path).is_fifo() and is_utf16(read_file(path, MAX_CREDENTIAL_BYTES)):
                raise CliError(f"{path} is UTF-16, which OpenSSL cannot read: save it as UTF-8")
        except OSError as exc:
            raise CliError(
                f"cannot read {path}: {exc.strerror}. TLS needs the three files that 'pyswarm user create' writes"
            ) from exc
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if not files.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    try:
        if files.ca:
            context.load_verify_locations(files.ca)
        else:
            context.load_default_certs()
    except ssl.SSLError as exc:
        raise CliError(f"{files.ca} holds no certificate in PEM form") from exc
    if files.key and not files.cert:
        raise CliError(f"the key {files.key} needs its certificate as well")
    try:
        if files.cert:
            # With an empty password, OpenSSL does not ask for one on the terminal.
            context.load_cert_chain(files.cert, files.key or None, password="")
    except ssl.SSLError as exc:
        mismatch = exc.reason == "KEY_VALUES_MISMATCH"
        reason = "they do not belong together" if mismatch else "both must be PEM files without a password"
        raise CliError(f"cannot use the certificate {files.cert} with its key {files.key}: {reason}") from exc
    return context


class _TlsStream(RawIOBase):
    """A TLS connection on which one thread may send while another receives, and whose sending side can be closed
    alone.

    ``service exec -i`` needs both, and ``ssl.SSLSocket`` allows neither.
    """

    def __init__(self, sock: socket.socket, context: ssl.SSLContext, hostname: str) -> None:
        self._sock = sock
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=hostname)
        #: Guards the TLS object and its two buffers, and is never held while waiting for the network.
        self._lock = threading.Lock()
        self._received = bytearray()
        self._has_ended = False
        try:
            self._handshake()
        except OSError as exc:
            sock.close()
            raise ConnectionFailed(_reason(exc)) from exc

    def _handshake(self) -> None:
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                self._sock.sendall(self._outgoing.read())
                self._incoming.write(self._receive())
            else:
                self._sock.sendall(self._outgoing.read())
                return

    def _receive(self) -> bytes:
        data = self._sock.recv(_RECEIVE_BYTES)
        if not data:
            raise ConnectionClosed  # The closing message of TLS has not come, so data may be missing.
        return data

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (self._received or self._has_ended):
            self._decrypt(self._receive())
        size = min(len(buffer), len(self._received))
        buffer[:size] = self._received[:size]
        del self._received[:size]
        return size

    def _decrypt(self, data: bytes) -> None:
        """Decrypts the received data into the read buffer. All complete records are decrypted at once, because
        OpenSSL fails to close the sending side while data is unread.
        """
        with self._lock:
            self._incoming.write(data)
            try:
                while text := self._tls.read(_RECEIVE_BYTES):
                    self._received += text
            except ssl.SSLWantReadError:
                return
            except ssl.SSLZeroReturnError:
                pass
            except ssl.SSLError as exc:
                raise ConnectionFailed(_reason(exc)) from exc
            self._has_ended = True

    def sendall(self, data: bytes, /) -> None:
        with self._lock:
            try:
                self._tls.write(data)
            except ssl.SSLError as exc:
                raise ConnectionClosed from exc
            encrypted = self._outgoing.read()
        self._sock.sendall(encrypted)

    def shutdown(self, _how: int, /) -> None:
        with self._lock:
            with suppress(ssl.SSLWantReadError):  # the server ends its side later
                self._tls.unwrap()
            encrypted = self._outgoing.read()
        self._sock.sendall(encrypted)

    def makefile(self, _mode: Literal["rb"], /) -> BufferedReader:
        return BufferedReader(self)

    def settimeout(self, timeout_s: float | None, /) -> None:
        self._sock.settimeout(timeout_s)

    def close(self) -> None:
        self._sock.close()
        super().close()


def _reason(exc: OSError) -> str:
    """Returns the message that tells the user why TLS has failed and, for most causes, what to do."""
    if isinstance(exc, ssl.SSLCertVerificationError):
        return (
            f"its certificate is not valid: {exc.verify_message.rstrip('.')}. "
            "Use the ca.pem of this swarm, and the manager's hostname or IP address. "
            "If the users' CA was rotated, an admin gives you new files with 'pyswarm user update --renew'"
        )
    if isinstance(exc, ssl.SSLError):
        reason = (exc.reason or str(exc)).lower().replace("_", " ")
        if "alert" in reason:
            return f"it refused your certificate ({reason}). An admin renews it with 'pyswarm user update --renew'"
        return f"TLS failed ({reason}). Is this the port of api-addr?"
    if isinstance(exc, TimeoutError):
        return "the TLS handshake timed out"
    return (
        "it closed the connection during the TLS handshake. Only managers serve users, and a locked one has to be "
        "unlocked on its host or over SSH"
    )
