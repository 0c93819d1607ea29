"""``domain revoke`` with a real ACME CA, pebble: what is revoked, and only once no host serves it any more,
and what becomes of the account's key.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from aiohttp import web
from msgspec.structs import replace
from support.acme_account import account_of, order_with, session
from support.acme_faults import Forward, answer, hang, problem, rewritten
from support.certificate_swarm import (
    LOOPBACK,
    CertificateSwarm,
    Fault,
    FaultyPath,
    answering_challenges,
    certificate_swarm,
    faulty_path,
    showing_certificates,
)
from support.etcd_lab import free_port
from support.gateway_fakes import run
from support.managers import eventually
from support.pebble import Pebble, pebble
from support.state_objects import service
from support.user_api import UserApi, serving_users

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Domain, Endpoint, HttpsSettings, timestamp
from pyswarm.common.types.domain_certificate import CertifiedKey, HttpsKeys
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.monitoring.status.domains import certificate_problems
from pyswarm.manager.resources.domains import revocation
from pyswarm.manager.resources.domains.backoff import AcmeError
from pyswarm.manager.resources.domains.keys import replace_account_key
from pyswarm.manager.resources.domains.pem import key_pem, new_key
from pyswarm.manager.resources.domains.status import DomainStatuses
from pyswarm.manager.resources.domains.why import why_not_revoked

NAME = "shop.example.org"
KEY_COMPROMISE = 1
KEY_CHANGE = "rollover-account-key"


@pytest.fixture(scope="module")
def http_port() -> int:
    return free_port(LOOPBACK)


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory, http_port: int) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble"), http_port=http_port) as server:
        server.resolve(NAME, LOOPBACK)
        yield server


@pytest.fixture
async def path(ca: Pebble) -> AsyncIterator[FaultyPath]:
    async with faulty_path(ca) as made:
        yield made


@pytest.fixture
async def swarm(path: FaultyPath, http_port: int, tmp_path: Path) -> AsyncIterator[CertificateSwarm]:
    """A swarm in virtual time, whose service ``shop`` has its first certificate from pebble."""
    async with (
        certificate_swarm(http_port) as made,
        answering_challenges(made),
        showing_certificates(made, tmp_path),
    ):
        await made.configure(path.settings)
        await made.create("shop", NAME)
        await next_certificate(made)
        yield made


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    async with serving_users(tmp_path) as running:
        yield running


@pytest.fixture
async def live(api: UserApi, path: FaultyPath, http_port: int, tmp_path: Path) -> AsyncIterator[CertificateSwarm]:
    """The same in real time, with the store of the manager that ``api`` talks to."""
    made, store = CertificateSwarm(http_port), api.cluster.store
    made.store, made.clock = store, SystemClock()

    def prepare(tx: Transaction) -> None:
        for node in list(tx.view.nodes.values()):
            tx.update(replace(node, underlay_addr=LOOPBACK))
        set_https(tx, path.settings)
        tx.create(replace(service("shop", "shop"), endpoint=Endpoint(domains=(Domain(NAME), Domain("shop.test")))))

    await store.update(prepare)
    async with answering_challenges(made), showing_certificates(made, tmp_path):
        made.start()
        try:
            await eventually(
                lambda: NAME in store.view.domain_certificates and made.record(NAME).issued.directory, "ACME"
            )
            yield made
        finally:
            await made.stop()


def set_https(tx: Transaction, settings: HttpsSettings) -> None:
    spec = tx.view.cluster.spec
    tx.update(replace(tx.view.cluster, spec=replace(spec, pyswarm=replace(spec.pyswarm, https=settings))))


async def next_certificate(swarm: CertificateSwarm, after: CertifiedKey | None = None) -> CertifiedKey:
    def probe() -> CertifiedKey | None:
        found = swarm.record(NAME).issued
        return found if found and found.directory and found != after else None

    return await swarm.until(probe, "the name has a new certificate")


async def request(swarm: CertificateSwarm) -> CertifiedKey:
    """Stores a request to revoke, and returns the certificate that the name had."""

    def build(tx: Transaction) -> None:
        tx.update(revocation.with_request(swarm.record(NAME), tx.now))
        replace_account_key(tx)

    old = swarm.record(NAME).issued
    await swarm.store.update(build)
    return old


def keys_of(swarm: CertificateSwarm) -> HttpsKeys:
    return swarm.store.view.cluster.https_keys


async def account(ca: Pebble, keys: HttpsKeys) -> str | None:
    return await asyncio.to_thread(account_of, ca, keys.acme_account_key)


def hold(path: FaultyPath, kind: str) -> asyncio.Event:
    """Holds the requests of one kind until the returned event is set, and counts them from zero."""
    may_go_on = asyncio.Event()

    async def wait(_request: web.Request, forward: Forward) -> web.Response:
        await may_go_on.wait()
        return await forward()

    path.faults[kind], path.requests[kind] = wait, 0
    return may_go_on


async def lose_answer(request: web.Request, forward: Forward) -> web.Response:
    await forward()
    return await problem(503, "serverInternal")(request, forward)


async def finished(swarm: CertificateSwarm) -> None:
    await swarm.until(lambda: not revocation.requested(swarm.record(NAME)), "all is revoked")


async def failed(swarm: CertificateSwarm) -> None:
    await swarm.until(lambda: swarm.record(NAME).revocable[0].failure, "the revocation fails")


async def test_the_command_revokes_all_earlier_certificates_and_not_their_successor(
    api: UserApi, live: CertificateSwarm, ca: Pebble
) -> None:
    first = live.record(NAME).issued
    await api.pyswarm("domain", "renew", NAME)
    await eventually(lambda: live.record(NAME).issued != first, "the certificate is renewed")
    second = live.record(NAME).issued
    assert ca.revocation_reason(first.chain) is None, "a renewal revokes nothing"

    assert await api.pyswarm("domain", "revoke", NAME) == (0, f"{NAME}\n", "")
    record = live.record(NAME)
    reasons = [ca.revocation_reason(certificate.chain) for certificate in (first, second, record.served)]
    assert reasons == [KEY_COMPROMISE, KEY_COMPROMISE, None]
    assert record.revocable == ()
    assert len({first.key, second.key, record.served.key}) == 3


async def test_the_command_fails_if_there_is_no_successor_or_the_ca_does_not_revoke(
    api: UserApi, live: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    old = live.record(NAME).issued
    path.faults["order-plz"] = problem(403, "rejectedIdentifier", "not this name")
    code, out, err = await api.pyswarm("domain", "revoke", NAME)
    assert (code, out) == (1, "")
    assert "is not revoked, as it has no successor; renewal failed: the CA refused: rejectedIdentifier" in err
    assert (live.record(NAME).served, path.requests["revoke-cert"]) == (old, 0)

    path.faults = {"revoke-cert": problem(403, "unauthorized", "not today")}
    code, _, err = await api.pyswarm("domain", "revoke", NAME)
    assert code == 1
    assert "an earlier certificate is not revoked; not today" in err
    assert err.endswith("The swarm keeps trying.\n")

    path.faults.clear()
    assert (await api.pyswarm("domain", "revoke", NAME))[0] == 0
    assert ca.revocation_reason(old.chain) == KEY_COMPROMISE


async def test_the_command_says_what_it_cannot_revoke_and_its_advice_works(
    api: UserApi, live: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    old = live.record(NAME).issued
    await live.store.update(lambda tx: set_https(tx, replace(path.settings, acme_email="")))
    code, _, err = await api.pyswarm("domain", "revoke", "none.test", "shop.test", NAME)
    unknown, private, unordered = err.splitlines()
    assert code == 1
    assert unknown.endswith("domain none.test not found")
    assert "shop.test has no certificate from an ACME CA to revoke" in private
    assert "needs a successor first" in unordered
    assert unordered.endswith(f"'pyswarm domain renew {NAME}'")
    assert live.record(NAME).revocable == ()

    await api.pyswarm("domain", "renew", NAME)
    assert (await api.pyswarm("domain", "revoke", NAME))[0] == 0
    assert ca.revocation_reason(old.chain) == KEY_COMPROMISE


async def test_only_an_admin_may_revoke(api: UserApi, live: CertificateSwarm) -> None:
    async def revoke_as(role: str) -> int:
        folder = await api.new_user(role, role)
        env = {"DOCKER_HOST": f"tcp://{LOOPBACK}:{api.port}", "DOCKER_CERT_PATH": str(folder)}
        return (await run("pyswarm", "domain", "revoke", NAME, DOCKER_TLS_VERIFY="1", **env))[0]

    before = live.record(NAME)
    assert await revoke_as("operator") == 1
    assert live.record(NAME) == before
    assert await revoke_as("admin") == 0


async def test_a_certificate_that_a_host_still_serves_is_not_revoked(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    swarm.stuck_on = swarm.record(NAME).issued
    old = await request(swarm)
    await failed(swarm)
    assert (path.requests["revoke-cert"], ca.revocation_reason(old.chain)) == (0, None)
    view, now = swarm.store.view, timestamp(swarm.clock.now())
    (reported,) = certificate_problems(view, now)
    assert (reported.id, reported.detail) == (f"domain/{NAME}/revocation", "it is still served by h1")
    (status,) = DomainStatuses(view, now).of(view.services.find("shop"))
    assert "an earlier certificate is not revoked" in [found.text for found in status.problems]

    swarm.stuck_on = None
    await swarm.skip_to(swarm.record(NAME).revocable[0].failure.retry_at)
    await finished(swarm)
    assert ca.revocation_reason(old.chain) == KEY_COMPROMISE
    assert list(certificate_problems(swarm.store.view, now)) == []


async def test_a_new_leader_completes_a_revocation_whose_answer_was_lost(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    path.faults["revoke-cert"] = lose_answer
    old = await request(swarm)
    await failed(swarm)
    assert ca.revocation_reason(old.chain) == KEY_COMPROMISE
    path.faults.clear()
    await swarm.change_leader()
    await swarm.skip_to(swarm.record(NAME).revocable[0].failure.retry_at)
    await finished(swarm)
    assert path.requests["revoke-cert"] == 2


async def test_the_key_of_an_order_that_is_under_way_is_never_served(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    may_go_on = hold(path, "certZ")
    await swarm.request_renewal(NAME)
    order = await swarm.until(lambda: path.requests["certZ"] and swarm.record(NAME).order, "the CA has signed")
    old = await request(swarm)
    may_go_on.set()
    assert (await next_certificate(swarm, after=old)).key != order.key
    await finished(swarm)
    assert path.requests["revoke-cert"] == 2


async def test_the_certificate_of_a_removed_service_is_revoked_and_not_used_again(
    swarm: CertificateSwarm, ca: Pebble
) -> None:
    await swarm.remove("shop")
    old = await request(swarm)
    await swarm.until(lambda: NAME not in swarm.store.view.domain_certificates, "the record is deleted")
    assert ca.revocation_reason(old.chain) == KEY_COMPROMISE
    await swarm.create("shop", NAME)
    assert (await next_certificate(swarm)).key != old.key


async def test_after_the_command_the_old_account_key_orders_nothing_and_renewals_work(
    api: UserApi, live: CertificateSwarm, ca: Pebble
) -> None:
    old = keys_of(live)
    url = await account(ca, old)
    assert await asyncio.to_thread(order_with, ca, old.acme_account_key, NAME), "a copy of the key is enough"

    assert (await api.pyswarm("domain", "revoke", NAME))[0] == 0
    assert (await account(ca, old), await account(ca, keys_of(live))) == (None, url)
    assert (keys_of(live).former_account_keys, keys_of(live).ca_key) == ((), old.ca_key)
    with pytest.raises(AcmeError, match="key authorization"):
        await asyncio.to_thread(order_with, ca, old.acme_account_key, NAME)

    successor = live.record(NAME).issued
    await api.pyswarm("domain", "renew", NAME)
    await eventually(lambda: live.record(NAME).issued != successor, "the certificate is renewed")


@pytest.mark.parametrize("has_arrived", [False, True])
@pytest.mark.parametrize("is_repeated", [False, True])
async def test_the_account_outlasts_an_election_and_another_request_during_its_key_change(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble, has_arrived: bool, is_repeated: bool
) -> None:
    async def interrupt(request: web.Request, forward: Forward) -> web.Response:
        if has_arrived:
            await forward()
        del path.faults[KEY_CHANGE]
        return await hang(request, forward)

    old = keys_of(swarm)
    url, path.faults[KEY_CHANGE] = await account(ca, old), interrupt
    await request(swarm)
    await swarm.until(lambda: not path.faults, "the leader asks for the change")
    await swarm.stop()
    if has_arrived:
        with session(ca, old.acme_account_key) as other:
            other.log_in()  # which opens another account with the old key
    if is_repeated:
        await request(swarm)
    await swarm.change_leader()
    await finished(swarm)
    assert (await account(ca, keys_of(swarm)), keys_of(swarm).former_account_keys) == (url, ())
    assert await account(ca, old) != url


async def test_a_key_that_is_replaced_while_the_ca_learns_it_is_kept(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    url, may_go_on = await account(ca, keys_of(swarm)), hold(path, KEY_CHANGE)
    await request(swarm)
    await swarm.until(lambda: path.requests[KEY_CHANGE], "the leader asks for the change")
    await request(swarm)
    may_go_on.set()
    await finished(swarm)
    assert await account(ca, keys_of(swarm)) == url


@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        ("sign-me-up", problem(500, "serverInternal")),
        (KEY_CHANGE, problem(429, "rateLimited")),
        (KEY_CHANGE, answer(403, "{}")),
        (KEY_CHANGE, lose_answer),
    ],
    ids=["lookup", "rate limit", "gateway", "lost answer"],
)
async def test_a_passing_failure_of_the_key_change_does_not_cost_the_account(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble, kind: str, fault: Fault
) -> None:
    url, path.faults[kind] = await account(ca, keys_of(swarm)), fault
    await request(swarm)
    failure = await swarm.until(lambda: swarm.record(NAME).failure, "the change fails")
    path.faults.clear()
    await swarm.skip_to(failure.retry_at)
    await finished(swarm)
    assert await account(ca, keys_of(swarm)) == url


async def test_no_order_is_made_while_the_ca_may_still_know_the_old_key(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    times_s = {}

    def noting(kind: str) -> Fault:
        async def note(_request: web.Request, forward: Forward) -> web.Response:
            reply = await forward()
            times_s.setdefault(kind, swarm.clock.now())
            return reply

        return note

    path.faults |= {kind: noting(kind) for kind in (KEY_CHANGE, "order-plz")}
    await request(swarm)
    await finished(swarm)
    assert times_s["order-plz"] - times_s[KEY_CHANGE] > 5


@pytest.mark.parametrize("cause", ["moved", "closed", "not offered", "not implemented", "refused"])
async def test_the_swarm_gets_a_new_account_if_the_key_cannot_be_changed(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble, cause: str
) -> None:
    old = keys_of(swarm)
    url = await account(ca, old)
    if cause == "moved":
        with session(ca, key_pem(new_key())) as other:
            assert other.replace_account_key(old.acme_account_key)
    elif cause == "closed":
        with session(ca, old.acme_account_key) as other:
            other._client.deactivate_registration(other._find_account())
    elif cause == "not offered":
        path.faults["dir"] = rewritten(
            lambda body: json.dumps(
                {key: to for key, to in json.loads(body).items() if key != "keyChange"}
            ).encode()
        )
    else:
        path.faults[KEY_CHANGE] = problem(501 if cause == "not implemented" else 400, "malformed")
    await request(swarm)
    await finished(swarm)
    assert await account(ca, old) is None
    assert await account(ca, keys_of(swarm)) not in (None, url)


async def test_without_a_successor_the_revocation_lasts_until_the_ca_has_the_new_key(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    await swarm.remove("shop")
    await swarm.configure(replace(path.settings, acme_email=""))
    old, path.faults[KEY_CHANGE] = keys_of(swarm), problem(500, "serverInternal")
    certificate = await request(swarm)
    await failed(swarm)
    assert ca.revocation_reason(certificate.chain) == KEY_COMPROMISE
    obstacle = why_not_revoked(swarm.record(NAME), None, [], timestamp(swarm.clock.now()))
    assert obstacle.text == "the CA still accepts the old key of the ACME account"
    path.faults.clear()
    await swarm.skip_to(obstacle.due)
    await swarm.until(lambda: NAME not in swarm.store.view.domain_certificates, "the record is deleted")
    assert await account(ca, old) is None


async def test_nothing_is_ordered_until_the_proxies_have_the_new_key(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    swarm.stale_thumbprint, end_s = keys_of(swarm).acme_thumbprint, swarm.clock.monotonic() + 5
    await request(swarm)
    await swarm.until(lambda: swarm.clock.monotonic() > end_s, "the leader waits")
    assert path.requests["order-plz"] == 1
    swarm.stale_thumbprint = ""
    await finished(swarm)
    assert path.requests["order-plz"] == 2


@pytest.mark.parametrize("kind", ["dir", "order-plz", "chalZ"])
async def test_another_names_order_that_is_under_way_does_not_fail_for_the_new_key(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble, kind: str
) -> None:
    other, old, may_go_on = "blog.example.org", keys_of(swarm), hold(path, kind)
    url = await account(ca, old)
    ca.resolve(other, LOOPBACK)
    await swarm.create("blog", other)
    await swarm.until(lambda: path.requests[kind], "the order is under way")
    await swarm.store.update(replace_account_key)
    may_go_on.set()
    await swarm.until(lambda: swarm.record(other).failure or swarm.record(other).issued.directory, "it ends")
    assert swarm.record(other).failure is None
    assert (await account(ca, old), await account(ca, keys_of(swarm))) == (None, url)
