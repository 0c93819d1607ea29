"""What a real haproxy does with the requests that still wait for a task when the task's server is deleted."""

import asyncio
import errno
import os
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace
from support.env import require_root
from support.proxy_bench import LOOPBACK, App, ProxyBench, Reply, SteppedClock, proxy_bench, route, until, withdraw

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.tcp_sockets import abort_connections, tcp_connections
from pyswarm.overlay.proxy import lost_tasks, reconcile
from pyswarm.overlay.proxy.plan import DELETE_AFTER_S
from pyswarm.overlay.proxy.runtime_api import RuntimeApi
from pyswarm.overlay.types.proxy import PROXY_UID, ProxyServer

SHOP = "shop.test"
HTTP_VERSIONS = pytest.mark.parametrize("version", ["--http1.1", "--http2"])


@pytest.fixture
def clock() -> SteppedClock:
    return SteppedClock()


@pytest.fixture(params=["kernel aborts", pytest.param("kernel cannot abort", marks=pytest.mark.long)])
async def bench(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, haproxy_release: None, clock: SteppedClock
) -> AsyncIterator[ProxyBench]:
    if request.param == "kernel cannot abort":
        monkeypatch.setattr(reconcile, "can_abort_connections", lambda: False)
    async with proxy_bench(clock) as running:
        yield running


async def waiting_get(bench: ProxyBench, app: App, version: str) -> asyncio.Future[str]:
    """Sends a GET that waits for ``app``, on used connections from the client to the proxy and from the proxy to
    the task. The future's result is curl's verbose output.
    """
    first = f"https://{SHOP}:{bench.https_port}/"
    request = asyncio.ensure_future(bench.curl(SHOP, "/slow", version, "--stderr", "-", "-v", "-m", "20", first))
    await until(lambda: "GET /slow" in app.requests, "the task has the request")
    return request


async def lose(bench: ProxyBench, clock: SteppedClock, *remaining: App | ProxyServer) -> None:
    """Leaves the service with the ``remaining`` tasks, and makes the other tasks' servers due for deletion."""
    await withdraw(bench, clock, route("shop", SHOP, *remaining))
    clock.now_s += DELETE_AFTER_S


async def deleted(bench: ProxyBench, task_id: str) -> None:
    await until(lambda: f"server {task_id}." not in bench.process.read("haproxy.cfg"), "the server is deleted")


async def test_a_post_ends_in_502(bench: ProxyBench, clock: SteppedClock) -> None:
    lost, new = await bench.app("lost"), await bench.app("new")
    new.release.set()
    await bench.serve(route("shop", SHOP, lost))
    request = asyncio.ensure_future(bench.curl(SHOP, "/slow", "--http2", "-d", "x"))
    await until(lambda: lost.requests, "the task has the request")
    await lose(bench, clock, new)
    assert (await request, new.requests) == ("502 Bad Gateway\n", [])


@HTTP_VERSIONS
async def test_a_get_is_retried_by_the_proxy(bench: ProxyBench, clock: SteppedClock, version: str) -> None:
    lost, new = await bench.app("lost"), await bench.app("new")
    new.release.set()
    await bench.serve(route("shop", SHOP, lost))
    request = await waiting_get(bench, lost, version)
    await lose(bench, clock, new)
    output = await request
    assert (output.count("> GET /slow"), '"task": "new"' in output, new.requests) == (1, True, ["GET /slow"])


async def test_a_lost_task_is_deleted_although_haproxy_does_not_list_its_connections(
    bench: ProxyBench, clock: SteppedClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RuntimeApi, "local_ports", AsyncMock(side_effect=OverlayError("haproxy did not answer")))
    lost, new = await bench.app("lost"), await bench.app("new")
    new.release.set()
    await bench.serve(route("shop", SHOP, lost))
    request = await waiting_get(bench, lost, "--http1.1")
    await lose(bench, clock, new)
    await deleted(bench, "lost")
    await request
    assert await bench.task_of(SHOP) == "new"


