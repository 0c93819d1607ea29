"""A cluster without hosts behind the real gateway, for tests of the API and the CLI."""

import asyncio
import json
from contextlib import asynccontextmanager
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

from aiohttp import web

from pyswarm.common.errors import Leaderless
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.gateway.app import make_app, make_runner
from pyswarm.gateway.backend import Backend
from pyswarm.gateway.cluster import ClusterAccess
from pyswarm.gateway.engine import EngineProxy
from support.fake_control import FakeControl
from support.fake_files import labelled
from support.fake_node import FakeNode
from support.programs import PATH, run


def _json(value: Any, status: int = 200) -> web.Response:
    # Without a charset, like the engine: the stock client compares the whole header.
    return web.Response(body=json.dumps(value).encode(), status=status, content_type="application/json")


__all__ = ["PATH", "FakeControl", "FakeNode", "Rig", "run", "running_gateway"]


class FakeEngineApi:
    """A fake of the few HTTP endpoints of Docker Engine that the gateway uses. It records requests in ``seen``."""

    def __init__(self) -> None:
        self.networks: list[dict[str, Any]] = [
            {
                "Name": "bridge",
                "Id": "b" * 64,
                "Created": "2026-01-01T00:00:00Z",
                "Driver": "bridge",
                "Scope": "local",
                "Internal": False,
                "Ingress": False,
                "IPAM": {"Driver": "default", "Config": [{"Subnet": "172.17.0.0/16", "Gateway": "172.17.0.1"}]},
                "Labels": {},
            },
        ]
        self.seen: list[tuple[str, str, bytes]] = []
        #: Successful answers to other requests, by path without version.
        self.answers: dict[str, Any] = {}
        self.oldest_api, self.newest_api = "1.12", "1.41"
        self.volumes: list[str] = []
        #: Further fields of the listed volumes, such as ``Labels``, by name.
        self.volume_fields: dict[str, dict[str, Any]] = {}
        #: The volumes that containers use.
        self.used_volumes: set[str] = set()
        self.warnings: list[str] = []
        #: What registries say to credentials, and the credentials with which they were asked about images.
        self.login_answer: tuple[int, dict[str, str]] = (200, {"Status": "Login Succeeded"})
        self.asked_with: list[str] = []
        #: The events that it has, and new ones. Only one watcher at a time is supported.
        self.events: list[dict[str, Any]] = []
        self.coming_events: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

    def app(self) -> web.Application:
        app = web.Application()
        app.router.add_get("/version", self._version)
        app.router.add_get("/v{api:[0-9.]+}/version", self._version)
        app.router.add_get("/v{api:[0-9.]+}/info", self._info)
        app.router.add_get("/v{api:[0-9.]+}/volumes", self._volumes)
        app.router.add_get("/v{api:[0-9.]+}/networks", self._networks)
        app.router.add_get("/v{api:[0-9.]+}/networks/{ref}", self._network)
        app.router.add_delete("/v{api:[0-9.]+}/networks/{ref}", self._remove_network)
        app.router.add_get("/v{api:[0-9.]+}/distribution/{name:.*}", self._distribution)
        app.router.add_get("/v{api:[0-9.]+}/events", self._events)
        app.router.add_get("/v{api:[0-9.]+}/containers/{ref}/stats", self._stats)
        app.router.add_post("/v{api:[0-9.]+}/auth", self._auth)
        app.router.add_route("*", "/{tail:.*}", self._any)
        app.on_response_prepare.append(self._headers)
        return app

    async def _headers(self, _request: web.Request, response: web.StreamResponse) -> None:
        response.headers["Api-Version"] = self.newest_api

    async def _version(self, _request: web.Request) -> web.Response:
        engine = {"Name": "Engine", "Version": "20.10.24+dfsg1", "Details": {"ApiVersion": self.newest_api}}
        return _json(
            {
                "Platform": {"Name": ""},
                "Components": [engine],
                "Version": "20.10.24+dfsg1",
                "ApiVersion": self.newest_api,
                "MinAPIVersion": self.oldest_api,
                "Os": "linux",
                "Arch": "amd64",
                "KernelVersion": "6.1.0",
            }
        )

    async def _info(self, _request: web.Request) -> web.Response:
        told = {
            "ID": "X",
            "Name": "h1",
            "Containers": 3,
            "ServerVersion": "20.10.24",
            "Swarm": {"NodeID": "native"},
        }
        return _json({**told, "Warnings": self.warnings or None})

    async def _volumes(self, request: web.Request) -> web.Response:
        self.seen.append((request.method, request.raw_path, b""))
        names = self.volumes
        try:
            dangling = (json.loads(request.query.get("filters", "{}")) or {}).get("dangling")
        except ValueError:
            return web.json_response({"message": "invalid filter"}, status=400)
        if dangling:
            wants_used = "true" not in dangling and "1" not in dangling
            names = [name for name in names if (name in self.used_volumes) == wants_used]
        volumes = [{"Name": name, **self.volume_fields.get(name, {})} for name in names]
        return _json({"Volumes": volumes, "Warnings": None})

    async def _networks(self, request: web.Request) -> web.Response:
        filters = json.loads(request.query.get("filters", "{}"))
        unused = [n for n in self.networks if n["Name"] != "bridge"] if "dangling" in filters else self.networks
        return _json([n for n in unused if labelled(filters, n.get("Labels", {}))])

    async def _network(self, request: web.Request) -> web.Response:
        ref = request.match_info["ref"]
        for network in self.networks:
            if ref == network["Name"] or network["Id"].startswith(ref):
                return _json(network)
        return _json({"message": f"network {ref} not found"}, status=404)

    async def _remove_network(self, request: web.Request) -> web.Response:
        self.seen.append((request.method, request.raw_path, b""))
        ref = request.match_info["ref"]
        gone = [n for n in self.networks if ref == n["Name"] or n["Id"].startswith(ref)]
        self.networks = [n for n in self.networks if n not in gone]
        return web.Response(status=204) if gone else _json({"message": f"network {ref} not found"}, status=404)

    async def _auth(self, request: web.Request) -> web.Response:
        self.seen.append((request.method, request.raw_path, await request.read()))
        status, answer = self.login_answer
        return _json(answer, status)

    async def _distribution(self, request: web.Request) -> web.Response:
        self.asked_with.append(request.headers.get("X-Registry-Auth", ""))
        return _json({"message": "no registry here"}, status=500)

    async def _events(self, request: web.Request) -> web.StreamResponse:
        self.seen.append((request.method, request.raw_path, b""))
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        since_ns = Decimal(request.query.get("since", "inf")) * 10**9
        for event in self.events:
            if event["timeNano"] < since_ns:
                continue
            await response.write(json.dumps(event).encode() + b"\n")
        if "until" not in request.query:
            while True:
                await response.write(json.dumps(await self.coming_events.get()).encode() + b"\n")
        return response

    async def _stats(self, request: web.Request) -> web.StreamResponse:
        """Answers a request for a container's stats. A stream of stats never ends, and has ``coming_events`` as
        its samples.
        """
        return await (self._events if request.query.get("stream") == "True" else self._any)(request)

    async def _any(self, request: web.Request) -> web.Response:
        self.seen.append((request.method, request.raw_path, await request.read()))
        if (path := "/" + request.path.split("/", 2)[-1]) in self.answers:
            return web.json_response(self.answers[path], dumps=partial(json.dumps, separators=(",", ":")))
        return _json({"Id": "f" * 64, "Warnings": []}, status=201)


