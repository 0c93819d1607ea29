"""The providers, against BIND and against mocks of the APIs of Cloudflare and Hetzner."""

import asyncio
import pkgutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.bind import SECRET, ZONE, bind
from support.dns_providers import NAMESERVER, READ_ONLY_TOKEN, TOKEN, Cloudflare, FakeApi, Hetzner, serving

from pyswarm.common.domains.dns_providers import DNS_PROVIDERS
from pyswarm.manager.resources.zones import child, providers
from pyswarm.manager.resources.zones.child_calls import ask_provider
from pyswarm.manager.resources.zones.protocol import (
    ProviderCredentials,
    RecordChange,
    RecordSet,
    ZoneReply,
    ZoneRequest,
)
from pyswarm.manager.resources.zones.providers import hetzner as hetzner_provider

SHOP, NEW, CHALLENGE = f"shop.{ZONE}", f"new.{ZONE}", f"_acme-challenge.{ZONE}"
H1, H2, H3, H4 = (f"192.0.2.{number}" for number in (1, 2, 3, 4))


@pytest.fixture
async def cloudflare() -> AsyncIterator[Cloudflare]:
    async with serving(Cloudflare()) as running:
        yield running


@pytest.fixture
async def hetzner(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hetzner]:
    """Actions and the pauses between polls both take a twentieth of their time."""
    monkeypatch.setattr(hetzner_provider, "POLL_INTERVAL_S", hetzner_provider.POLL_INTERVAL_S / 20)
    async with serving(Hetzner()) as running:
        running.action_s /= 20
        yield running


@pytest.fixture(params=["cloudflare", "hetzner"])
def api(request: pytest.FixtureRequest, cloudflare: Cloudflare, hetzner: Hetzner) -> FakeApi:
    return cloudflare if request.param == "cloudflare" else hetzner


def request_to(api: FakeApi, *changes: RecordChange) -> ZoneRequest:
    return ZoneRequest(ZONE, type(api).__name__.lower(), ProviderCredentials(TOKEN), api.url, changes=changes)


async def handle(request: ZoneRequest) -> ZoneReply:
    """Does the work of the child process in a thread."""
    return await asyncio.to_thread(child.handle, request)


def reasons(reply: ZoneReply) -> dict[str, str]:
    assert reply.error == ""
    return {failure.name: failure.reason for failure in reply.failures}


def writes(api: FakeApi) -> list[str]:
    return [method for method, _ in api.log if method != "GET"]


def test_each_row_of_the_table_has_its_module() -> None:
    assert {module.name for module in pkgutil.iter_modules(providers.__path__)} == {*DNS_PROVIDERS, "interface"}


async def test_the_child_process_reads_a_zone(api: FakeApi) -> None:
    api.add(SHOP, "MX", "mail")
    assert RecordSet(SHOP, "MX", ("mail",), 3600) in (await ask_provider(request_to(api))).records


async def test_only_the_given_record_sets_change(api: FakeApi) -> None:
    for number in range(120):
        api.add(f"other{number}.{ZONE}", "A", "203.0.113.1")
    api.add(SHOP, "TXT", '"mine"')
    foreign = dict(api.records)
    api.add(SHOP, "A", H1)
    api.add(SHOP, "A", H2)
    api.add(ZONE, "A", H1)
    api.add(f"old.{ZONE}", "A", H1)
    api.add(CHALLENGE, "TXT", '"theirs"')

    changes = (
        RecordChange(SHOP, "A", (H1, H2), (H2, H3)),
        RecordChange(f"old.{ZONE}", "A", (H1,), ()),
        RecordChange(ZONE, "A", (H1,), (H2, H3)),
        RecordChange(f"*.{ZONE}", "A", (), (H2,)),
        RecordChange(CHALLENGE, "TXT", ("theirs",), ("ours", "theirs")),
    )
    reply = await handle(request_to(api, *changes))
    assert RecordSet(f"other119.{ZONE}", "A", ("203.0.113.1",), 3600) in reply.records
    assert (reply.nameservers, reply.failures) == ((NAMESERVER,), ())
    assert [tuple(api.values(change.name)) for change in changes[:-1]] == [change.after for change in changes[:-1]]
    assert api.values(CHALLENGE, "TXT") == ['"ours"', '"theirs"']
    assert foreign.items() <= api.records.items()
    assert {record["ttl"] for record in api.records.values() if record["content"] in (H2, H3)} == {60}


