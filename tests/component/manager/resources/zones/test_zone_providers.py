"""The child process against stand-ins for the APIs of Cloudflare and Hetzner."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.bind import ZONE
from support.dns_providers import TOKEN, Cloudflare, FakeApi, Hetzner, serving

from pyswarm.common.errors import Unavailable
from pyswarm.manager.resources.zones.protocol import Change, Credentials, RecordSet, Request
from pyswarm.manager.resources.zones.provider import ask_provider

SHOP, CHALLENGE = f"shop.{ZONE}", f"_acme-challenge.{ZONE}"
H1, H2 = "192.0.2.1", "192.0.2.2"


@pytest.fixture(params=[Cloudflare, Hetzner])
async def api(request: pytest.FixtureRequest) -> AsyncIterator[FakeApi]:
    async with serving(request.param()) as running:
        yield running


def asking(api: FakeApi, *changes: Change) -> Request:
    return Request(ZONE, type(api).__name__.lower(), Credentials(TOKEN), api.url, changes=changes)


async def test_only_the_given_record_sets_change(api: FakeApi) -> None:
    for number in range(120):
        api.add(f"other{number}.{ZONE}", "A", "203.0.113.1")
    api.add(SHOP, "TXT", '"mine"')
    foreign = dict(api.records)
    for addr in (H1, H2):
        api.add(SHOP, "A", addr, proxied=True)
    api.add(ZONE, "A", H1, ttl=1)
    api.add(f"old.{ZONE}", "A", H1)
    api.add(CHALLENGE, "TXT", '"theirs"')

    reply = await ask_provider(
        asking(
            api,
            Change(SHOP, "A", (H1, H2), (H2,)),
            Change(f"old.{ZONE}", "A", (H1,), ()),
            Change(ZONE, "A", (H1,), (H1, H2)),
            Change(f"*.{ZONE}", "A", (), (H2,)),
            Change(CHALLENGE, "TXT", ("theirs",), ("ours", "theirs")),
        )
    )
    assert RecordSet(f"other119.{ZONE}", "A", ("203.0.113.1",), 3600) in reply.records
    assert reply.nameservers == ("ns.provider.invalid",)
    assert [api.values(name) for name in (SHOP, f"old.{ZONE}", ZONE, f"*.{ZONE}")] == [[H2], [], [H1, H2], [H2]]
    assert api.values(CHALLENGE, "TXT") == ['"ours"', '"theirs"']
    assert foreign.items() <= api.records.items()
    added = [each for each in api.records.values() if each["type"] == "A" and each["content"] == H2]
    if isinstance(api, Cloudflare):
        assert {each["name"] for each in added if each["proxied"]} == {SHOP}
    assert {each["ttl"] for each in added if not each.get("proxied")} == {60}


async def test_nothing_changes_without_a_read_that_agrees(api: FakeApi) -> None:
    api.add(SHOP, "A", "203.0.113.1")
    before, request = dict(api.records), asking(api, Change(SHOP, "A", (), (H1,)))
    with pytest.raises(Unavailable, match="changed by somebody else"):
        await ask_provider(request)
    with pytest.raises(Unavailable, match="no such zone"):
        await ask_provider(replace(request, zone="example.net", changes=()))
    api.fails_to_list = True
    with pytest.raises(Unavailable, match=r"(?i)internal"):
        await ask_provider(request)
    assert api.records == before
