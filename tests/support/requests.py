"""A client that sends any request."""

import json
from typing import Any

import aiohttp
from yarl import URL

from support.gateway_fakes import Rig

#: A service, as a body of ``POST /services/create``.
SPEC = {
    "Name": "web",
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest"}},
    "Mode": {"Replicated": {"Replicas": 2}},
}


class Api:
    """A callable that sends an HTTP request to a rig's gateway, and returns the status and the decoded JSON."""

    def __init__(self, rig: Rig, session: aiohttp.ClientSession) -> None:
        self.rig = rig
        self._session = session

    async def __call__(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        url = URL(f"http://x{path}", encoded=True)
        async with self._session.request(method, url, json=body, headers=headers) as reply:
            text = await reply.read()
            return reply.status, json.loads(text) if text.strip() else None

    async def raw(self, method: str, path: str, **headers: str) -> tuple[int, Any, bytes]:
        async with self._session.request(method, f"http://x{path}", headers=headers) as reply:
            return reply.status, reply.headers, await reply.read()
