"""Which hosts are sent the proxy's settings and certificates, and when."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from support.htpasswd import BCRYPT
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.secret_versions import version_id
from pyswarm.common.domains.labels import PROXY_LABEL
from pyswarm.common.types import (
    Cluster,
    Domain,
    DomainOptions,
    Endpoint,
    HttpsSettings,
    Node,
    NodeSpec,
    Secret,
    SecretSpec,
    Service,
)
from pyswarm.common.types.domain_certificate import AcmeFailure, AcmeOrder, CertifiedKey, DomainCertificate
from pyswarm.common.types.proxy import ProxyCertificate, ProxySettings
from pyswarm.common.types.zone import Zone
from pyswarm.manager.resources.domains.backoff import TXT_REFUSED
from pyswarm.manager.tasks.dispatcher.routing import Router
from pyswarm.manager.tasks.dispatcher.session import AgentSession
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals

NAME = "shop.test"
SETTINGS = ProxySettings(delegated_names=(NAME,))
SERVED = {"": SETTINGS, NAME: ProxyCertificate(name=NAME, pem="chain\nkey\n")}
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
        Node(id="node"),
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


async def test_only_what_changed_is_sent(stream: Stream) -> None:
    await stream.after_adding_domain()
    assert await stream.after("domain_certificates", NAME, is_renewal_requested=True) == {}
    assert await stream.after("domain_certificates", NAME, issued=CertifiedKey(chain=b"new ", key=b"key")) == {
        NAME: ProxyCertificate(name=NAME, pem="new key")
    }
    spec = Cluster(id="").spec
    spec = replace(spec, pyswarm=replace(spec.pyswarm, https=HttpsSettings(trusted_proxies=("192.0.2.0/24",))))
    assert await stream.after("clusters", "swarm", spec=spec) == {
        "": replace(SETTINGS, trusted_proxies=("192.0.2.0/24",))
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
    assert sent == {"": replace(SETTINGS, passwords={"users": {"ann": BCRYPT}})}
    assert BCRYPT not in repr(sent)
    assert await after_version(2, f"bob:{BCRYPT}") == {"": replace(SETTINGS, passwords={"users": {"bob": BCRYPT}})}
    assert await after_version(3, "unreadable") == {"": SETTINGS}


async def test_challenges_are_delegated_unless_the_swarm_validates_the_name_over_http(stream: Stream) -> None:
    public, wildcard = "mail.example.org", "*.example.org"

    async def after_creating(new: Any) -> dict[str, Any]:
        await stream.store.update(lambda tx: tx.create(new))
        return await stream.sent()

    def with_acme(email: str) -> Any:
        spec = Cluster(id="").spec
        return replace(spec, pyswarm=replace(spec.pyswarm, https=HttpsSettings(acme_email=email)))

    delegated = {"": ProxySettings(delegated_names=(wildcard, public, NAME))}
    taken_back = {"": ProxySettings(delegated_names=(wildcard, NAME))}
    await stream.after_adding_domain()
    endpoint = Endpoint(domains=tuple(Domain(name=name) for name in (NAME, public, wildcard)))
    assert await stream.after("services", "shop", endpoint=endpoint) == delegated
    assert await stream.after("clusters", "swarm", spec=with_acme("admin@example.org")) == taken_back
    record = DomainCertificate(id=public, name=public, issued=CertifiedKey(chain=b"chain", key=b"key"))
    assert (await after_creating(record)).keys() == {public}
    assert await after_creating(Zone(id="example.org", name="example.org")) == delegated
    assert await stream.after("zones", "example.org", error="refused") == taken_back
    # An order that has begun over HTTP keeps the name, although the zone works again.
    assert await stream.after("domain_certificates", public, order=AcmeOrder()) == {}
    assert await stream.after("zones", "example.org", error="") == {}
    assert await stream.after("domain_certificates", public, order=None) == delegated
    failure = AcmeFailure(problem=TXT_REFUSED)
    assert await stream.after("domain_certificates", public, failure=failure) == taken_back
    await after_creating(Secret(id="own", spec=SecretSpec(name="own")))
    assert (
        await stream.after("services", "shop", endpoint=replace(endpoint, domain_certificate="own")) == delegated
    )
