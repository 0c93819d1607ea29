"""Certificates from a real ACME CA, pebble, with faults on the way to it and changes of the leader."""

import asyncio
import json
import threading
import time
from base64 import urlsafe_b64decode
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from email.utils import formatdate
from itertools import pairwise

import pytest
from acme.client import _renewal_info_path_component
from aiohttp import web
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store
from msgspec.structs import replace
from support.acme_faults import Forward, answer, hang, problem, rewritten, still_processing
from support.certificate_swarm import (
    DAY_S,
    LOOPBACK,
    CertificateSwarm,
    Fault,
    FaultyPath,
    answering_challenges,
    certificate_swarm,
    faulty_path,
)
from support.etcd_lab import free_port
from support.pebble import Pebble, pebble
from support.pki import Pki

from pyswarm.common.errors import Unavailable
from pyswarm.common.security.own_certificate import read_own_certificate
from pyswarm.common.types import HttpsSettings, timestamp
from pyswarm.common.types.domain_certificate import AcmeFailure, AcmeStep, CertifiedKey
from pyswarm.common.types.domain_status import DomainProblem
from pyswarm.manager.resources.domains import acme_client
from pyswarm.manager.resources.domains.loop import MAX_ACME_JOBS
from pyswarm.manager.resources.domains.served import served_pem
from pyswarm.manager.resources.domains.status import DomainStatuses

NAME = "shop.example.org"
#: Pebble's URLs in the order of their first use.
STEPS = {
    "dir": AcmeStep.DIRECTORY,
    "nonce-plz": AcmeStep.ACCOUNT,
    "sign-me-up": AcmeStep.ACCOUNT,
    "order-plz": AcmeStep.ORDER,
    "my-order": AcmeStep.ORDER,
    "authZ": AcmeStep.VALIDATION,
    "chalZ": AcmeStep.VALIDATION,
    "finalize-order": AcmeStep.FINALIZATION,
    "certZ": AcmeStep.DOWNLOAD,
}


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
async def swarm(path: FaultyPath, http_port: int) -> AsyncIterator[CertificateSwarm]:
    async with certificate_swarm(http_port) as made, answering_challenges(made):
        await made.configure(path.settings)
        yield made


async def issued(swarm: CertificateSwarm, name: str = NAME, after: CertifiedKey | None = None) -> CertifiedKey:
    """The name's next certificate from ACME."""

    def probe() -> CertifiedKey | None:
        found = swarm.record(name).issued
        return found if found and found.directory and found != after else None

    return await swarm.until(probe, f"{name} has a certificate")


async def failure(swarm: CertificateSwarm, name: str = NAME, after: AcmeFailure | None = None) -> AcmeFailure:
    """The name's next failure."""
    return await swarm.until(lambda: (found := swarm.record(name).failure) != after and found, "an attempt fails")


def explained(swarm: CertificateSwarm) -> DomainProblem:
    """What ``service why shop`` says about the certificate."""
    view = swarm.store.view
    (status,) = DomainStatuses(view, timestamp(swarm.clock.now())).of(view.services.find("shop"))
    return next(found for found in status.problems if found.due)


