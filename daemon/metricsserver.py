"""Serves a node's ``/metrics``, which combines the metrics of the daemon and of its manager."""

import asyncio
import hmac
from collections.abc import Callable, Mapping
from pathlib import Path

import aiohttp
from aiohttp import web
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from pyswarm.common.runtime.http_runner import HttpLimits, HttpRunner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metrics import MetricsPage
from pyswarm.common.system.text_files import text_of
from pyswarm.daemon.addresses import endpoint_of

log = get_logger("metrics")

METRICS_PORT = 9323
CHILD_TIMEOUT_S = 2.0
#: Prometheus keeps its connection from one scrape to the next, which is a minute later by default.
HTTP_LIMITS = HttpLimits(64, request_timeout_s=10.0, idle_timeout_s=90.0, has_streams=False)


class MetricsServer:
    """An HTTP server for ``/metrics``, with the metrics of the daemon and its child processes.

    ``page`` has the daemon's own metrics, and ``children`` returns the sockets at which the child processes serve
    their pages. No two processes use the same metric name, so the pages are simply joined. With a ``token_file``,
    a client must send the file's content as a bearer token. The file is read for each request, so that the
    token can be changed at any time.
    """

    def __init__(
        self, page: MetricsPage, children: Callable[[], Mapping[str, Path]], token_file: str = ""
    ) -> None:
        self._token_file = token_file
        self._page = page
        self._children = children
        self._runner: web.AppRunner | None = None

    async def start(self, addr: str) -> None:
        """Starts to serve at ``addr``, given as ``host:port``. Does nothing if ``addr`` is empty.

        If the port is taken, logs a warning, and there are no metrics until the daemon is restarted. There is no
        retry: a Docker Engine that serves its own metrics on that port would fail to restart if the daemon took
        the port meanwhile.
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
        texts = [await self._page.text()]
        texts += await asyncio.gather(*(self._child_metrics(path) for path in self._children().values()))
        return web.Response(body=b"".join(texts), headers={"Content-Type": CONTENT_TYPE_LATEST})

    async def _child_metrics(self, socket_path: Path) -> bytes:
        """Returns the metrics of the child process at ``socket_path``, or empty bytes if it does not answer."""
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


def read_token(path: str) -> bytes:
    """Returns the bearer token in the file at ``path``, or empty bytes if the file is empty or cannot be read."""
    try:
        return _token_in(Path(path).read_bytes())
    except (OSError, UnicodeDecodeError):
        return b""


def _token_in(content: bytes) -> bytes:
    return text_of(content).strip().encode()
