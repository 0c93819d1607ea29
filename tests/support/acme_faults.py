"""Faults that a ``FaultyPath`` can inject into an ACME CA's responses."""

import asyncio
import json
from collections.abc import Awaitable, Callable

from aiohttp import web

from support.certificate_swarm import Fault

Forward = Callable[[], Awaitable[web.Response]]


def answer(status: int, text: str, **headers: str) -> Fault:
    async def respond(_request: web.Request, _forward: Forward) -> web.Response:
        return web.Response(status=status, text=text, headers=headers, content_type="application/json")

    return respond


def problem(status: int, kind: str, detail: str = "no", **headers: str) -> Fault:
    async def respond(_request: web.Request, _forward: Forward) -> web.Response:
        body = {"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail}
        return web.json_response(body, status=status, headers=headers, content_type="application/problem+json")

    return respond


def rewritten(change: Callable[[bytes], bytes]) -> Fault:
    async def respond(_request: web.Request, forward: Forward) -> web.Response:
        response = await forward()
        response.body = change(response.body)
        return response

    return respond


async def still_processing(_request: web.Request, forward: Forward) -> web.Response:
    response = await forward()
    response.body = json.dumps(json.loads(response.body) | {"status": "processing"}).encode()
    response.headers["Retry-After"] = "600"
    return response


async def hang(_request: web.Request, _forward: Forward) -> web.Response:
    return await asyncio.get_running_loop().create_future()
