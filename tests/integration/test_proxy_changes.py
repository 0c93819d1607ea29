"""A real haproxy follows changes and faults without losing requests."""

import asyncio
import hashlib
import json
import os
import re
import signal
import socket
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import msgspec
import pytest
from support.proxy_bench import (
    LOOPBACK,
    App,
    ProxyBench,
    SteppedClock,
    certificate,
    der,
    exchange,
    proxy_bench,
    route,
    until,
    withdraw,
)

from pyswarm.common.types import DomainOptions
from pyswarm.common.types.proxy import AWAITED_MARK, URGENT_MARK, ProxySettings
from pyswarm.overlay.proxy import config, reconcile
from pyswarm.overlay.proxy.hold import MAX_HELD_PER_SERVICE
from pyswarm.overlay.proxy.plan import DELETE_AFTER_S, MIN_BACKENDS
from pyswarm.overlay.proxy.state import server_name
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

pytestmark = pytest.mark.usefixtures("haproxy_release")

SHOP, BLOG = "shop.test", "blog.test"


@pytest.fixture
def clock() -> SteppedClock:
    return SteppedClock()


@pytest.fixture
async def bench(clock: SteppedClock) -> AsyncIterator[ProxyBench]:
    async with proxy_bench(clock) as bench:
        yield bench


def not_ready(app: App) -> ProxyServer:
    return msgspec.structs.replace(app.server, ready=False)


@asynccontextmanager
async def load(bench: ProxyBench, name: str) -> AsyncIterator[Counter[str | int]]:
    """Counts who answers POSTs, which neither the client nor the proxy repeats, and GETs."""
    answers: Counter[str | int] = Counter()
    done = asyncio.Event()

    async def client(method: str) -> None:
        while not done.is_set():
            answers[await bench.task_of(name, method=method)] += 1

    async with asyncio.TaskGroup() as clients:
        for method in ("POST", "POST", "POST", "GET"):
            clients.create_task(client(method))
        yield answers
        done.set()


async def test_changes_under_load_need_no_reload_and_lose_nothing(bench: ProxyBench, clock: SteppedClock) -> None:
    old, blog = await bench.app("shop0"), route("blog", BLOG, await bench.app("blog"))
    await bench.serve(route("shop", SHOP, old), blog)
    worker = await bench.worker()
    async with bench.websocket(BLOG) as websocket, load(bench, SHOP) as answers:
        for number in range(1, 4):
            new, other = await bench.app(f"shop{number}"), route(f"other{number}", f"other{number}.test", old)
            bench.certificates[SHOP] = certificate(SHOP)
            await bench.serve(route("shop", SHOP, not_ready(old), new), blog, other)
            assert await bench.task_of(f"other{number}.test") == old.server.task_id
            assert await bench.served_certificate(SHOP) == der(bench.certificates[SHOP])
            old.kill()
            del bench.certificates[f"other{number}.test"]
            await bench.serve(route("shop", SHOP, new), blog)
            clock.now_s += DELETE_AFTER_S
            await until(lambda new=new: len(new.requests) > 20, "the new task gets requests")
            old = new
        await websocket.send_str("still there")
        assert await websocket.receive_str() == "still there"
    assert all(isinstance(task, str) for task in answers), answers
    assert (await bench.worker(), bench.errors) == (worker, [])
    assert len(bench.process.names("certs")) == 2


async def test_many_removed_certificates_cause_a_reload_that_loses_nothing(
    bench: ProxyBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reconcile, "MAX_REMOVED_CERTIFICATES", 2)
    app = await bench.app("shop")
    shop, workers = route("shop", SHOP, app), []
    await bench.serve(shop)
    async with load(bench, SHOP) as answers:
        for number in range(5):
            await bench.serve(shop, route("preview", f"preview{number}.test", app))
            del bench.certificates[f"preview{number}.test"]
            await bench.serve(shop)
            workers.append(await bench.worker())
            await bench.service.stop()  # the count outlasts the daemon
            await bench.new_service()
    assert [workers.count(worker) for worker in dict.fromkeys(workers)] == [2, 3]
    assert (set(answers), bench.errors) == ({"shop"}, [])