class LeaderlessControl:
    """A manager while nobody leads. It only answers requests that accept stale data."""

    def __init__(self, known: FakeControl) -> None:
        self._known = known
        self.reach_engine = known.reach_engine

    def reading(self, *, stale: bool = False, timeout_s: float = 10.0) -> Any:
        return self._known if stale else self

    def __getattr__(self, name: str) -> Any:
        async def refuse(*_args: Any, **_named: Any) -> Any:
            raise Leaderless("nobody leads")

        return refuse


class Rig:
    """The sockets of a gateway under test, and the fake daemon, manager and engine behind it."""

    def __init__(self, folder: Path, engine_socket: Path | None = None) -> None:
        self.socket = folder / "docker.sock"
        self.host = f"unix://{self.socket}"
        self.engine_socket = engine_socket or folder / "engine.sock"
        self.engine = FakeEngineApi()
        self.node = FakeNode(f"unix://{self.engine_socket}")
        self.leaderless = False
        self.backend: Any = None
        self.server: Any = None

    @property
    def control(self) -> FakeControl:
        assert self.node.control is not None
        return self.node.control


@asynccontextmanager
async def running_gateway(folder: Path, engine_socket: Path | None = None) -> Any:
    """Runs the real gateway application on a unix socket in ``folder``.

    Behind it are fakes, or the engine at ``engine_socket``.
    """
    rig = Rig(folder, engine_socket)
    tasks = TaskGroupOwner("test-gateway", on_failure=lambda _name, _error: None)
    engine = EngineProxy()

    async def connect(_info):
        return LeaderlessControl(rig.control) if rig.leaderless else rig.control

    backend = rig.backend = Backend(ClusterAccess(rig.node, connect), engine, tasks)
    app = make_app(backend)
    runners = []
    try:
        sites = [(make_runner(app, 0.5), rig.socket)]
        if engine_socket is None:
            sites.insert(
                0, (web.AppRunner(rig.engine.app(), access_log=None, shutdown_timeout=0.5), rig.engine_socket)
            )
        for runner, path in sites:
            await runner.setup()
            runners.append(runner)
            await web.UnixSite(runner, str(path)).start()
        rig.server = runners[-1].server
        yield rig
    finally:
        for runner in reversed(runners):
            await runner.cleanup()
        await engine.close()
        await tasks.stop(1.0)
