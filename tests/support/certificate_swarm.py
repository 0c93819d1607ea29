"""A store with the leader's certificate loop, in virtual time, and the servers that the loop talks to."""

import asyncio
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import aiohttp
from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.types import Cluster, ClusterSpec, Domain, Endpoint, HttpsSettings, Node, NodeDescription
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.domain_certificate import CertifiedKey, DomainCertificate
from pyswarm.manager.resources.domains.loop import CertificateLoop
from pyswarm.manager.resources.domains.served import acme_thumbprint
from support.etcd_lab import free_port
from support.managers import eventually
from support.pebble import Pebble
from support.state_objects import add, service
from support.store import local_store
from support.virtual_clock import VirtualClock

T = TypeVar("T")
DAY_S = 24 * 3600
LOOPBACK = "127.0.0.1"
#: Gets a request and the function that passes it on to the CA.
Fault = Callable[[web.Request, Callable[[], Awaitable[web.Response]]], Awaitable[web.Response]]


class CertificateSwarm:
    """A store with one host on loopback and the leader's loop for the certificates of domains, in virtual time."""

    def __init__(self, http_port: int) -> None:
        self.clock = VirtualClock(start_s=time.time())
        self.store, self.proposer = local_store(self.clock)
        self.http_port = http_port
        self.https_port = free_port(LOOPBACK)
        #: A certificate that ``showing_certificates`` shows in place of the stored one.
        self.stuck_on: CertifiedKey | None = None
        #: Whether the host's proxy answers challenges, while ``answering_challenges`` runs.
        self.proxy_knows_names = True
        #: A thumbprint with which ``answering_challenges`` answers in place of the stored one.
        self.stale_thumbprint = ""
        self._leader: asyncio.Task[None] | None = None

    async def change_leader(self) -> None:
        """Replaces the certificate loop with a new one, which knows only what is stored, as after an election."""
        await self.stop()
        self.start()
        await self.clock.settle()

    def start(self) -> None:
        loop = CertificateLoop(self.store, self.clock, self.http_port, self.https_port)
        self._leader = asyncio.create_task(loop.run())

    async def stop(self) -> None:
        if self._leader is not None:
            self._leader.cancel()
            with suppress(asyncio.CancelledError):
                await self._leader

    async def configure(self, settings: HttpsSettings) -> None:
        spec = ClusterSpec(pyswarm=ClusterExtras(https=settings))
        await self.store.update(lambda tx: tx.update(replace(tx.view.cluster, spec=spec)))
        await self.clock.settle()

    async def create(self, service_id: str, *names: str, secret_id: str = "") -> None:
        endpoint = Endpoint(domains=tuple(Domain(name=name) for name in names), domain_certificate=secret_id)
        await add(self.store, replace(service(service_id, service_id), endpoint=endpoint))
        await self.clock.settle()

    async def remove(self, service_id: str) -> None:
        await self.store.update(lambda tx: tx.delete(tx.view.services.find(service_id)))
        await self.clock.settle()

    async def request_renewal(self, name: str) -> None:
        await self.store.update(lambda tx: tx.update(replace(self.record(name), is_renewal_requested=True)))
        await self.clock.settle()

    def record(self, name: str) -> DomainCertificate:
        return self.store.view.domain_certificates.find(name)

    async def skip_to(self, moment: datetime) -> None:
        await self.clock.advance(moment.timestamp() - self.clock.now() + 0.001)

    async def until(self, probe: Callable[[], T], what: str) -> T:
        """Waits until ``probe`` returns something true, and returns that. Advances the virtual clock whenever the
        loop pauses between two polls of a real server.
        """

        async def step() -> T:
            # The loop's own timer is the other sleeper.
            if not probe() and self.clock.sleepers > 1:
                await self.clock.advance(0.1)
            return probe()

        return await eventually(step, what)


@asynccontextmanager
async def certificate_swarm(http_port: int = 0) -> AsyncIterator[CertificateSwarm]:
    swarm = CertificateSwarm(http_port)
    host = Node(id="n1", underlay_addr=LOOPBACK, description=NodeDescription(hostname="h1"))
    await add(swarm.store, Cluster(id="cluster1"), host)
    await swarm.change_leader()
    try:
        yield swarm
    finally:
        await swarm.stop()


@asynccontextmanager
async def answering_challenges(swarm: CertificateSwarm) -> AsyncIterator[None]:
    """Runs an HTTP server that answers ACME challenges during the block, from the account's thumbprint alone, as
    the proxy does.
    """

    async def answer(request: web.Request) -> web.Response:
        if not swarm.proxy_knows_names:
            return web.Response(status=404)
        thumbprint = swarm.stale_thumbprint or acme_thumbprint(swarm.store.view)
        return web.Response(text=f"{request.path.rpartition('/')[2]}.{thumbprint}")

    async with _serving(answer, swarm.http_port):
        yield


@asynccontextmanager
async def showing_certificates(swarm: CertificateSwarm, directory: Path) -> AsyncIterator[None]:
    """Runs a TLS server that shows each name's stored certificate during the block, as the proxy does."""

    def choose(connection: ssl.SSLObject, name: str, _context: ssl.SSLContext) -> int | None:
        served = swarm.stuck_on or swarm.record(name).served
        if served is None:
            return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
        (directory / "served.pem").write_bytes(served.chain + served.key)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "served.pem")
        connection.context = context
        return None

    async def answer(_request: web.Request) -> web.Response:
        return web.Response()

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.sni_callback = choose
    async with _serving(answer, swarm.https_port, tls):
        yield


class FaultyPath:
    """A proxy between the leader and the ACME server pebble, which counts requests and injects faults. ``faults``
    and ``requests`` are keyed by the first segment of pebble's URLs, such as ``order-plz``.
    """

    def __init__(self, ca: Pebble, session: aiohttp.ClientSession) -> None:
        self._ca, self._session = ca, session
        self.port = free_port(LOOPBACK)
        self.url = f"https://{LOOPBACK}:{self.port}"
        self.settings = HttpsSettings(
            acme_email="admin@example.org", acme_directory=f"{self.url}/dir", acme_ca=ca.ca_file.read_text()
        )
        self.faults: dict[str, Fault] = {}
        self.requests: Counter[str] = Counter()

    async def handle(self, request: web.Request) -> web.Response:
        kind, body = request.path.split("/")[1], await request.read()
        self.requests[kind] += 1

        async def forward() -> web.Response:
            url = self._ca.directory_url.removesuffix("/dir") + request.path
            async with self._session.request(request.method, url, headers=request.headers, data=body) as answer:
                framing = ("Content-Length", "Transfer-Encoding")
                headers = [(name, value) for name, value in answer.headers.items() if name not in framing]
                return web.Response(status=answer.status, headers=headers, body=await answer.read())

        fault = self.faults.get(kind)
        return await (fault(request, forward) if fault else forward())


@asynccontextmanager
async def faulty_path(ca: Pebble) -> AsyncIterator[FaultyPath]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(ca.cert_file, ca.key_file)
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=ca.ca_file))
    async with aiohttp.ClientSession(connector=connector) as session:
        path = FaultyPath(ca, session)
        async with _serving(path.handle, path.port, tls):
            yield path


@asynccontextmanager
async def _serving(
    handle: Callable[[web.Request], Awaitable[web.Response]], port: int, tls: ssl.SSLContext | None = None
) -> AsyncIterator[None]:
    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.01)
    await runner.setup()
    await web.TCPSite(runner, LOOPBACK, port, ssl_context=tls).start()
    try:
        yield
    finally:
        await runner.cleanup()
