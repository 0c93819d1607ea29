"""Serves the ``/metrics`` of a node: those of the daemon and its manager."""

import asyncio
import hmac
import re
import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import aiohttp
from aiohttp import web
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from pyswarm.common.runtime.http_runner import HttpLimits, HttpRunner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.text_files import text_of
from pyswarm.daemon.addresses import endpoint_of

log = get_logger("metrics")

METRICS_PORT = 9323
CHILD_TIMEOUT_S = 2.0
#: Prometheus keeps its connection from one scrape to the next, which is a minute later by default.
HTTP_LIMITS = HttpLimits(64, request_timeout_s=10.0, idle_timeout_s=90.0, has_streams=False)
_SERVICE_METRICS = re.compile(rb"^(?:# \w+ )?pyswarm_(?:service_|node_(?!calls_held_)).*\n", re.MULTILINE)
_VOLUME_LABEL = re.compile(rb'(?<=[{,]volume=")[^"]+')
_MACHINE_ID = Path("/etc/machine-id")


class MetricsServer:
    """Answers on TCP. ``children`` returns the sockets of the processes whose metrics are added while they run.

    Each metric's name begins with its process, so the texts are simply joined. With a ``token_file``, only who
    sends the token in it gets them. It is read for each request, so that the token can be changed at any time.
    The metrics ``pyswarm_service_*`` and ``pyswarm_node_*`` name users' services, domains and hosts, and are left
    out unless ``with_services``. Those of volumes stay, as alerts need them, but with a digest for each name.
    """

    def __init__(
        self,
        collectors: CollectorRegistry,
        children: Callable[[], Mapping[str, Path]],
        token_file: str = "",
        *,
        with_services: bool = False,
    ) -> None:
        self._with_services = with_services
        self._digest_key = _host_secret()
        self._token_file = token_file
        self._collectors = collectors
        self._children = children
        self._runner: web.AppRunner | None = None

    async def start(self, addr: str) -> None:
        """Listens at ``host:port``, unless that is empty.

        If the port is taken, there are no metrics until the daemon is started again. It does not try again: an
        engine that has its own metrics on that port, and is being restarted, would not start without it.
        """
        if not addr:
            return
        app = web.Application()
        app.router.add_get("/metrics", self._metrics)
        runner = HttpRunner(app, HTTP_LIMITS, shutdown_timeout=1.0)
        await runner.setup()
        try:
            host, port = endpoint_of(addr)
            await web.TCPSite(runner, host, port, reuse_address=True).start()
        except OSError as exc:
            await runner.cleanup()
            log.warning(
                "cannot serve metrics: choose another address with --metrics-addr, or with "
                "metrics-addr in the configuration file",
                addr=addr,
                reason=exc.strerror or str(exc),
            )
            return
        self._runner = runner

    async def stop(self) -> None:
        if self._runner is not None:
            await self._runner.cleanup()
            self._runner = None

    def _may_read(self, request: web.Request) -> bool:
        token = read_token(self._token_file)
        kind, _, given = request.headers.get("Authorization", "").partition(" ")
        # Prometheus sends the byte-order mark of its own file.
        return bool(token) and kind.lower() == "bearer" and hmac.compare_digest(_token_in(given.encode()), token)

    async def _metrics(self, request: web.Request) -> web.Response:
        if self._token_file and not self._may_read(request):
            asked = {"WWW-Authenticate": "Bearer"}
            return web.Response(status=401, text="a valid token is needed\n", headers=asked)
        texts = [generate_latest(self._collectors)]
        texts += await asyncio.gather(*(self._child(path) for path in self._children().values()))
        body = b"".join(text if self._with_services else self._without_names(text) for text in texts)
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_LATEST})

    def _without_names(self, text: bytes) -> bytes:
        def hidden(name: re.Match[bytes]) -> bytes:
            digest = hmac.digest(self._digest_key, b"pyswarm volume " + name[0], "sha256")
            return b"hidden-" + digest[:6].hex().encode()

        return _VOLUME_LABEL.sub(hidden, _SERVICE_METRICS.sub(b"", text))

    async def _child(self, socket_path: Path) -> bytes:
        if not socket_path.exists():
            return b""
        try:
            async with (
                aiohttp.ClientSession(
                    connector=aiohttp.UnixConnector(str(socket_path)),
                    timeout=aiohttp.ClientTimeout(total=CHILD_TIMEOUT_S),
                ) as session,
                session.get("http://child/metrics") as response,
            ):
                return await response.read() if response.status == 200 else b""
        except (aiohttp.ClientError, OSError, TimeoutError):
            return b""  # the process is restarting, and its metrics are absent


def _host_secret() -> bytes:
    """Keeps others from confirming a guessed name by its digest. It outlasts restarts, so that series do."""
    with suppress(OSError):
        if len(machine_id := _MACHINE_ID.read_bytes().strip()) == 32:
            return machine_id
    return secrets.token_bytes(16)


def read_token(path: str) -> bytes:
    """Returns the token in a file; nothing if there is none."""
    try:
        return _token_in(Path(path).read_bytes())
    except (OSError, UnicodeDecodeError):
        return b""


def _token_in(content: bytes) -> bytes:
    return text_of(content).strip().encode()
