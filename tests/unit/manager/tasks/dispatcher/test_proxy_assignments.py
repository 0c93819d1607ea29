"""Which hosts are sent the proxy's settings and certificates, and when."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from support.htpasswd import BCRYPT
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.secret_versions import version_id
from pyswarm.common.domains.labels import PROXY_LABEL
from pyswarm.common.types import (
    Cluster,
    Domain,
    DomainOptions,
    Endpoint,
    HttpsSettings,
    Node,
    NodeDescription,
    NodeSpec,
    Secret,
    SecretSpec,
    Service,
)
from pyswarm.common.types.domain_certificate import CertifiedKey, DomainCertificate
from pyswarm.common.types.proxy import ProxyCertificate, ProxySettings
from pyswarm.manager.tasks.dispatcher.routing import Router
from pyswarm.manager.tasks.dispatcher.session import AgentSession
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals

NAME = "shop.test"
SERVED = {"": ProxySettings(), NAME: ProxyCertificate(name=NAME, pem="chain\nkey\n")}
WITHDRAWN = {"": None, NAME: None}


class Stream:
    """The stream of one node, in a swarm with a certificate and a service that has no domain yet."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.session = AgentSession("node")
        self.feed = self.session.open_feed(self.clock)

    async def sent(self) -> dict[str, Any]:
        await self.clock.settle()
        return {change.id: change.new for change in self.feed.sent.next_changes(self.store.view)}

    async def after(self, table: str, object_id: str, **fields: Any) -> dict[str, Any]:
        """What is sent after this change of the store."""
        await self.store.update(lambda tx: tx.update(replace(getattr(tx.view, table).get(object_id), **fields)))
        return await self.sent()

    async def after_adding_domain(self) -> dict[str, Any]:
        return await self.after("services", "shop", endpoint=Endpoint(domains=(Domain(name=NAME),)))


@pytest.fixture
async def stream() -> AsyncIterator[Stream]:
    made = Stream()
    router = Router(made.store, {"node": made.session}, Withdrawals(made.clock), lambda _node: None)
    routing = asyncio.create_task(router.run())
    for each in (
        Cluster(id="swarm"),
        Node(id="node", description=with_format(NodeDescription(), 3)),
        Service(id="shop"),
        DomainCertificate(id=NAME, name=NAME, issued=CertifiedKey(chain=b"chain\n", key=b"key\n")),
    ):
        await made.store.update(lambda tx, each=each: tx.create(each))
    assert await made.sent() == {}
    yield made
    routing.cancel()


async def test_the_proxy_runs_only_while_a_service_has_a_domain(stream: Stream) -> None:
    assert await stream.after_adding_domain() == SERVED
    stream.feed = stream.session.open_feed(stream.clock)
    assert await stream.sent() == SERVED
    assert await stream.after("services", "shop", endpoint=Endpoint()) == WITHDRAWN


async def test_a_host_with_the_label_gets_no_key(stream: Stream) -> None:
    await stream.after_adding_domain()
    assert await stream.after("nodes", "node", spec=NodeSpec(labels={PROXY_LABEL: "false"})) == WITHDRAWN
    assert await stream.after("domain_certificates", NAME, issued=CertifiedKey(chain=b"chain\n", key=b"2")) == {}
    assert (await stream.after("nodes", "node", spec=NodeSpec())).keys() == SERVED.keys()


async def test_a_host_of_an_earlier_release_gets_no_key(stream: Stream) -> None:
    await stream.after("nodes", "node", description=with_format(NodeDescription(), 2))
    assert await stream.after_adding_domain() == {}


async def test_only_what_changed_is_sent(stream: Stream) -> None:
    await stream.after_adding_domain()
    assert await stream.after("domain_certificates", NAME, is_renewal_requested=True) == {}
    assert await stream.after("domain_certificates", NAME, issued=CertifiedKey(chain=b"new ", key=b"key")) == {
        NAME: ProxyCertificate(name=NAME, pem="new key")
    }
    spec = Cluster(id="").spec
    spec = replace(spec, pyswarm=replace(spec.pyswarm, https=HttpsSettings(trusted_proxies=("192.0.2.0/24",))))
    assert await stream.after("clusters", "swarm", spec=spec) == {
        "": ProxySettings(trusted_proxies=("192.0.2.0/24",))
    }
    assert await stream.after("domain_certificates", NAME, is_used=False) == {NAME: None}


async def test_passwords_follow_the_newest_version_of_their_secret(stream: Stream) -> None:
    async def after_version(number: int, content: str) -> dict[str, Any]:
        secret_id, name = (version_id("users", number), f"users@{number}") if number > 1 else ("users", "users")
        secret = Secret(id=secret_id, number=number, spec=SecretSpec(name=name, data=content.encode()))
        await stream.store.update(lambda tx: tx.create(secret))
        return await stream.sent()

    await stream.after_adding_domain()
    assert await after_version(1, f"ann:{BCRYPT}") == {}
    protected = Endpoint(domains=(Domain(name=NAME),), domain_options=DomainOptions(auth="users"))
    sent = await stream.after("services", "shop", endpoint=protected)
    assert sent == {"": ProxySettings(passwords={"users": {"ann": BCRYPT}})}
    assert BCRYPT not in repr(sent)
    assert await after_version(2, f"bob:{BCRYPT}") == {"": ProxySettings(passwords={"users": {"bob": BCRYPT}})}
    assert await after_version(3, "unreadable") == {"": ProxySettings()}
