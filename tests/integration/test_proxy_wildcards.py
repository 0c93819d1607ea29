"""Wildcard domains in a real haproxy."""

import ssl
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.proxy_bench import ProxyBench, certificate, der, proxy_bench, route

from pyswarm.common.types import DomainOptions
from pyswarm.overlay.types.proxy import ProxyRoute

ALL = "*.shop.test"


@pytest.fixture
async def bench() -> AsyncIterator[ProxyBench]:
    async with proxy_bench() as running:
        await running.serve(route("other", "other.test", await running.app("other")))
        yield running


def protected(open_route: ProxyRoute) -> ProxyRoute:
    return replace(open_route, options=DomainOptions(allow=("192.0.2.1/32",)))


async def test_an_exact_name_wins_and_leaves_its_other_paths_to_the_wildcard(bench: ProxyBench) -> None:
    worker = await bench.worker()
    routes = [
        route(name, domains, await bench.app(name))
        for name, domains in (("all", ALL), ("api", f"{ALL}/api"), ("a", "a.shop.test"), ("b", "b.shop.test/own"))
    ]
    await bench.serve(*routes)
    asked = [f"{name}.shop.test{path}" for name in "abc" for path in ("/", "/api/x", "/own")]
    answered = [await bench.task_of(url[:11], url[11:]) for url in asked]
    assert answered == ["a", "a", "a", "all", "api", "b", "all", "api", "all"]
    assert await bench.worker() == worker

    for host in ("shop.test", "x.c.shop.test", ".shop.test", "evil.test#.shop.test", "c.shop.test/api"):
        assert (await bench.raw("c.shop.test", host, "/")).status in (400, 404), host
    assert (await bench.raw(None, "C.shop.test.", "/x")).headers["location"] == "https://c.shop.test/x"
    with pytest.raises(ssl.SSLError, match="UNRECOGNIZED_NAME"):
        await bench.served_certificate("x.c.shop.test")

    await bench.serve(*routes[:2])
    assert await bench.task_of("a.shop.test") == "all"


async def test_every_spelling_of_a_protected_path_stays_protected(bench: ProxyBench) -> None:
    app = await bench.app("app")
    await bench.serve(
        route("all", f"{ALL},b.shop.test/own", app),
        protected(route("admin", f"{ALL}/admin", app)),
        protected(route("staff", "a.shop.test/staff", app)),
    )
    for name in ("a.shop.test", "b.shop.test", "c.shop.test"):
        statuses = [
            (await bench.raw(name, name, path)).status for path in ("/", "/admin", "/%61dmin", "//Admin/x")
        ]
        assert statuses == [200, 403, 403, 403], name
    assert [(await bench.raw(f"{n}.shop.test", f"{n}.shop.test", "//Staff")).status for n in "ac"] == [403, 200]


@pytest.mark.parametrize("rsa_bits", [0, 2048])
async def test_an_exact_name_shows_its_own_certificate(bench: ProxyBench, rsa_bits: int) -> None:
    everything = route("all", ALL, await bench.app("all"))
    await bench.serve(everything)
    bench.certificates["a.shop.test"] = certificate("a.shop.test", rsa_bits=rsa_bits)
    await bench.serve(everything, route("a", "a.shop.test", await bench.app("a")))
    for name, owner in (("a.shop.test", "a.shop.test"), ("a.shop.test.", "a.shop.test"), ("b.shop.test.", ALL)):
        assert await bench.served_certificate(name) == der(bench.certificates[owner])

    bench.certificates[ALL] = certificate(ALL)
    await bench.serve(everything, route("a", "a.shop.test", bench.apps[-1]))
    assert await bench.served_certificate("a.shop.test") == der(bench.certificates["a.shop.test"])
    del bench.certificates["a.shop.test"]
    await bench.serve(everything)
    assert await bench.served_certificate("a.shop.test") == der(bench.certificates[ALL])
