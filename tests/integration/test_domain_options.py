"""How a real haproxy applies the options of domains."""

import asyncio
import base64
import json
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Any

import pytest
import pytest_asyncio
from msgspec.structs import replace
from support import echo_grpc
from support.bad_objects import failing_objects, plant_bug
from support.htpasswd import BCRYPT, SHA256, SHA512, SLOW_BCRYPT
from support.proxy_bench import LOOPBACK, App, ProxyBench, certificate, exchange, proxy_bench, route, until

from pyswarm.common.types import Domain, DomainOptions
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.proxy import config, options
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

pytestmark = pytest.mark.asyncio(loop_scope="module")

SHOP, BALANCER = "shop.test", "127.0.0.9"
USERS = {"ann": BCRYPT, "bob": SHA256, "zoë": SHA512}
SETTINGS = ProxySettings(trusted_proxies=(f"{BALANCER}/32",), acme_thumbprint="thumb", passwords={"staff": USERS})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(haproxy_release: None) -> AsyncIterator[ProxyBench]:
    async with proxy_bench() as bench:
        yield bench


@pytest.fixture
def bench(running: ProxyBench) -> ProxyBench:
    running.settings = SETTINGS
    return running


def with_options(name: str, domains: str, *tasks: App | ProxyServer, **fields: Any) -> ProxyRoute:
    return replace(route(name, domains, *tasks), options=DomainOptions(**fields))


def login(credentials: str = "ann:pässword") -> str:
    return f"Authorization: Basic {base64.b64encode(credentials.encode()).decode()}"


async def status(bench: ProxyBench, *headers: str, path: str = "/", name: str = SHOP, **where: str) -> int:
    return (await bench.raw(name, name, path, *headers, **where)).status


async def test_a_redirect_keeps_path_and_query_and_lets_challenges_pass(bench: ProxyBench) -> None:
    www = ProxyRoute("id-shop/", "shop", (Domain("www.shop.test"),), redirect=SHOP)
    await bench.serve(route("shop", SHOP, await bench.app("shop")), www)
    for sni in ("www.shop.test", None):
        reply = await bench.raw(sni, "WWW.shop.test.", "/a%20b/?c=d&e")
        assert (reply.status, reply.headers["location"]) == (308, "https://shop.test/a%20b/?c=d&e")
    assert (await bench.raw(None, "www.shop.test", "/.well-known/acme-challenge/t")).text == "t.thumb"