@pytest.mark.long
@HTTP_VERSIONS
@pytest.mark.parametrize("fault", ["crashes", "is lost"])
async def test_a_get_whose_retry_fails_too_ends_in_502(
    bench: ProxyBench, clock: SteppedClock, version: str, fault: str
) -> None:
    lost, second, third = await bench.app("lost"), await bench.app("second"), await bench.app("third")
    await bench.serve(route("shop", SHOP, lost))
    request = await waiting_get(bench, lost, version)
    await withdraw(bench, clock, route("shop", SHOP, second))
    # These requests leave used connections for the retry.
    await asyncio.gather(*(bench.task_of(SHOP, method="POST") for _ in range(8)))
    clock.now_s += DELETE_AFTER_S
    await until(lambda: "GET /slow" in second.requests, "the second task has the retry")
    if fault == "crashes":
        await withdraw(bench, clock, route("shop", SHOP, third))
        second.kill()
    else:
        await lose(bench, clock, third)
    output = await request
    assert (output.count("> GET /slow"), "502 Bad Gateway\n" in output, third.requests) == (1, True, [])


@pytest.mark.long
async def test_many_gets_are_retried_by_a_restarted_daemon(bench: ProxyBench, clock: SteppedClock) -> None:
    lost, new = await bench.app("lost"), await bench.app("new")
    new.release.set()
    await bench.serve(route("shop", SHOP, lost))
    worker = await bench.worker()
    requests: list[asyncio.Future[Reply]] = []
    # The requests stay below the 100 connections that a task's listening socket can queue.
    for _ in range(80):
        requests.append(asyncio.ensure_future(bench.raw(SHOP, SHOP, "/slow")))
    await until(lambda: len(lost.requests) == len(requests), "the task has the requests", 30)
    await withdraw(bench, clock, route("shop", SHOP, new))
    await bench.service.stop()
    clock.now_s += DELETE_AFTER_S
    await bench.new_service()
    assert {reply.status for reply in await asyncio.gather(*requests)} == {200}
    assert (len(new.requests), await bench.worker()) == (len(requests), worker)


@pytest.mark.long
async def test_a_get_is_held_until_there_is_a_new_task(bench: ProxyBench, clock: SteppedClock) -> None:
    lost, new = await bench.app("lost"), await bench.app("new")
    new.release.set()
    await bench.serve(route("shop", SHOP, lost))
    request = await waiting_get(bench, lost, "--http2")
    await lose(bench, clock)
    await deleted(bench, "lost")
    await bench.serve(route("shop", SHOP, new))
    output = await request
    assert (output.count("> GET /slow"), '"task": "new"' in output) == (1, True)


async def test_a_new_task_with_the_same_address_keeps_its_requests(bench: ProxyBench, clock: SteppedClock) -> None:
    app = await bench.app("lost")
    await bench.serve(route("shop", SHOP, app))
    retried = await waiting_get(bench, app, "--http2")
    await withdraw(bench, clock, route("shop", SHOP, replace(app.server, task_id="new")))
    kept = asyncio.gather(bench.task_of(SHOP, "/slow?new"), bench.task_of(SHOP, "/slow?new", "POST"))
    await until(lambda: {"GET /slow?new", "POST /slow?new"} <= set(app.requests), "the new task has its requests")
    clock.now_s += DELETE_AFTER_S
    await deleted(bench, "lost")
    app.release.set()
    assert (await kept, (await retried).count("> GET /slow")) == (["lost", "lost"], 1)
    assert (app.requests.count("GET /slow"), app.requests.count("GET /slow?new")) == (2, 1)


def test_only_the_connections_of_the_proxy_s_user_to_the_task_are_aborted() -> None:
    require_root()
    with ExitStack() as stack:
        task, other = (stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(2))
        clients = []
        for uid, listener in ((PROXY_UID, task), (PROXY_UID, other), (PROXY_UID + 2, task)):
            client = stack.enter_context(socket.create_connection(listener.getsockname()))
            os.fchown(client.fileno(), uid, uid)
            clients.append(client)
        server = ProxyServer("lost", *task.getsockname())
        local_ports = [client.getsockname()[1] for client in clients]
        lost = lost_tasks.connections_to(server, local_ports, tcp_connections(PROXY_UID))
        assert [connection.local_port for connection in lost] == local_ports[:1]
        abort_connections(lost)
        abort_connections(lost)  # a connection that has ended is no error
        errors = [client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for client in clients]
        assert errors == [errno.ECONNABORTED, 0, 0]
