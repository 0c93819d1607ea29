"""How a real haproxy passes ACME challenges to tasks."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from aiohttp import web
from msgspec.structs import replace
from support.htpasswd import BCRYPT
from support.proxy_bench import App, ProxyBench, proxy_bench, route

from pyswarm.common.types import DomainOptions
from pyswarm.common.types.proxy import ProxySettings

pytestmark = pytest.mark.asyncio(loop_scope="module")

MAIL, SHOP = "mail.test", "shop.test"
PATH = "/.well-known/acme-challenge/"
KEY = "k" * 43
SETTINGS = ProxySettings(acme_thumbprint="swarm", delegated_names=(MAIL,), passwords={"staff": {"ann": BCRYPT}})


class MailServer(App):
    """A task that knows the tokens ``token`` and ``chunked``, and serves a private page at every other path."""

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        self.requests.append(f"{request.raw_path} {request.headers.get('Authorization', '')}".strip())
        token = request.path.removeprefix(PATH)
        text = f"{token}.{KEY}\n" if token in ("token", "chunked") else "private"
        response = web.Response(text=text, headers={"Set-Cookie": "session=1"})
        if token == "chunked":
            response.enable_chunked_encoding()
        return response


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(haproxy_release: None) -> AsyncIterator[ProxyBench]:
    async with proxy_bench() as bench:
        bench.apps.append(MailServer("mail"))
        await bench.apps[0].start()
        yield bench


@pytest.fixture
def bench(running: ProxyBench) -> ProxyBench:
    running.settings = SETTINGS
    running.apps[0].requests.clear()
    return running


async def test_only_the_challenges_of_delegated_names_reach_the_task(bench: ProxyBench) -> None:
    served = route("mail", f"{MAIL},{SHOP},*.shop.test", bench.apps[0])
    await bench.serve(served)
    for sni in (None, MAIL):
        assert (await bench.raw(sni, MAIL, f"{PATH}token")).text == f"token.{KEY}\n"
    assert (await bench.raw(None, SHOP, f"{PATH}token")).text == "token.swarm"
    for path in ("/", f"{PATH}token?page=1", f"{PATH}token/more"):
        assert (await bench.raw(None, MAIL, path)).status == 308

    worker = await bench.worker()
    bench.settings = replace(SETTINGS, delegated_names=("*.shop.test",))
    await bench.serve(served)
    assert (await bench.raw(None, MAIL, f"{PATH}token")).text == "token.swarm"
    assert (await bench.raw(None, SHOP, f"{PATH}token")).text == "token.swarm"
    assert (await bench.raw(None, "a.shop.test", f"{PATH}token")).text == f"token.{KEY}\n"
    assert await bench.worker() == worker


@pytest.mark.parametrize(
    ("options", "refusal"), [(DomainOptions(auth="staff"), 401), (DomainOptions(allow=("192.0.2.0/24",)), 403)]
)
async def test_a_protected_site_gives_away_only_the_key_authorization(
    bench: ProxyBench, options: DomainOptions, refusal: int
) -> None:
    app = bench.apps[0]
    await bench.serve(replace(route("mail", MAIL, app), options=options))
    for sni, token in ((None, "token"), (MAIL, "token"), (None, "chunked")):
        reply = await bench.raw(sni, MAIL, f"{PATH}{token}", "Authorization: Basic YW5uOg==")
        assert (reply.status, reply.text, "set-cookie" in reply.headers) == (200, f"{token}.{KEY}", False)
        assert app.requests.pop() == f"{PATH}{token}"
    reply = await bench.raw(None, MAIL, f"{PATH}unknown")
    assert (reply.status, reply.text, "set-cookie" in reply.headers) == (404, "404 Not Found\n", False)

    app.requests.clear()
    for path in ("/", PATH, f"{PATH}token?page=1", f"{PATH}token/more", f"{PATH}index.php"):
        assert (await bench.raw(MAIL, MAIL, path)).status == refusal, path
    assert (await bench.raw(MAIL, MAIL, f"{PATH}token", method="POST")).status == refusal
    assert app.requests == []