async def test_only_users_with_their_password_are_served(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    await bench.serve(with_options("shop", SHOP, app, auth="staff"))
    asked = await bench.raw(SHOP, SHOP)
    assert (asked.status, asked.headers["www-authenticate"]) == (401, 'Basic realm="staff", charset="UTF-8"')
    wrong = ("ann:", "ann:password", "Ann:pässword", "eve:pässword", "ann", "ann:pässword\0x", "ann:" + "x" * 2000)
    malformed = ("", "Basic", "Basic !", "Bearer x", login().replace("Basic", "Digest").partition(" ")[2])
    for _ in range(2):  # the second time, haproxy knows the right ones
        for header in (*map(login, wrong), *(f"Authorization: {value}" for value in malformed)):
            assert await status(bench, header) == 401, header
        assert await status(bench, login("eve:x"), login()) == 401
        assert app.requests == []
        for user in USERS:
            assert await status(bench, login(f"{user}:pässword")) == 200
        app.requests.clear()
    assert (
        await bench.curl(SHOP, "/", "--http2", "-ubob:pässword", "-dx", "-o/dev/null", "-w%{http_code}") == "200"
    )
    assert await status(bench, login(), method="POST") == 200
    # Nobody is asked for a password in clear, and the CA has none.
    assert (await bench.raw(None, SHOP)).status == 308
    assert (await bench.raw(None, SHOP, "/.well-known/acme-challenge/t")).text == "t.thumb"
    assert await status(bench, path="/.well-known/acme-challenge/t/../../../x") == 400
    assert await status(bench, path="/.well-known/acme-challenge/t/x") == 401


async def test_a_login_holds_only_for_its_secret_and_until_that_changes(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    routes = (with_options("shop", SHOP, app, auth="staff"), with_options("wiki", "wiki.test", app, auth="other"))
    await bench.serve(*routes)
    worker = await bench.worker()
    assert await status(bench, login()) == 200
    assert await status(bench, login(), name="wiki.test") == 503  # this host lacks the secret

    bench.settings = replace(SETTINGS, passwords={"staff": {"bob": SHA256}, "other": {"zoë": SHA512}})
    await bench.serve(*routes)
    assert [await status(bench, login(f"{user}:pässword")) for user in USERS] == [401, 200, 401]
    assert [await status(bench, login(f"{user}:pässword"), name="wiki.test") for user in USERS] == [401, 401, 200]

    bench.settings = replace(SETTINGS, passwords={})
    await bench.serve(*routes)
    assert (await status(bench, login("bob:pässword")), await bench.worker()) == (503, worker)


async def test_logins_outlast_a_restart_of_the_daemon(bench: ProxyBench) -> None:
    bench.settings = replace(SETTINGS, passwords={"restarted": USERS})
    await bench.serve(with_options("shop", SHOP, await bench.app("shop"), auth="restarted"))
    assert await status(bench, login()) == 200
    await bench.service.stop()
    first_time = asyncio.gather(status(bench, login("bob:pässword")), status(bench, login("bob:wrong")))
    assert (await status(bench, login()), await status(bench)) == (200, 401)
    # Release 0.9 stores a state with domain options in this form.
    state = bench.process.read("state.json")
    bench.process.write("state.json", f"options:{state}")
    await bench.new_service()  # which hears nothing of a leader
    assert bench.process.read("state.json") == state
    assert await first_time == [200, 401]


async def test_guessing_holds_up_neither_other_domains_nor_other_clients(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    bench.settings = replace(SETTINGS, passwords={"slow": {"ann": SLOW_BCRYPT}, "fresh": {"bob": SHA256}})
    await bench.serve(
        with_options("shop", SHOP, app, auth="slow"),
        with_options("wiki", "wiki.test", app, auth="fresh"),
        route("blog", "blog.test", app),
    )
    guesses = [asyncio.create_task(status(bench, login(f"ann:{n}"), source="127.0.0.66")) for n in range(40)]
    try:
        await asyncio.wait(guesses, return_when=asyncio.FIRST_COMPLETED)
        assert {await status(bench, name="blog.test") for _ in range(10)} == {200}
        assert await status(bench, login("bob:pässword"), name="wiki.test") == 200
        assert await status(bench, login()) == 200
        assert sum(guess.done() for guess in guesses) < 30
    finally:
        for guess in guesses:
            guess.cancel()


ALLOWED = ("127.0.0.64/27", "127.0.0.5/32", "192.0.2.0/24", "2001:db8:8000::/33", "::1/128")


@pytest.mark.parametrize(
    ("source", "forwarded", "expected"),
    [
        *((f"127.0.0.{last}", "", 200) for last in (5, 64, 95)),
        *((f"127.0.0.{last}", "192.0.2.1", 403) for last in (1, 4, 63, 96)),
        *((BALANCER, each, 200) for each in ("192.0.2.255", "::ffff:192.0.2.1", "[2001:db8:ffff::1]:80", "::1")),
        # c000:2xx has the digits of 192.0.2.x, and 32.1.13.184 those of 2001:db8.
        *((BALANCER, each, 403) for each in ("", "192.0.3.0", "2001:db8:7fff::1", "c000:201::", "32.1.13.184")),
        *((BALANCER, each, 403) for each in ("192.0.2.1, 198.51.100.1", '192.0.2.1, "x, 198.51.100.1', "unknown")),
    ],
)
async def test_only_allowed_clients_are_served(
    bench: ProxyBench, source: str, forwarded: str, expected: int
) -> None:
    await bench.serve(with_options("shop", SHOP, await bench.app("shop"), allow=ALLOWED))
    headers = [f"X-Forwarded-For: {forwarded}"] if forwarded else []
    assert await status(bench, *headers, "X-Real-IP: 192.0.2.1", source=source) == expected


async def test_a_client_must_be_allowed_and_have_a_password(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    everybody = with_options("wiki", "wiki.test", app, allow=("0.0.0.0/0",))
    await bench.serve(with_options("shop", SHOP, app, allow=("127.0.0.5/32", "::/0"), auth="staff"), everybody)
    assert [await status(bench, *headers) for headers in ((), (login(),))] == [403, 403]
    assert [await status(bench, *headers, source="127.0.0.5") for headers in ((), (login(),))] == [401, 200]
    assert await status(bench, name="wiki.test") == 200
    assert (await bench.raw(None, SHOP, "/.well-known/acme-challenge/t")).text == "t.thumb"


async def test_no_spelling_of_host_or_path_avoids_the_protection(bench: ProxyBench) -> None:
    """As when one application is deployed twice, to protect a part of it."""
    app = await bench.app("shop")
    admin = with_options("admin", f"{SHOP}/admin", app, auth="staff")
    await bench.serve(route("shop", f"{SHOP},other.test", app), admin, route("css", f"{SHOP}/admin/css", app))
    for path in (
        *(
            "/admin",
            "/admin/",
            "/admin?x",
            "/%61dmin",
            "//admin",
            "/./admin",
            "/%2e/admin/x",
            "/ADMIN",
            "/admin;x",
        ),
        *("/admin%2fx", "/%2fadmin", "/\\admin", "/admin\\x", "/;x/admin", "/admin/CSS", f"https://{SHOP}/admin"),
    ):
        assert await status(bench, path=path) == 401, path
    for path in ("/x/../admin", "/admin/css/%2e%2e/x", "/admin/css/..;/x", "/%61dmin/%zz"):
        assert await status(bench, path=path) == 400, path
    for host in (
        "SHOP.test",
        "shop.test.",
        "shop.test:443",
        "shop.test.:1",
        "shop.test/admin/css",
        "other.test, shop.test",
    ):
        assert (await bench.raw("other.test", host, "/admin")).status in (400, 401, 404), host
    assert (await bench.raw(SHOP, "other.test", f"https://{SHOP}/admin")).status in (400, 401)
    assert app.requests == []
    assert {await status(bench, path=path) for path in ("/", "/adminx", "/x/admin", "/admin/css/a%20b")} == {200}
    assert await status(bench, login(), path="/%61dmin") == 200


async def test_a_connection_to_a_worker_from_before_a_reload_gets_the_new_protection(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    await bench.serve(route("shop", SHOP, app))
    worker = await bench.worker()
    async with bench.connection(SHOP) as connection:
        assert (await exchange(*connection, SHOP, "/")).status == 200
        bench.settings = replace(SETTINGS, acme_thumbprint="other")
        await bench.serve(with_options("shop", SHOP, app, allow=("192.0.2.0/24",)))
        assert await bench.worker() != worker
        assert (await exchange(*connection, SHOP, "/")).status == 403


@pytest.mark.parametrize("options", [{"auth": "a b"}, {"auth": "a/b"}, {"allow": ("192.0.2.1\nadd map",)}])
async def test_a_route_whose_options_could_be_syntax_is_left_out(
    bench: ProxyBench, options: dict[str, Any]
) -> None:
    app = await bench.app("shop")
    await bench.serve(with_options("shop", SHOP, app, **options), route("blog", "blog.test", app))
    assert (await status(bench), await status(bench, name="blog.test")) == (404, 200)


async def test_a_proxy_that_cannot_apply_a_protection_stops(
    bench: ProxyBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = await bench.app("shop")
    wiki = with_options("wiki", "wiki.test", app, auth="staff")
    await bench.serve(route("shop", SHOP, app), wiki)
    monkeypatch.setattr(config, "_GLOBAL", "global\n  no-such-keyword")
    bench.settings = replace(SETTINGS, acme_thumbprint="refused")
    await bench.serve(route("shop", SHOP, app), wiki)
    assert await status(bench) == 200
    await bench.serve(with_options("shop", SHOP, app, auth="staff"), wiki)
    with pytest.raises(ConnectionError):
        await status(bench)
    await until(lambda: "does not run" in bench.errors[-1], "a new start is refused too", 30)
    monkeypatch.undo()
    # The refused text is cached for as long as the desired state stays the same.
    bench.settings = SETTINGS
    await bench.serve(with_options("shop", SHOP, app, auth="staff"), wiki)
    await until(lambda: bench.errors[-1] == "", "the proxy runs again", 30)
    assert await status(bench) == 401


async def test_a_cookie_keeps_a_client_on_its_task_while_that_is_ready(bench: ProxyBench) -> None:
    apps = {name: await bench.app(name) for name in ("a", "b", "c")}
    others = [await bench.app(name) for name in ("x", "y")]
    api = with_options("api", f"{SHOP}/api", *others, sticky=True)
    await bench.serve(
        with_options("shop", SHOP, *apps.values(), sticky=True), api, route("blog", "blog.test", *others)
    )
    jar = {"session": "a"}

    async def visit(path: str = "/") -> tuple[str, bool]:
        """The task, and whether it came with a cookie."""
        reply = await bench.raw(SHOP, SHOP, path, "Cookie: " + "; ".join(map("=".join, jar.items())))
        if cookie := reply.headers.get("set-cookie"):
            assert cookie.endswith("; Path=/; Secure; HttpOnly; SameSite=None")
            jar.update([cookie.partition(";")[0].split("=")])
        return json.loads(reply.text)["task"], bool(cookie)

    (first, _), (of_api, _) = await visit(), await visit("/api")
    assert Counter([await visit(path) for path in ("/", "/api") * 4]) == {(first, False): 4, (of_api, False): 4}
    assert "set-cookie" not in (await bench.raw("blog.test", "blog.test")).headers

    apps.pop(first).kill()
    second, is_new = await visit()
    assert (second in apps, is_new, await visit()) == (True, True, (second, False))
    del apps[second]
    await bench.serve(with_options("shop", SHOP, *apps.values(), sticky=True), api)
    assert [await visit(), await visit()] == [(*apps, True), (*apps, False)]

    jar = dict.fromkeys(jar, of_api)  # a cookie leads to no other service's task
    assert await visit() == (*apps, True)


async def test_a_request_that_was_held_is_checked_and_gets_the_cookie_of_its_task(bench: ProxyBench) -> None:
    def serve(*tasks: App) -> Awaitable[None]:
        return bench.serve(with_options("held", SHOP, *tasks, auth="staff", allow=("127.0.0.1/32",), sticky=True))

    await serve(await bench.app("old"))
    await serve()
    held = asyncio.create_task(bench.raw(SHOP, SHOP, "/", login()))
    assert (await status(bench), await status(bench, login(), source="127.0.0.2"), held.done()) == (
        401,
        403,
        False,
    )
    await serve(await bench.app("new"))
    assert "=new; " in (await held).headers["set-cookie"]


async def test_a_task_may_be_silent_for_the_timeout_of_its_service(bench: ProxyBench) -> None:
    app = await bench.app("shop")
    await bench.serve(
        with_options("shop", SHOP, app, timeout_s=1), with_options("blog", "blog.test", app, timeout_s=86400)
    )
    patient = asyncio.create_task(status(bench, path="/slow", name="blog.test"))
    async with bench.websocket(SHOP) as websocket:
        assert [await status(bench, path="/slow") for _ in range(2)] == [504, 504]
        await websocket.send_str("still open")
        assert await websocket.receive_str() == "still open"
    app.release.set()
    assert await patient == 200


async def test_grpc_reaches_a_task_that_speaks_h2c(bench: ProxyBench) -> None:
    server, port = await asyncio.to_thread(echo_grpc.start, f"{LOOPBACK}:0")
    try:
        bench.certificates[SHOP] = pem = certificate(SHOP)
        await bench.serve(route("shop", SHOP, ProxyServer("grpc", LOOPBACK, port, is_h2c=True)))
        with echo_grpc.channel(f"{LOOPBACK}:{bench.https_port}", SHOP, pem) as channel:
            await asyncio.to_thread(echo_grpc.check_calls, channel)
    finally:
        server.stop(None)


@pytest.mark.long
@pytest.mark.timeout(200)
async def test_a_stream_of_grpc_may_be_silent_for_longer_than_an_upload(bench: ProxyBench) -> None:
    def messages() -> Iterator[bytes]:
        yield b"before"
        time.sleep(65)  # the silence is what is tested
        yield b"after"

    def echo(name: str) -> list[bytes]:
        with echo_grpc.channel(f"{LOOPBACK}:{bench.https_port}", name, bench.certificates[name]) as channel:
            return list(channel.stream_stream("/test.Echo/Each")(messages()))

    server, port = await asyncio.to_thread(echo_grpc.start, f"{LOOPBACK}:0")
    try:
        task = ProxyServer("grpc", LOOPBACK, port, is_h2c=True)
        await bench.serve(route("shop", SHOP, task), with_options("rpc", "rpc.test", task, timeout_s=600))
        answers = await asyncio.gather(*(asyncio.to_thread(echo, name) for name in (SHOP, "rpc.test")))
        assert answers == [[b"before", b"after"]] * 2
    finally:
        server.stop(None)


@pytest.mark.usefixtures("failures")
async def test_a_route_that_cannot_be_written_keeps_its_password_while_others_change(
    bench: ProxyBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = await bench.app("old"), await bench.app("new")
    await bench.serve(route("shop", SHOP, old), with_options("admin", f"{SHOP}/admin", old, auth="staff"))
    plant_bug(monkeypatch, options, "route_options", "timeout_s=666")
    admin = with_options("admin", f"{SHOP}/admin", old, auth="staff", timeout_s=666)
    await bench.serve(route("shop", SHOP, new), admin)
    assert (await bench.task_of(SHOP), await status(bench, path="/admin")) == ("new", 401)
    assert failing_objects() == {("service", "id-admin")}

    await bench.service.stop()
    await bench.new_service()
    await bench.serve(route("shop", SHOP, old), admin)
    assert (await bench.task_of(SHOP), await status(bench, path="/admin")) == ("old", 403)
