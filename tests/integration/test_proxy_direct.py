"""Which requests a real haproxy sends straight to a task, and that they are treated like all others."""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.proxy_bench import LOOPBACK, ProxyBench, proxy_bench, route

from pyswarm.common.types import DomainOptions
from pyswarm.overlay.linux.tcp_sockets import can_abort_connections
from pyswarm.overlay.proxy import config, direct, reconcile
from pyswarm.overlay.types.proxy import ProxyServer

SHOP, BLOG = "shop.test", "blog.test"


@pytest.fixture
async def bench(haproxy_release: None) -> AsyncIterator[ProxyBench]:
    async with proxy_bench() as running:
        await running.serve()
        if not can_abort_connections() and "\nVersion: 2.6.12" not in await running.ask("show info"):
            pytest.skip("this release of haproxy has no direct path on this kernel")
        yield running


async def second_passes(bench: ProxyBench) -> int:
    """How many requests the frontend ``tasks`` has had."""
    heading, row = (await bench.ask("show stat tasks 1 -1")).splitlines()
    return int(row.split(",")[heading.split(",").index("req_tot")])


async def test_only_a_get_or_head_without_body_and_upgrade_goes_directly(bench: ProxyBench) -> None:
    app = await bench.app("app")
    redirecting = replace(route("shop", f"{SHOP}/api,*.{SHOP}", app), options=DomainOptions(redirects=(BLOG,)))
    await bench.serve(redirecting)
    for version in ("--http1.1", "--http2"):
        for options in ((), ("-I",), ("-H", "Content-Length: 0")):
            await bench.curl(SHOP, "/api", version, *options)
    assert await bench.task_of(f"a.{SHOP}") == "app"
    assert (len(app.requests), await second_passes(bench)) == (7, 0)

    with_body = ("-X", "GET", "-d", "x")
    for version in ("--http1.1", "--http2"):
        for options in (("-X", "POST"), with_body, (*with_body, "-H", "Transfer-Encoding: chunked")):
            await bench.curl(SHOP, "/api", version, *options)
    async with bench.websocket(f"a.{SHOP}"):
        assert (len(app.requests), await second_passes(bench)) == (14, 7)


async def test_without_the_kernel_s_support_only_haproxy_2_6_12_goes_directly(
    bench: ProxyBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = route("shop", SHOP, await bench.app("app"))
    await bench.serve(shop)
    await bench.service.stop()
    monkeypatch.setattr(reconcile, "can_abort_connections", lambda: False)
    await bench.new_service()
    await bench.serve(shop)
    expected_passes = 0 if "\nVersion: 2.6.12" in await bench.ask("show info") else 1
    assert (await bench.task_of(SHOP), await second_passes(bench)) == ("app", expected_passes)


async def test_a_route_with_an_option_or_h2c_takes_the_second_pass(bench: ProxyBench) -> None:
    app = await bench.app("app")
    shop = route("shop", SHOP, app)
    await bench.serve(shop)
    options = [DomainOptions(allow=("192.0.2.1/32",)), DomainOptions(auth="s")]
    options += [DomainOptions(sticky=True), DomainOptions(timeout_s=9)]
    for number, (each, answer) in enumerate(zip(options, (403, 401, "app", "app"), strict=True), 1):
        await bench.serve(replace(shop, options=each))
        assert (await bench.task_of(SHOP), await second_passes(bench)) == (answer, number)
    await bench.serve(route("shop", SHOP, replace(app.server, is_h2c=True)))
    await bench.task_of(SHOP)
    assert await second_passes(bench) > len(options)


async def test_a_route_is_protected_before_its_direct_path_is_removed(bench: ProxyBench) -> None:
    await bench.serve(route("shop", SHOP, await bench.app("app")))
    await bench.ask(f"set map {config.ROUTES_FILE} {SHOP}/ b0:shop:=nobody////")
    assert await bench.task_of(SHOP) == 403


@pytest.mark.long
async def test_each_service_uses_its_tasks_in_turn(bench: ProxyBench) -> None:
    apps = [await bench.app(name) for name in "abcd"]
    await bench.serve(route("shop", SHOP, *apps), route("blog", BLOG, *apps[:2]))
    answers = [await bench.task_of(name) for _ in range(8) for name in (SHOP, BLOG)]
    assert (Counter(answers[::2]), Counter(answers[1::2])) == (Counter("abcd" * 2), Counter("ab" * 4))


@pytest.mark.long
async def test_a_dead_task_is_tried_once_and_used_when_it_is_back(bench: ProxyBench) -> None:
    apps = [await bench.app(name) for name in "abc"]
    await bench.serve(route("shop", SHOP, *apps))
    apps[0].kill()
    assert Counter([await bench.task_of(SHOP) for _ in range(12)]) == Counter("bc" * 6)
    assert ",DOWN," in await bench.ask("show stat b0.direct 4 -1")
    await apps[0].start()
    async with asyncio.timeout(10):
        while await bench.task_of(SHOP) != "a":
            pass


async def test_headers_between_the_frontends_reach_neither_task_nor_client(bench: ProxyBench) -> None:
    await bench.serve(route("shop", SHOP, await bench.app("app")))
    reply = await bench.raw(SHOP, SHOP, "/", "pyswarm-request: 1")
    names = [*reply.headers, *dict(json.loads(reply.text)["headers"])]
    assert not [name for name in names if name.startswith("pyswarm")]


@pytest.mark.long
async def test_an_answer_that_is_not_http_is_retried_once(bench: ProxyBench) -> None:
    requests = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if request := await reader.read(4096):  # a check sends nothing
            requests.append(request)
            writer.write(b"no HTTP\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(answer, LOOPBACK, 0) as task:
        await bench.serve(route("shop", SHOP, ProxyServer("task", *task.sockets[0].getsockname())))
        assert (await bench.curl(SHOP, "/", "--http2"), len(requests)) == ("502 Bad Gateway\n", 2)


@pytest.mark.parametrize("path", ["/crash", "/status/425"])
async def test_a_failed_connection_does_not_count_as_a_run(bench: ProxyBench, path: str) -> None:
    dead, app = await bench.app("dead"), await bench.app("app")
    await bench.serve(route("shop", SHOP, dead, app))
    dead.kill()
    app.crashes = True
    runs = []
    # The first request for the dead task fails to connect, and the second finds it marked down.
    for turn in (0, 1, 0, 1):
        await bench.ask(f"set table {direct.TABLE} key b0:shop data.gpc0 {turn}")
        app.requests.clear()
        reply = await bench.raw(SHOP, SHOP, path)
        runs.append((reply.status, len(app.requests)))
    assert runs == [(502 if path == "/crash" else 425, 2)] * 4