async def test_a_name_gets_a_trusted_certificate_and_keeps_it_when_its_service_is_created_again(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    await swarm.create("shop", NAME, "shop.test")
    assert swarm.record(NAME).served.issuer.startswith("pyswarm CA"), "the swarm's CA bridges the time"
    certificate = await issued(swarm)
    leaf, *intermediates = read_own_certificate(served_pem(swarm.record(NAME)), [NAME]).chain
    roots = Store(x509.load_pem_x509_certificates(ca.root_pem.encode()))
    PolicyBuilder().store(roots).build_server_verifier(x509.DNSName(NAME)).verify(leaf, intermediates)
    assert swarm.record("shop.test").served.issuer.startswith("pyswarm CA")

    await swarm.remove("shop")
    assert served_pem(swarm.record(NAME)) == b""
    await swarm.create("again", NAME)
    assert (swarm.record(NAME).served, path.requests["order-plz"]) == (certificate, 1)


async def test_a_certificate_is_renewed_with_a_third_of_its_time_left_and_on_request(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    await swarm.create("shop", NAME)
    first = await issued(swarm)
    assert (first.not_after - swarm.record(NAME).renew_at + timedelta(hours=1)).days == 30
    await swarm.stop()
    await swarm.skip_to(swarm.record(NAME).renew_at)
    await swarm.change_leader()
    second = await issued(swarm, after=first)
    await swarm.request_renewal(NAME)
    third = await issued(swarm, after=second)
    assert len({first.key, second.key, third.key}) == path.requests["order-plz"] == 3


async def test_after_an_error_at_each_step_the_same_order_goes_on(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    before, last = ca.issued, None
    path.faults = dict.fromkeys(STEPS, problem(500, "serverInternal", "out of\norder\x1b"))
    await swarm.create("shop", NAME)
    for kind, step in STEPS.items():
        last = await failure(swarm, after=last)
        assert (last.step, last.refusals) == (step, 0), kind
        assert last.detail == ("the CA answered with status 500" if kind == "nonce-plz" else "out of order")
        del path.faults[kind]
        await swarm.skip_to(last.retry_at)
    await issued(swarm)
    assert (swarm.record(NAME).failure, swarm.record(NAME).order) == (None, None)
    assert (path.requests["order-plz"], ca.issued - before) == (2, 1), "one failed, one succeeded"


async def test_a_change_of_leader_at_each_step_orders_no_second_certificate(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    before, lost = ca.issued, []

    async def lose_response(request: web.Request, forward: Forward) -> web.Response:
        await forward()
        lost.append(request.path.split("/")[1])
        return await hang(request, forward)

    path.faults = dict.fromkeys(STEPS, lose_response)
    await swarm.create("shop", NAME)
    for kind in STEPS:
        await swarm.until(lambda: kind in lost, f"the leader asks for {kind}")  # noqa: B023 - awaited at once
        del path.faults[kind]
        await swarm.change_leader()
    await issued(swarm)
    # The order whose URL was lost is never validated.
    assert (path.requests["order-plz"], path.requests["finalize-order"], ca.issued - before) == (2, 1, 1)


async def test_an_order_waits_until_it_is_stored(swarm: CertificateSwarm, path: FaultyPath) -> None:
    async def lose_quorum(_request: web.Request, forward: Forward) -> web.Response:
        swarm.proposer.fail = Unavailable("no quorum")
        return await forward()

    path.faults["order-plz"] = lose_quorum
    await swarm.create("shop", NAME)
    await swarm.until(lambda: swarm.proposer.fail, "the leader orders")
    end_s = swarm.clock.monotonic() + 3
    await swarm.until(lambda: swarm.clock.monotonic() > end_s, "the leader tries to store the order")
    assert path.requests["chalZ"] == 0
    swarm.proposer.fail = None
    await issued(swarm)
    assert path.requests["order-plz"] == 1


async def test_failed_validations_are_explained_and_retried(swarm: CertificateSwarm, ca: Pebble) -> None:
    name = "late.example.org"
    await swarm.create("late", name)
    unresolved = await failure(swarm, name)
    assert (unresolved.step, unresolved.refusals, swarm.record(name).order) == (AcmeStep.VALIDATION, 1, None)
    assert (unresolved.problem, name in unresolved.detail) == ("dns", True)

    await swarm.remove("late")
    await swarm.create("again", name)
    assert swarm.record(name).failure == unresolved, "creating the service again ends no backoff"

    ca.resolve(name, "127.0.0.2")
    await swarm.skip_to(unresolved.retry_at)
    closed = await failure(swarm, name, after=unresolved)
    assert (closed.problem, closed.address, closed.refusals) == ("connection", "127.0.0.2", 2)

    ca.resolve(name, LOOPBACK)
    await swarm.request_renewal(name)
    await issued(swarm, name)
    assert timestamp(swarm.clock.now()) < closed.retry_at


async def test_retry_after_holds_even_if_a_user_asks_for_a_renewal(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    path.faults["order-plz"] = problem(429, "rateLimited", "too many", **{"Retry-After": str(DAY_S)})
    await swarm.create("shop", NAME)
    limited = await failure(swarm)
    assert limited.problem == "rateLimited"
    assert (limited.blocked_until - limited.at).total_seconds() == pytest.approx(DAY_S, abs=5)
    path.faults.clear()
    await swarm.request_renewal(NAME)
    await swarm.skip_to(limited.blocked_until)
    await issued(swarm)
    assert path.requests["order-plz"] == 2


@pytest.fixture
def far_east() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("far_east")
async def test_retry_after_may_be_a_date_in_any_time_zone(swarm: CertificateSwarm, path: FaultyPath) -> None:
    date = formatdate(time.time() + 3600, usegmt=True)
    path.faults["order-plz"] = problem(429, "rateLimited", **{"Retry-After": date})
    await swarm.create("shop", NAME)
    limited = await failure(swarm)
    assert (limited.blocked_until - limited.at).total_seconds() == pytest.approx(3600, abs=120)


@pytest.mark.parametrize(
    ("kind", "fault", "cause"),
    [
        ("dir", answer(404, '{"message": "Not Found"}'), "/dir is not an ACME directory"),
        ("dir", answer(200, "{}"), "/dir is not an ACME directory"),
        ("dir", answer(502, '{"error": "bad gateway"}'), "unreachable or failed, at the directory step"),
        ("dir", answer(429, "slow down", **{"Retry-After": "1 Jan 99999 00:00"}), "the CA refused: rateLimited"),
        ("authZ", problem(403, "unauthorized", "the account is deactivated"), "the CA refused: unauthorized"),
        ("my-order", still_processing, "the CA has not finished the finalization yet"),
    ],
    ids=["wrong path", "other JSON", "gateway", "plain 429", "account", "slow"],
)
async def test_a_failure_is_explained_by_its_cause(
    swarm: CertificateSwarm, path: FaultyPath, kind: str, fault: Fault, cause: str
) -> None:
    path.faults[kind] = fault
    await swarm.create("shop", NAME)
    await failure(swarm)
    assert explained(swarm).text.endswith(cause)


async def test_a_ca_that_is_away_leaves_the_certificate_in_service_until_it_expires(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    async def reset(request: web.Request, _forward: Forward) -> web.Response:
        request.transport.abort()
        return web.Response()

    await swarm.create("shop", NAME)
    first = await issued(swarm)
    path.faults["dir"] = reset
    failures: list[AcmeFailure | None] = [None]
    for moment in (swarm.record(NAME).renew_at, first.not_after - timedelta(days=1), first.not_after):
        assert swarm.record(NAME).served == first
        await swarm.stop()
        await swarm.skip_to(moment)
        await swarm.change_leader()
        failures.append(await failure(swarm, after=failures[-1]))
    assert failures[-1].detail.startswith(f"cannot reach {path.url}/dir: ")
    assert all(a.retry_at - a.at < b.retry_at - b.at for a, b in pairwise(failures[1:]))
    assert swarm.record(NAME).served.issuer.startswith("pyswarm CA")

    path.faults.clear()
    await swarm.stop()
    # Pebble dates its certificates by the real clock.
    swarm.clock.set_back(60 * DAY_S)
    await swarm.request_renewal(NAME)
    await swarm.change_leader()
    await issued(swarm)


@pytest.mark.parametrize(
    "rest",
    [b"X-Slow: ", b"Content-Length: 99999\r\n\r\n", b"Connection: close\r\n\r\n"],
    ids=["headers", "body", "body without a length"],
)
async def test_a_response_that_trickles_times_out(
    swarm: CertificateSwarm, path: FaultyPath, monkeypatch: pytest.MonkeyPatch, rest: bytes
) -> None:
    async def trickle(request: web.Request, _forward: Forward) -> web.Response:
        request.transport.write(b"HTTP/1.1 200 OK\r\n" + rest)
        while request.transport is not None:
            request.transport.write(b"x")
            await asyncio.sleep(0.05)
        return web.Response()

    path.faults["sign-me-up"] = trickle  # all other orders wait for this request
    with monkeypatch.context() as patch:
        patch.setattr(acme_client, "REQUEST_TIMEOUT_S", 2)
        await swarm.create("shop", NAME)
        slow = await failure(swarm)
    assert (slow.step, slow.refusals) == (AcmeStep.ACCOUNT, 0)
    assert slow.detail == f"cannot reach {path.url}/dir: no complete response within 2 s"
    await swarm.until(lambda: all(each.name != "acme" for each in threading.enumerate()), "the thread ends")
    path.faults.clear()
    await swarm.skip_to(slow.retry_at)
    await issued(swarm)


@pytest.mark.parametrize("status", [200, 500])
async def test_a_response_has_a_size_limit(swarm: CertificateSwarm, path: FaultyPath, status: int) -> None:
    path.faults["dir"] = answer(status, " " * 2 * acme_client.MAX_RESPONSE_BYTES)
    await swarm.create("shop", NAME)
    assert "the response is larger than 1 MiB" in (await failure(swarm)).detail


async def test_a_compressed_response_is_not_expanded(swarm: CertificateSwarm, path: FaultyPath) -> None:
    async def compressed(_request: web.Request, forward: Forward) -> web.Response:
        response = await forward()
        response.enable_compression(web.ContentCoding.gzip)
        return response

    path.faults["dir"] = compressed
    await swarm.create("shop", NAME)
    assert (await failure(swarm)).step is AcmeStep.DIRECTORY


def record_orders(path: FaultyPath, refuse: Fault | None = None) -> list[tuple[str | None, int]]:
    """What each new order replaces, and its status. ``refuse`` answers those that replace something. Gives the
    directory of Debian 12's pebble, which ignores the field, the entry of a CA that knows it."""
    orders = []

    async def record(request: web.Request, forward: Forward) -> web.Response:
        replaces = json.loads(urlsafe_b64decode((await request.json())["payload"] + "==")).get("replaces")
        response = await (refuse(request, forward) if refuse and replaces else forward())
        orders.append((replaces, response.status))
        return response

    path.faults["order-plz"] = record
    path.faults["dir"] = rewritten(lambda body: json.dumps({"renewalInfo": path.url} | json.loads(body)).encode())
    return orders


async def test_a_renewal_names_the_certificate_that_it_replaces(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    orders = record_orders(path)
    await swarm.configure(replace(path.settings, acme_directory=ca.directory_url))
    await swarm.create("shop", NAME)
    of_another_ca = await issued(swarm)
    await swarm.configure(path.settings)
    first = await issued(swarm, after=of_another_ca)
    await swarm.request_renewal(NAME)
    await issued(swarm, after=first)
    certificate_id = _renewal_info_path_component(x509.load_pem_x509_certificate(first.chain))
    assert orders == [(None, 201), (certificate_id, 201)]


@pytest.mark.parametrize(
    ("status", "kind"),
    [(409, "alreadyReplaced"), (403, "unauthorized"), (404, "malformed"), (500, "serverInternal")],
)
async def test_a_renewal_goes_on_if_the_ca_refuses_to_replace(
    swarm: CertificateSwarm, path: FaultyPath, status: int, kind: str
) -> None:
    orders = record_orders(path, problem(status, kind))
    await swarm.create("shop", NAME)
    first = await issued(swarm)
    await swarm.request_renewal(NAME)
    await issued(swarm, after=first)
    assert [answered for _, answered in orders] == [201, status, 201]


async def test_a_renewal_that_meets_a_rate_limit_waits(swarm: CertificateSwarm, path: FaultyPath) -> None:
    orders = record_orders(path, problem(429, "rateLimited"))
    await swarm.create("shop", NAME)
    await issued(swarm)
    await swarm.request_renewal(NAME)
    assert (await failure(swarm)).problem == "rateLimited"
    assert [answered for _, answered in orders] == [201, 429]


async def test_a_rate_limit_does_not_end_the_order(swarm: CertificateSwarm, path: FaultyPath) -> None:
    path.faults["my-order"] = problem(429, "rateLimited")
    await swarm.create("shop", NAME)
    limited = await failure(swarm)
    path.faults.clear()
    await swarm.skip_to(limited.retry_at)
    await issued(swarm)
    assert path.requests["order-plz"] == 1


async def test_an_order_that_the_ca_has_forgotten_is_replaced(swarm: CertificateSwarm, path: FaultyPath) -> None:
    path.faults["my-order"] = problem(404, "malformed")
    await swarm.create("shop", NAME)
    forgotten = await failure(swarm)
    path.faults.clear()
    await swarm.skip_to(forgotten.retry_at)
    await issued(swarm)
    assert path.requests["order-plz"] == 2


@pytest.mark.parametrize(
    ("kind", "change", "detail"),
    [
        ("dir", lambda _: b"<html>a captive portal</html>", "not valid ACME"),
        ("my-order", lambda _: b'{"status": 7}', "not valid ACME"),
        ("certZ", lambda _: b"no certificate", "not valid ACME"),
        ("certZ", lambda _: Pki().identity("worker").cert_pem, "for another key or name"),
        ("certZ", lambda chain: chain * 20, "chain has more than"),
    ],
)
async def test_a_wrong_answer_is_a_failure_and_never_served(
    swarm: CertificateSwarm, path: FaultyPath, kind: str, change: Callable[[bytes], bytes], detail: str
) -> None:
    path.faults[kind] = rewritten(change)
    await swarm.create("shop", NAME)
    assert detail in (await failure(swarm)).detail
    assert swarm.record(NAME).served.issuer.startswith("pyswarm CA")


async def test_the_ca_is_verified_and_new_settings_end_the_backoff(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    await swarm.configure(replace(path.settings, acme_ca=""))
    await swarm.create("shop", NAME)
    untrusted = await failure(swarm)
    assert (untrusted.detail, path.requests) == (f"{path.url}/dir: unable to get local issuer certificate", {})
    assert explained(swarm).text == "the TLS certificate of the CA's server is not trusted"
    assert "--acme-ca FILE" in explained(swarm).hint
    await swarm.configure(path.settings)
    await issued(swarm)
    assert timestamp(swarm.clock.now()) < untrusted.retry_at


async def test_another_directory_brings_a_new_certificate_and_another_email_updates_the_account(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    await swarm.configure(replace(path.settings, acme_directory=ca.directory_url))
    await swarm.create("shop", NAME)
    first, accounts = await issued(swarm), []
    path.faults["my-account"] = rewritten(lambda body: accounts.append(json.loads(body)) or body)
    await swarm.configure(replace(path.settings, acme_email="new@example.org"))
    assert swarm.record(NAME).served == first
    assert (await issued(swarm, after=first)).directory == path.settings.acme_directory
    assert [account["contact"] for account in accounts] == [["mailto:new@example.org"]]


async def test_without_consent_the_ca_is_left_alone_and_its_certificate_stays_to_its_end(
    swarm: CertificateSwarm, path: FaultyPath
) -> None:
    await swarm.create("shop", NAME)
    first = await issued(swarm)
    path.faults["my-order"] = hang
    await swarm.request_renewal(NAME)
    await swarm.until(lambda: swarm.record(NAME).order, "a renewal is under way")
    await swarm.configure(HttpsSettings())
    assert (swarm.record(NAME).served, swarm.record(NAME).order) == (first, None)
    assert not [task for task in asyncio.all_tasks() if task.get_name() == f"certificates.{NAME}"]


async def test_the_cas_renewal_window_is_followed(swarm: CertificateSwarm, path: FaultyPath) -> None:
    """Debian 12's pebble has no renewal information of its own."""

    async def renew_now(_request: web.Request, _forward: Forward) -> web.Response:
        window = {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}
        return web.json_response({"suggestedWindow": window})

    path.faults["dir"] = rewritten(
        lambda body: json.dumps(json.loads(body) | {"renewalInfo": f"{path.url}/ari"}).encode()
    )
    path.faults["ari"] = renew_now
    await swarm.create("shop", NAME)
    first = await issued(swarm)
    await swarm.skip_to(swarm.record(NAME).renewal_info_at)
    await issued(swarm, after=first)
    assert (path.requests["ari"], path.requests["order-plz"]) == (1, 2)


async def test_nothing_is_ordered_before_a_proxy_answers(swarm: CertificateSwarm, path: FaultyPath) -> None:
    swarm.proxy_knows_names = False
    await swarm.create("shop", NAME)
    waiting = await failure(swarm)
    assert (waiting.step, path.requests) == (AcmeStep.PROXY, {})
    assert waiting.detail == f"no proxy answers on port {swarm.http_port} of h1"
    swarm.proxy_knows_names = True
    await swarm.skip_to(waiting.retry_at)
    await issued(swarm)


async def test_many_names_are_ordered_a_few_at_a_time_and_served_meanwhile(
    swarm: CertificateSwarm, path: FaultyPath, ca: Pebble
) -> None:
    names, is_open = [f"n{number}.example.org" for number in range(MAX_ACME_JOBS + 2)], asyncio.Event()

    async def hold(_request: web.Request, forward: Forward) -> web.Response:
        await is_open.wait()
        return await forward()

    for name in names:
        ca.resolve(name, LOOPBACK)
    path.faults["order-plz"] = hold
    await swarm.create("many", *names)
    await swarm.until(lambda: path.requests["order-plz"] >= MAX_ACME_JOBS, "orders are under way")
    assert path.requests["dir"] == MAX_ACME_JOBS
    assert all(swarm.record(name).served for name in names)
    is_open.set()
    for name in names:
        await issued(swarm, name)
    assert path.requests["order-plz"] == len(names)
