"""What the gateway refuses because it is too large or too much."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing
from pathlib import Path

import aiohttp
import pytest
from docker.errors import APIError
from support.gateway_fakes import Rig, running_gateway
from support.managers import eventually
from support.user_api import serving_users

from pyswarm.common.runtime.quotas import CONNECTIONS, EVENT_WATCHERS, REQUESTS
from pyswarm.gateway import app
from pyswarm.gateway.auth import tls_listener
from pyswarm.gateway.header_limit import MAX_HEADER_BYTES

TOO_LARGE = "the request's header is too large: at most 1048576 bytes are allowed, with the path"


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    async with running_gateway(tmp_path) as running:
        running.node.become("manager")
        yield running


def header(size_bytes: int, lines: int) -> bytes:
    """A request of exactly this size."""
    start = b"GET /nodes HTTP/1.1\r\nHost: x\r\n"
    start += b"".join(b"X-%d: %s\r\n" % (number, b"x" * (size_bytes // lines)) for number in range(1, lines))
    return (start + b"X-0: ").ljust(size_bytes - 4, b"x") + b"\r\n\r\n"


async def answers(rig: Rig, *requests: bytes) -> list[tuple[int, bytes]]:
    """Sends the requests on one connection, each after the answer to the one before."""
    reader, writer = await asyncio.open_unix_connection(rig.socket)
    found = []
    with closing(writer):
        for request in requests:
            writer.write(request)
            async with asyncio.timeout(20):
                head = await reader.readuntil(b"\r\n\r\n")
                length = int(head.partition(b"Content-Length: ")[2].split()[0])
                found.append((int(head.split()[1]), await reader.readexactly(length)))
    return found


@pytest.mark.parametrize("lines", [1, 100])
async def test_the_limit_is_for_the_whole_header_of_each_request(rig: Rig, lines: int) -> None:
    largest = header(MAX_HEADER_BYTES, lines)
    found = await answers(rig, largest, largest, header(MAX_HEADER_BYTES + 1, lines))
    assert [status for status, _ in found] == [200, 200, 431]
    assert json.loads(found[2][1]) == {"message": TOO_LARGE}


@pytest.mark.parametrize(
    "unfinished", [header(10_000_000, 10)[:2_000_000], b"GET /" + b"x" * 2_000_000], ids=["lines", "path"]
)
async def test_a_header_is_refused_before_its_end(rig: Rig, unfinished: bytes) -> None:
    assert [status for status, _ in await answers(rig, unfinished)] == [431]


async def test_a_body_does_not_count_as_header(rig: Rig) -> None:
    body = b"x" * 3_000_000
    start = b"POST /services/create HTTP/1.1\r\nHost: x\r\n"
    plain = start + b"Content-Length: %d\r\n\r\n%s" % (len(body), body)
    chunked = start + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)
    found = await answers(rig, plain, chunked, header(100, 1))
    assert [(status, b"invalid JSON" in text) for status, text in found] == [
        (400, True),
        (400, True),
        (200, False),
    ]


async def test_an_endless_trailer_ends_the_connection(rig: Rig) -> None:
    reader, writer = await asyncio.open_unix_connection(rig.socket)
    with closing(writer):
        writer.write(b"POST /services/create HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n")
        writer.write(b"X: %s\r\n" % (b"x" * 500_000) * 10)
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await asyncio.wait_for(reader.readexactly(1), 20)


async def test_a_watcher_beyond_the_limit_is_refused(rig: Rig) -> None:
    url = 'http://x/events?filters={"type":["config"]}'
    connector = aiohttp.UnixConnector(str(rig.socket), limit=0)
    async with aiohttp.ClientSession(connector=connector) as session, AsyncExitStack() as held:
        watchers = [await held.enter_async_context(session.get(url)) for _ in range(EVENT_WATCHERS.total + 1)]
        assert [watcher.status for watcher in watchers] == [200] * EVENT_WATCHERS.total + [503]
        assert await watchers[-1].json() == {
            "message": "the limit of 256 watchers of events on this manager is reached; try again later"
        }
        watchers[0].close()

        async def is_accepted() -> bool:
            async with session.get(url) as watcher:
                return watcher.status == 200

        await eventually(is_accepted, "the slot of a watcher that has gone is free")


async def test_a_user_gets_a_share_of_the_connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls_listener, "CONNECTIONS", CONNECTIONS._replace(per_user=1))
    async with serving_users(tmp_path) as api:
        vic, ann = await api.new_user("vic", "viewer"), await api.new_user("ann", "admin")
        with api.client(vic) as first, api.client(vic) as second, api.client(ann) as other:
            assert await asyncio.to_thread(first.nodes)
            with pytest.raises(
                APIError, match="user vic has reached the limit of 1 connections over TCP"
            ) as caught:
                await asyncio.to_thread(second.nodes)
            assert caught.value.status_code == 503
            assert await asyncio.to_thread(other.nodes)


async def test_users_leave_requests_to_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app, "REQUESTS", REQUESTS._replace(total=2))
    async with serving_users(tmp_path) as api:
        with api.client(await api.new_user("ann", "admin")) as ann:
            events = await asyncio.to_thread(ann.events, filters={"type": "config"})
            with pytest.raises(APIError, match="all users together have reached their limit of 1 open requests"):
                await asyncio.to_thread(ann.nodes)
            assert [status for status, _ in await answers(api.rig, header(100, 1))] == [200]
            events.close()


@pytest.mark.parametrize(("name", "status"), [(b"User-Agent", 201), (b"X-Registry-Auth", 201), (b"Expect", 417)])
async def test_a_header_that_is_not_utf8_is_no_internal_error(rig: Rig, name: bytes, status: int) -> None:
    body = json.dumps({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web"}}}).encode()
    head = b"POST /services/create HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    request = head + b"%b: caf\xe9\r\nContent-Length: %d\r\n\r\n%b" % (name, len(body), body)
    assert (await answers(rig, request))[0][0] == status