async def test_nothing_changes_without_a_read_that_agrees(api: FakeApi) -> None:
    api.add(SHOP, "A", "203.0.113.1")
    request = request_to(api, RecordChange(SHOP, "A", (), (H1,)))
    assert reasons(await handle(request)) == {SHOP: "somebody else changed them at the same time"}
    assert "no such zone" in (await handle(replace(request, zone="example.net"))).error
    api.fails_to_list = True
    assert "internal error" in (await handle(request)).error
    assert writes(api) == []


async def test_a_token_that_only_reads_is_not_tried_for_every_name(api: FakeApi) -> None:
    changes = [RecordChange(f"app{number}.{ZONE}", "A", (), (H1,)) for number in range(100)]
    reply = await handle(replace(request_to(api, *changes), credentials=ProviderCredentials(READ_ONLY_TOKEN)))
    assert "Authentication error" in reply.error or "token_readonly" in reply.error
    assert len(writes(api)) < 50


async def test_cloudflare_removes_a_host_from_a_zone_that_is_over_its_quota(cloudflare: Cloudflare) -> None:
    for number in range(cloudflare.max_records):
        cloudflare.add(f"other{number}.{ZONE}", "A", "203.0.113.1")
    cloudflare.add(SHOP, "A", H1)
    cloudflare.add(SHOP, "A", H2)
    cloudflare.add(ZONE, "A", H2)
    changes = (
        RecordChange(NEW, "A", (), (H1,)),
        RecordChange(SHOP, "A", (H1, H2), (H1, H3)),
        RecordChange(ZONE, "A", (H2,), (H1,)),
    )
    reply = await handle(request_to(cloudflare, *changes))
    assert reasons(reply) == dict.fromkeys((NEW, SHOP), "Record quota exceeded. (HTTP 400)")
    assert [cloudflare.values(name) for name in (NEW, SHOP, ZONE)] == [[], [H1], [H1]]


async def test_removals_come_before_cloudflares_rate_limit(cloudflare: Cloudflare) -> None:
    cloudflare.add(SHOP, "A", H1, ttl=60)
    cloudflare.add(SHOP, "A", H2, ttl=60)
    cloudflare.max_requests = 20
    additions = [RecordChange(f"app{number}.{ZONE}", "A", (), (H1,)) for number in range(100)]
    reply = await handle(request_to(cloudflare, *additions, RecordChange(SHOP, "A", (H1, H2), (H1,))))
    assert ("HTTP 429" in reply.error, cloudflare.values(SHOP)) == (True, [H1])


async def test_cloudflare_keeps_records_proxied_and_their_comments(cloudflare: Cloudflare) -> None:
    cloudflare.add(SHOP, "A", H1, ttl=1, proxied=False, comment="mine")
    cloudflare.add(SHOP, "A", H2, ttl=1, proxied=True, comment="mine")
    changes = (
        RecordChange(SHOP, "A", (H1, H2), (H3, H4, "192.0.2.5"), is_proxied=True),
        RecordChange(NEW, "A", (), ("10.0.0.1",), is_proxied=True),
    )
    reply = await handle(request_to(cloudflare, *changes))
    assert reply.records == (RecordSet(SHOP, "A", (H1, H2), 300, is_proxied=True),)
    assert "not allowed for a proxied record" in reasons(reply)[NEW]
    assert [(record["proxied"], record["comment"]) for record in cloudflare.records.values()] == [
        (True, "mine")
    ] * 3


