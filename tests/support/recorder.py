"""A daemon that only records the requests of clients, so that those of two clients can be compared."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web

from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.raw_errors import SERVER
from pyswarm.common.errors import CAUSES_HEADER

#: Newer than the gateway's version, so that the stock client sends everything that it can.
API_VERSION = "1.47"


def answer_without_history(path: str) -> Any:
    """Returns the answer of a swarm without a history, data or new contents to one of the requests with which
    ``stack deploy`` locks, backs up and records. Returns None for any other request.
    """
    if path.startswith("/pyswarm/projects/"):
        return [] if path.endswith("/deployments") else {"Holder": ""}
    empty: dict[str, Any] = {
        "/pyswarm/stacks/compare": {"Secrets": [], "Configs": [], "Services": [], "UnsettledServices": []},
        "/pyswarm/volumes": {"Volumes": []},
        "/pyswarm/operations": [],
    }
    return empty.get(path)


class Recorder:
    """A fake daemon that records the POST requests of a client.

    ``posted`` has the path, query, headers and body of each. ``answers`` has the answer to a GET by its path.
    """

    def __init__(self, host: str) -> None:
        self.host = host
        self.posted: list[tuple[str, dict[str, str], dict[str, str], Any]] = []
        self.answers: dict[str, Any] = {"/tasks": [], "/nodes": []}

    async def answer(self, request: web.Request) -> web.Response:
        """Records and accepts a POST to Docker's API, and answers other requests from ``answers``, or with 404."""
        path = "/" + request.path.partition("/v")[2].partition("/")[2]
        headers = {"Server": SERVER, "Api-Version": API_VERSION}
        if request.path.endswith("/_ping"):
            return web.Response(text="OK", headers=headers)
        if path == "/pyswarm/stacks/check":
            return web.json_response({}, headers=headers)
        if path not in self.answers and (empty := answer_without_history(path)) is not None:
            return web.json_response(empty, headers=headers)
        # It has no other of pyswarm's own routes, and says so as a gateway does.
        value: Any = {"message": "page not found" if "/pyswarm/" in path else f"{path} is not here"}
        status = 404
        if request.method == "POST" and "/pyswarm/" not in request.path:
            body = json.loads(await request.read() or b"null")
            self.posted.append((path, dict(request.query), dict(request.headers), body))
            value, status = {"ID": "s" * 25, "Id": "s" * 25, "Warnings": None}, 200
        elif path in self.answers:
            value, status = self.answers[path], 200
        elif "/pyswarm/" in path:
            headers[CAUSES_HEADER] = ErrorCause.UNKNOWN_ROUTE
        body = json.dumps(value).encode()
        return web.Response(body=body, status=status, headers=headers, content_type="application/json")


@asynccontextmanager
async def recording_daemon(folder: Path) -> AsyncIterator[Recorder]:
    """Runs a `Recorder` on a unix socket in ``folder`` during the block, and yields it."""
    socket = folder / "recorder.sock"
    recorder = Recorder(f"unix://{socket}")
    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", recorder.answer)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.5)
    await runner.setup()
    try:
        await web.UnixSite(runner, str(socket)).start()
        yield recorder
    finally:
        await runner.cleanup()


def said(value: Any) -> Any:
    """Returns a JSON value without the fields that are null, false, zero or empty, at any depth. A service's
    chosen mode is kept even if it is empty.
    """
    if isinstance(value, dict):
        kept = {key: said(item) for key, item in value.items() if key != "Mode" or isinstance(item, str)}
        kept = {key: item for key, item in kept.items() if item not in (None, False, 0, "", [], {})}
        if isinstance(mode := value.get("Mode"), dict):
            kept["Mode"] = {kind: said(numbers) for kind, numbers in mode.items() if numbers is not None}
        return kept
    if isinstance(value, list):
        return [said(item) for item in value]
    return value