async def test_a_withdrawal_is_reported_after_the_requests_in_flight(bench: ProxyBench) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    async with bench.request(SHOP, "/hold") as response:
        fence = bench.update(route("shop", SHOP, not_ready(old), new))
        while not re.search(r"old\S+\.backup,.*,MAINT,", await bench.ask("show stat b0 4 -1")):
            pass
        assert [await bench.task_of(SHOP) for _ in range(20)] == ["new"] * 20
        assert bench.applied < fence
        old.release.set()
        assert await response.read() == b"first\nlast\n"
    await bench.reported(fence)
    await bench.serve(route("shop", SHOP, old, not_ready(new)))
    assert await bench.task_of(SHOP) == "old"


async def test_a_request_that_never_ends_is_cut_off_after_its_task(bench: ProxyBench, clock: SteppedClock) -> None:
    app = await bench.app("hung")
    await bench.serve(route("shop", SHOP, app))
    async with bench.request(SHOP, "/hold") as response:
        await withdraw(bench, clock, route("shop", SHOP))
        clock.now_s += DELETE_AFTER_S
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()
    await until(lambda: "hung" not in bench.process.read("haproxy.cfg"), "the server is deleted")
    assert "hung" not in await bench.ask("show stat -1 4 -1")


async def test_a_task_drains_until_its_requests_have_ended_but_not_its_websockets(
    bench: ProxyBench, clock: SteppedClock
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    async with bench.websocket(SHOP) as websocket:
        request = asyncio.ensure_future(bench.task_of(SHOP, "/slow", "POST"))
        await until(lambda: "POST /slow" in old.requests, "the task has the request")
        await withdraw(bench, clock, route("shop", SHOP, not_ready(old), new))
        assert bench.draining == {"old"}
        old.release.set()
        assert await request == "old"
        await until(lambda: not bench.draining, "the task has drained")
        await websocket.send_str("still there")
        assert await websocket.receive_str() == "still there"


async def test_a_drain_goes_on_across_a_reload_and_a_restart_of_the_daemon(
    bench: ProxyBench, clock: SteppedClock
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    async with bench.request(SHOP, "/hold") as response:
        bench.settings = ProxySettings(acme_thumbprint="new")
        await bench.serve(route("shop", SHOP, old))
        await withdraw(bench, clock, route("shop", SHOP, not_ready(old), new))
        assert bench.draining == {"old"}
        await bench.service.stop()
        bench.draining = frozenset()
        await bench.new_service()
        await until(lambda: bench.draining == {"old"}, "the next daemon knows the drain")
        old.release.set()
        assert await response.read() == b"first\nlast\n"
    await until(lambda: not bench.draining, "the task has drained")


async def test_the_last_service_finishes_its_requests_after_its_removal(
    bench: ProxyBench, clock: SteppedClock
) -> None:
    app = await bench.app("last")
    await bench.serve(route("shop", SHOP, app))
    request = asyncio.ensure_future(bench.curl(SHOP, "/slow", "-d", "x", "-o", os.devnull, "-w", "%{http_code}"))
    await until(lambda: app.requests, "the task has the request")
    bench.service.configure(None, {})
    left = ProxyRoute("id-shop", "shop", (), (not_ready(app),), scaled_to_zero=True)
    for _ in range(2):
        await withdraw(bench, clock, left)
        clock.now_s += DELETE_AFTER_S
    assert (bench.draining, await bench.task_of(SHOP)) == ({"last"}, 404)
    app.release.set()
    assert await request == "200"
    await bench.session.close()
    await until(lambda: not bench.process.directory.exists(), "the proxy ends")


async def held(bench: ProxyBench, count: int, timeout_s: float = 60) -> None:
    """Waits until haproxy holds so many requests."""
    async with asyncio.timeout(timeout_s):
        while f"hold,FRONTEND,,,{count}," not in await bench.ask("show stat hold 1 -1"):
            pass


async def test_requests_are_held_while_the_only_task_is_replaced(bench: ProxyBench, clock: SteppedClock) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    async with bench.request(SHOP, "/hold") as response:
        await withdraw(bench, clock, route("shop", SHOP, not_ready(old)))
        assert bench.draining == {"old"}
        old.release.set()
        await response.read()
    body = os.urandom(2**20)

    async def upload() -> object:
        async with bench.request(SHOP, "/", "POST", data=body) as response:
            return (await response.json())["sha256"]

    request = asyncio.ensure_future(upload())
    await until(lambda: bench.draining == {"old" + AWAITED_MARK}, "the leader hears of the held request")
    bench.settings = ProxySettings(acme_thumbprint="a reload")
    await bench.serve(route("shop", SHOP))
    await held(bench, 1)
    await bench.serve(route("shop", SHOP, new))
    assert (await request, new.requests) == (hashlib.sha256(body).hexdigest(), ["POST /"])


@pytest.mark.parametrize("method", [pytest.param("GET", marks=pytest.mark.long), "POST"])
async def test_a_request_for_a_task_that_has_crashed_is_held(
    bench: ProxyBench, clock: SteppedClock, method: str
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    old.kill()
    request = asyncio.ensure_future(bench.task_of(SHOP, method=method))
    while ",DOWN," not in await bench.ask("show stat b0 4 -1"):
        assert not request.done()
    await withdraw(bench, clock, route("shop", SHOP))
    await held(bench, 1)
    await bench.serve(route("shop", SHOP, new))
    assert await request == "new"


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
@pytest.mark.parametrize("size_bytes", [1, 100_000])
async def test_a_held_request_does_not_run_after_its_client_has_left(
    bench: ProxyBench, version: str, size_bytes: int
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    await bench.serve(route("shop", SHOP))
    request = asyncio.ensure_future(bench.curl(SHOP, "/left", version, "-m", "1", "-d", "x" * size_bytes))
    await held(bench, 1)
    await request
    await held(bench, 0, timeout_s=4)
    await bench.serve(route("shop", SHOP, new))
    assert (await bench.task_of(SHOP), new.requests) == ("new", ["GET /"])


@pytest.mark.long
@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
@pytest.mark.parametrize(
    ("body", "is_marked_down"),
    [((), False), ((), True), (("-d", "x" * 100_000), False)],
    ids=["GET", "GET for a task that is marked down", "POST"],
)
async def test_a_held_retry_does_not_run_after_its_client_has_left(
    bench: ProxyBench, clock: SteppedClock, version: str, body: tuple[str, ...], is_marked_down: bool
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    old.kill()
    if is_marked_down:
        await bench.ask(f"set server b0.direct/{server_name(old.server)} health down")
    request = asyncio.ensure_future(bench.curl(SHOP, "/left", version, "-m", "3", *body))
    while ",DOWN," not in await bench.ask("show stat b0 4 -1"):
        assert not request.done()
    await withdraw(bench, clock, route("shop", SHOP))
    await held(bench, 1)
    await request
    await held(bench, 0, timeout_s=4)
    await bench.serve(route("shop", SHOP, new))
    assert (await bench.task_of(SHOP), new.requests) == ("new", ["GET /"])


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
@pytest.mark.parametrize("method", [pytest.param("GET", marks=pytest.mark.long), "POST"])
async def test_a_task_does_not_drain_for_a_client_that_has_left(
    bench: ProxyBench, clock: SteppedClock, version: str, method: str
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    await bench.curl(SHOP, "/slow", version, "-m", "1", *(("-d", "x") if method == "POST" else ()))
    await withdraw(bench, clock, route("shop", SHOP, not_ready(old), new))
    await until(lambda: not bench.draining, "the task has drained")
    assert (old.requests, new.requests) == ([f"{method} /slow"], [])


async def test_the_timeout_of_a_domain_begins_after_the_hold(bench: ProxyBench) -> None:
    def impatient(name: str, domain: str, *tasks: App) -> ProxyRoute:
        return msgspec.structs.replace(route(name, domain, *tasks), options=DomainOptions(timeout_s=1))

    old, new, blog = (
        await bench.app("old"),
        await bench.app("new"),
        impatient("blog", BLOG, await bench.app("blog")),
    )
    await bench.serve(impatient("shop", SHOP, old), blog)
    await bench.serve(impatient("shop", SHOP), blog)
    requests = asyncio.gather(bench.task_of(SHOP, "/", "POST"), bench.task_of(SHOP, "/slow", "POST"))
    await held(bench, 2)
    assert await bench.task_of(BLOG, "/slow") == 504  # so the timeout has passed for the held ones too
    await bench.serve(impatient("shop", SHOP, new), blog)
    assert await requests == ["new", 504]


@pytest.mark.long
async def test_held_requests_are_limited_in_number_and_time(bench: ProxyBench) -> None:
    bench.settings = ProxySettings(trusted_proxies=(f"{LOOPBACK}/32",))  # spares the clients TLS
    shop, blog = await bench.app("shop"), route("blog", BLOG, await bench.app("blog"))
    await bench.serve(route("shop", SHOP, shop), blog)
    await bench.serve(route("shop", SHOP, not_ready(shop)), blog)
    async with asyncio.TaskGroup() as clients:
        waiting = [
            clients.create_task(bench.raw(None, SHOP, "/", "X-Forwarded-Proto: https"))
            for _ in range(MAX_HELD_PER_SERVICE)
        ]
        await held(bench, MAX_HELD_PER_SERVICE)
        await until(lambda: bench.draining == {"shop" + URGENT_MARK}, "the leader is told to end the drain")
        assert (await bench.task_of(SHOP), await bench.task_of(BLOG)) == (503, "blog")
        assert not any(each.done() for each in waiting)
    assert {each.result().text for each in waiting} == {"503 Service Unavailable\n"}


async def test_an_idempotent_request_is_repeated_on_another_task(bench: ProxyBench) -> None:
    crashing, healthy = await bench.app("crashing"), await bench.app("healthy")
    crashing.crashes = True
    await bench.serve(route("shop", SHOP, crashing, healthy))
    for method in ("GET", "PUT", "DELETE"):
        assert [(await bench.raw(SHOP, SHOP, "/crash", method=method)).status for _ in range(2)] == [200, 200]
        assert f"{method} /crash" in crashing.requests


@pytest.mark.long
async def test_dead_tasks_are_tried_once_and_used_when_they_are_back(bench: ProxyBench) -> None:
    dead, alive = [await bench.app(f"dead{number}") for number in range(3)], await bench.app("alive")
    await bench.serve(route("shop", SHOP, alive))
    for app in dead:
        app.kill()
    await bench.serve(route("shop", SHOP, *dead, alive))
    assert [await bench.task_of(SHOP, method="POST") for _ in range(12)] == ["alive"] * 12
    assert (await bench.ask("show stat b0 4 -1")).count(",DOWN,") == 3
    await dead[0].start()
    async with load(bench, SHOP):
        await until(lambda: dead[0].requests, "the task gets requests again")


@pytest.mark.long
@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_a_request_waits_for_the_only_task_to_listen(bench: ProxyBench, method: str) -> None:
    app = await bench.app("starting")
    app.kill()
    await bench.serve(route("shop", SHOP, app))
    request = asyncio.ensure_future(bench.task_of(SHOP, method=method))
    while ",DOWN," not in await bench.ask("show stat b0 4 -1"):
        assert not request.done()
    await app.start()
    assert await request == "starting"


async def test_connections_from_before_a_reload_reach_the_newest_tasks(bench: ProxyBench) -> None:
    old, new, blog = await bench.app("old"), await bench.app("new"), route("blog", BLOG, await bench.app("blog"))
    await bench.serve(route("shop", SHOP, old), blog)
    worker = await bench.worker()
    async with bench.connection(SHOP, source="127.0.0.7") as idle, bench.websocket(BLOG) as websocket:
        assert (await exchange(*idle, SHOP, "/")).status == 200
        bench.settings = ProxySettings(acme_thumbprint="new")
        await bench.serve(route("shop", SHOP, old), blog)
        assert (await bench.process.workers()).old == (worker,)
        await bench.serve(route("shop", SHOP, new), blog)
        seen = json.loads((await exchange(*idle, SHOP, "/")).text)
        assert (seen["task"], dict(seen["headers"])["x-forwarded-for"]) == ("new", "127.0.0.7")
        await websocket.send_str("still there")
        assert await websocket.receive_str() == "still there"


async def test_more_services_than_spare_backends(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    await bench.serve(shop := route("shop", SHOP, app))
    async with load(bench, SHOP) as answers:
        await bench.serve(shop, *(route(f"s{n}", f"{SHOP}/s{n}", app) for n in range(MIN_BACKENDS)))
        assert await bench.task_of(SHOP, f"/s{MIN_BACKENDS - 1}") == "shop"
    assert list(answers) == ["shop"]


async def test_a_restarted_haproxy_has_what_was_changed_at_runtime(bench: ProxyBench) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve()
    await bench.serve(route("shop", SHOP, old))
    await bench.serve(route("shop", SHOP, not_ready(old), new))
    os.kill(killed := await bench.worker(), signal.SIGKILL)
    while (worker := await bench.worker()) == killed:
        pass
    assert [await bench.task_of(SHOP) for _ in range(4)] == ["new"] * 4
    await bench.serve(route("shop", SHOP, old))
    assert (await bench.task_of(SHOP), await bench.worker()) == ("old", worker)


async def test_a_refused_command_causes_a_reload(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    await bench.serve(route("shop", SHOP, app))
    await bench.ask(f"clear map {config.ROUTES_FILE}")
    await bench.serve(route("shop", f"{SHOP}/new", app))
    assert (await bench.task_of(SHOP, "/new"), bench.errors) == ("shop", [])


async def test_a_new_daemon_goes_on_without_a_leader_and_without_a_reload(bench: ProxyBench) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old))
    worker = await bench.worker()
    await bench.service.stop()
    await bench.new_service()
    await bench.reported(bench.update(route("shop", SHOP, new)))
    assert await bench.task_of(SHOP) == "new"
    await bench.serve(route("shop", SHOP, new))
    assert await bench.worker() == worker


async def test_a_proxy_starts_only_once_it_has_routes(bench: ProxyBench) -> None:
    app = await bench.app("a")
    # Without certificates to check, the service has dealt with the settings before the test goes on.
    bench.service.configure(bench.settings, {})
    await asyncio.sleep(0)
    assert not bench.process.running
    await bench.serve(route("shop", "shop.test", app))
    assert await bench.task_of("shop.test") == "a"


async def test_an_unusable_certificate_harms_nothing(bench: ProxyBench) -> None:
    app = await bench.app("app")
    routes = route("shop", SHOP, app), route("blog", f"{BLOG},broken.test", app)
    await bench.serve(routes[0])
    good, worker = bench.certificates[SHOP], await bench.worker()
    bench.certificates[SHOP] = certificate(SHOP, rsa_bits=1024)
    bench.certificates["broken.test"] = "text"
    blog = certificate(BLOG)
    bench.certificates[BLOG] = "Bag Attributes: é\n\nclear map routes.map\n" + blog.replace("\n", "\r\n\r\n")
    await bench.serve(*routes)
    assert await bench.worker() == worker
    await bench.process.reload()
    assert [await bench.served_certificate(name) for name in (SHOP, BLOG)] == [der(good), der(blog)]
    assert await bench.task_of(BLOG) == "app"


async def test_a_proxy_that_cannot_start_delays_nothing_and_starts_later(bench: ProxyBench) -> None:
    shop = route("shop", SHOP, await bench.app("shop"))
    await bench.reported(bench.update(shop))
    assert not bench.process.running
    with socket.create_server((LOOPBACK, bench.https_port)):
        await bench.serve(shop)
        assert len(bench.errors) == 1
        assert f"port {bench.https_port}" in bench.errors[0]
    await until(lambda: bench.errors[-1] == "", "the proxy starts")
    assert await bench.task_of(SHOP) == "shop"
    await bench.session.close()
    bench.service.configure(None, {})
    await until(lambda: not bench.process.directory.exists(), "the proxy ends")
