"""Serves a node's ``/metrics``, which combines the metrics of the daemon and of its manager."""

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
    """An HTTP server for ``/metrics``, with the metrics of the daemon and its child processes.

    ``children`` returns the metrics sockets of the child processes. No two processes use the same metric name, so
    their texts are simply joined. With a ``token_file``, a client must send the file's content as a bearer token.
    The file is read for each request, so that the token can be changed at any time.

    The metrics ``pyswarm_service_*`` and most of ``pyswarm_node_*`` name users' services, domains and hosts, and
    are left out unless ``with_services``. The metrics of volumes then stay, as alerts need them, but with a digest
    in place of each volume's name.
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
        texts = [generate_latest(self._collectors)]
        texts += await asyncio.gather(*(self._child_metrics(path) for path in self._children().values()))
        body = b"".join(text if self._with_services else self._without_names(text) for text in texts)
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_LATEST})

    def _without_names(self, text: bytes) -> bytes:
        """Returns the metrics without ``pyswarm_service_*`` and most of ``pyswarm_node_*``, and with a digest in
        place of each volume's name. Host names and node IDs in the labels of other metrics stay.
        """

        def hidden(name: re.Match[bytes]) -> bytes:
            digest = hmac.digest(self._digest_key, b"pyswarm volume " + name[0], "sha256")
            return b"hidden-" + digest[:6].hex().encode()

        return _VOLUME_LABEL.sub(hidden, _SERVICE_METRICS.sub(b"", text))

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


def _host_secret() -> bytes:
    """Returns the secret key for the digests of volume names: the machine ID, or random bytes if the host has
    none.

    The key keeps readers from confirming a guessed name by its digest. The machine ID outlasts restarts, so the
    time series keep their labels.
    """
    with suppress(OSError):
        if len(machine_id := _MACHINE_ID.read_bytes().strip()) == 32:
            return machine_id
    return secrets.token_bytes(16)


def read_token(path: str) -> bytes:
    """Returns the bearer token in the file at ``path``, or empty bytes if the file is empty or cannot be read."""
    try:
        return _token_in(Path(path).read_bytes())
    except (OSError, UnicodeDecodeError):
        return b""


def _token_in(content: bytes) -> bytes:
    return text_of(content).strip().encode()
