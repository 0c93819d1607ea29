"""A real haproxy on loopback under a `ProxyService`, web applications as its tasks, and clients."""

import asyncio
import datetime
import hashlib
import socket
import ssl
import struct
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import pytest
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from pyswarm.common.domains.labels import parse_domains
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.proxy.drain import SHORT_DRAIN_S
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.proxy.runtime_api import connect
from pyswarm.overlay.proxy.service import ProxyService
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer
from support.deadline import Deadline
from support.env import require_binary, require_root
from support.etcd_lab import free_port

LOOPBACK = "127.0.0.1"


def certificate(*names: str, rsa_bits: int = 0) -> str:
    """Returns a self-signed certificate for these names followed by its key, in PEM."""
    key = rsa.generate_private_key(65537, rsa_bits) if rsa_bits else ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    signed = (
        x509.CertificateBuilder(
            subject, subject, key.public_key(), x509.random_serial_number(), now - day, now + day
        )
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return (signed.public_bytes(pem) + private).decode()


def der(pem: str) -> bytes:
    """Returns the first certificate of a PEM text in DER, as a client receives it."""
    return x509.load_pem_x509_certificate(pem.encode()).public_bytes(serialization.Encoding.DER)


def tls(*protocols: str) -> ssl.SSLContext:
    """Returns a client's TLS context that accepts any certificate. Tests compare the certificate that was sent."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(list(protocols or ["http/1.1"]))
    return context


async def until(condition: Callable[[], object], what: str, timeout_s: float = 10.0) -> None:
    deadline = Deadline(timeout_s)
    while not condition():
        if deadline.is_over:
            pytest.fail(f"not within {timeout_s:g} s: {what}")
        await asyncio.sleep(0.01)


class SteppedClock(SystemClock):
    """Timeouts pass only when a test says so, and pauses are short."""

    now_s = 1.0

    def monotonic(self) -> float:
        return self.now_s

    async def sleep(self, delay_s: float) -> None:
        await asyncio.sleep(min(delay_s, 0.02))


class App:
    """A web server that stands for a task behind the proxy.

    It answers with what it received, except at these paths: ``/ws`` echoes, ``/hold`` sends one line and the next
    after `release`, ``/slow`` answers after `release`, and ``/status/N`` answers with that status. If it
    `crashes`, ``/crash`` closes the connection, ``/reset`` resets it, and ``/unread`` resets it before reading the
    body.
    """

    def __init__(self, task_id: str) -> None:
        self.server = ProxyServer(task_id, LOOPBACK, free_port(LOOPBACK))
        self.requests: list[str] = []
        self.release = asyncio.Event()
        self.crashes = False
        self._web = web.Server(self._handle, max_field_size=2**16, access_log=None)
        self._listener: asyncio.Server | None = None

    async def start(self) -> None:
        self._listener = await asyncio.get_running_loop().create_server(self._web, LOOPBACK, self.server.port)

    def kill(self) -> None:
        if self._listener is not None:
            self._listener.close()
        for connection in self._web.connections:
            if connection.transport is not None:
                connection.transport.abort()

    async def close(self) -> None:
        self.release.set()
        self.kill()
        await self._web.shutdown(0.1)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        self.requests.append(f"{request.method} {request.raw_path}")
        if request.path == "/ws":
            websocket = web.WebSocketResponse()
            await websocket.prepare(request)
            async for message in websocket:
                await websocket.send_str(message.data)
            return websocket
        if request.path == "/hold":
            stream = web.StreamResponse()
            await stream.prepare(request)
            await stream.write(b"first\n")
            await self.release.wait()
            await stream.write_eof(b"last\n")
            return stream
        if request.path.startswith("/status/"):
            return web.Response(status=int(request.path.removeprefix("/status/")), text="from the task")
        if request.path == "/slow":
            await self.release.wait()
        if request.path in ("/reset", "/unread") and self.crashes and request.transport is not None:
            if request.path == "/reset":
                await request.read()
            else:
                await asyncio.sleep(0.1)  # lets the buffers on the way fill
            linger = struct.pack("ii", 1, 0)
            request.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
            request.transport.abort()
            return web.Response()
        body = hashlib.sha256()
        async for chunk in request.content.iter_any():
            body.update(chunk)
        if request.path == "/crash" and self.crashes and request.transport is not None:
            request.transport.abort()
        headers = [(name.lower(), value) for name, value in request.headers.items()]
        seen = {"task": self.server.task_id, "path": request.raw_path, "peer": request.remote, "headers": headers}
        return web.json_response(seen | {"sha256": body.hexdigest()})


def route(name: str, domains: str, *tasks: App | ProxyServer) -> ProxyRoute:
    servers = tuple(task.server if isinstance(task, App) else task for task in tasks)
    return ProxyRoute(f"id-{name}", name, tuple(parse_domains(domains)), servers)


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    text: str


class ProxyBench:
    """Runs a `ProxyService` with a real haproxy on loopback, and sends requests through it."""

    def __init__(self, run_dir: Path, clock: Clock, address: str) -> None:
        self.http_port, self.https_port = free_port(LOOPBACK), free_port(LOOPBACK)
        self.process = HaproxyProcess(
            run_dir, SystemClock(), address=address, http_port=self.http_port, https_port=self.https_port
        )
        self.settings = ProxySettings()
        self.certificates: dict[str, str] = {}
        self.errors: list[str] = []
        self.applied = 0
        self.draining: frozenset[str] = frozenset()
        self.apps: list[App] = []
        self.session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls()))
        self._clock = clock
        self._fence = 0
        self.service = self._make_service()

    def _make_service(self) -> ProxyService:
        return ProxyService(
            self.process,
            self._clock,
            on_applied=self._applied,
            on_error=self.errors.append,
            on_draining=self._draining,
        )

    async def new_service(self) -> None:
        """Starts a new `ProxyService` for the same haproxy, as a restarted daemon does."""
        self.service = self._make_service()
        await self.service.start()

    async def app(self, task_id: str) -> App:
        self.apps.append(app := App(task_id))
        await app.start()
        return app

    def update(self, *routes: ProxyRoute) -> int:
        """Gives the service new routes, and returns their fence."""
        self._fence += 1
        self.service.update(routes, Synced((1, self._fence)))
        return self._fence

    async def reported(self, fence: int) -> None:
        await until(lambda: self.applied >= fence, "the write is reported as applied", 30)

    async def serve(self, *routes: ProxyRoute) -> None:
        """Gives the proxy these routes and a certificate for each name, and waits until they are applied."""
        for name in {domain.name for each in routes for domain in each.domains} - self.certificates.keys():
            self.certificates[name] = certificate(name)
        self.service.configure(self.settings, self.certificates)
        await self.reported(self.update(*routes))

    async def worker(self) -> int:
        return (await self.process.workers()).current

    async def ask(self, command: str) -> str:
        async with connect(self.process.admin_socket) as api:
            return await api.ask(command)

    def request(self, name: str, path: str = "/", method: str = "GET", **options: Any) -> Any:
        """Returns the context manager of an HTTPS request through the proxy, on a keep-alive connection."""
        url = f"https://{LOOPBACK}:{self.https_port}{path}"
        return self.session.request(method, url, headers={"Host": name}, server_hostname=name, **options)

    async def task_of(self, name: str, path: str = "/", method: str = "GET") -> str | int:
        """Sends a request through the proxy, and returns the ID of the task that answers, or the status if that is
        not 200.
        """
        async with self.request(name, path, method) as response:
            return (await response.json())["task"] if response.status == 200 else response.status

    def websocket(self, name: str) -> Any:
        url = f"wss://{LOOPBACK}:{self.https_port}/ws"
        return self.session.ws_connect(url, headers={"Host": name}, server_hostname=name)

    @asynccontextmanager
    async def connection(
        self, sni: str | None, *protocols: str, to: str = LOOPBACK, source: str = ""
    ) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """Yields the reader and writer of a connection to the proxy: with TLS for the name ``sni``, or to the HTTP
        port without a name.
        """
        reader, writer = await asyncio.open_connection(
            to,
            self.https_port if sni else self.http_port,
            ssl=tls(*protocols) if sni else None,
            server_hostname=sni,
            local_addr=(source, 0) if source else None,
        )
        try:
            yield reader, writer
        finally:
            writer.transport.abort()

    async def raw(
        self, sni: str | None, host: str, target: str = "/", *headers: str, method: str = "GET", **where: str
    ) -> Reply:
        """Sends a request exactly as it is written."""
        async with self.connection(sni, **where) as connection:
            return await exchange(*connection, host, target, *headers, method=method)

    async def served_certificate(self, name: str) -> bytes:
        async with self.connection(name) as (_, writer):
            return bytes(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))

    async def curl(self, name: str, path: str, *options: str) -> str:
        require_binary("curl")
        where = f"{name}:{self.https_port}"
        command = ["curl", "-sSk", "--noproxy", "*", "--resolve", f"{where}:{LOOPBACK}", *options]
        curl = await asyncio.create_subprocess_exec(
            *command, f"https://{where}{path}", stdout=asyncio.subprocess.PIPE
        )
        return (await curl.communicate())[0].decode()

    def _draining(self, task_ids: frozenset[str]) -> None:
        self.draining = task_ids

    def _applied(self, synced: Synced | None) -> None:
        assert synced is not None
        self.applied = synced.fence[1]


async def withdraw(bench: ProxyBench, clock: SteppedClock, *routes: ProxyRoute) -> None:
    """Returns once the routes are reported, for which the short drain has to pass."""
    fence = bench.update(*routes)
    while bench.applied < fence:
        clock.now_s += SHORT_DRAIN_S / 10
        await asyncio.sleep(0.03)


async def exchange(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    host: str,
    target: str,
    *headers: str,
    method: str = "GET",
) -> Reply:
    """Sends one HTTP/1.1 request on an open connection, and returns the reply."""
    writer.write("\r\n".join((f"{method} {target} HTTP/1.1", f"Host: {host}", *headers, "", "")).encode())
    status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
    fields = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    return Reply(
        int(status.split()[1]), fields, (await reader.readexactly(int(fields["content-length"]))).decode()
    )


@asynccontextmanager
async def proxy_bench(clock: Clock | None = None, address: str = LOOPBACK) -> AsyncIterator[ProxyBench]:
    require_root()
    require_binary("haproxy")
    with tempfile.TemporaryDirectory(prefix="proxy-") as run_dir:
        Path(run_dir).chmod(0o711)  # haproxy's user cannot enter pytest's directories
        bench = ProxyBench(Path(run_dir), clock or SystemClock(), address)
        try:
            await bench.service.start()
            yield bench
        finally:
            await bench.session.close()
            for app in bench.apps:
                await app.close()
            await bench.service.leave()