async def test_cloudflares_names_and_aliases_are_read_in_its_notation(cloudflare: Cloudflare) -> None:
    cloudflare.zone_name = "bücher.example"
    cloudflare.add("www.bücher.example", "CNAME", "Bücher.example")
    cloudflare.add("bücher.example", "CNAME", "pages.example.net")
    zone = "xn--bcher-kva.example"
    reply = await handle(replace(request_to(cloudflare), zone=zone))
    assert {record.name: record.values for record in reply.records} == {
        f"www.{zone}": (zone,),
        zone: ("pages.example.net",),
    }


@pytest.mark.parametrize(
    ("written", "target"), [("@", ZONE), ("shop", SHOP), (f"Shop.{ZONE}.", SHOP), (SHOP, f"{SHOP}.{ZONE}")]
)
async def test_hetzners_aliases_are_read_as_in_a_zone_file(hetzner: Hetzner, written: str, target: str) -> None:
    hetzner.add(f"www.{ZONE}", "CNAME", written)
    assert RecordSet(f"www.{ZONE}", "CNAME", (target,), 3600) in (await handle(request_to(hetzner))).records


async def test_hetzners_actions_run_together_and_fail_alone(hetzner: Hetzner) -> None:
    names = [f"app{number}.{ZONE}" for number in range(12)]
    for name in names:
        hetzner.add(name, "A", H1, ttl=60)
        hetzner.add(name, "A", H2, ttl=60)
    hetzner.protected, hetzner.failing, hetzner.action_s = {names[0]}, {names[1]}, 1.0
    reply = await handle(request_to(hetzner, *(RecordChange(name, "A", (H1, H2), (H1,)) for name in names)))
    assert reasons(reply) == {names[0]: "the RRSet is protected (protected)", names[1]: "Action failed"}
    assert [name for name in names if H2 in hetzner.values(name)] == names[:2]
    assert hetzner.most_actions_at_once > 4
    polls_while_waiting = hetzner.action_s / hetzner_provider.POLL_INTERVAL_S
    assert len(hetzner.log) <= 2 + 2 * len(names) + polls_while_waiting


async def test_an_action_that_does_not_end_is_a_failure(hetzner: Hetzner, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hetzner_provider, "ACTION_TIMEOUT_S", 0.2)
    hetzner.action_s = 3600
    reply = await handle(request_to(hetzner, RecordChange(NEW, "A", (), (H1,))))
    assert "has not finished" in reasons(reply)[NEW]


async def test_hetzners_rate_limit_is_waited_out(hetzner: Hetzner) -> None:
    hetzner.requests_left = 1
    assert (await handle(request_to(hetzner))).nameservers == (NAMESERVER,)


async def test_bind_removes_a_host_although_it_refuses_other_changes(tmp_path: Path) -> None:
    policy = f"deny swarm name {NEW}. A; grant swarm zonesub A TXT DNAME;"
    with bind(tmp_path, policy=policy) as server:
        server.update(
            f"add {SHOP} 3600 A {H1}",
            f"add {SHOP} 3600 A {H2}",
            f"add Old.{ZONE} 60 DNAME Example.NET.",
            rf'add {CHALLENGE} 60 TXT "gr\252n" "two"',
        )
        request = ZoneRequest(
            ZONE, "rfc2136", ProviderCredentials(SECRET, "swarm", "hmac-sha256"), server.host, server.port
        )
        records = {(record.name, record.type): record.values for record in (await handle(request)).records}
        assert records[f"old.{ZONE}", "DNAME"] == ("example.net",)
        theirs = records[CHALLENGE, "TXT"]
        changes = (
            RecordChange(NEW, "A", (), (H1,)),
            RecordChange(SHOP, "A", (H1, H2), (H1, H3)),
            RecordChange(CHALLENGE, "TXT", theirs, (*theirs, "ours")),
        )
        reply = await handle(replace(request, changes=changes))
        assert reasons(reply) == {NEW: "the server answered the update with REFUSED"}
        assert {line for line in server.records() if line.startswith(SHOP)} == {
            f"{SHOP}. 60 A {addr}" for addr in (H1, H3)
        }
        assert server.lookup(CHALLENGE, "TXT") == {r'"gr\252n" "two"', '"ours"'}
