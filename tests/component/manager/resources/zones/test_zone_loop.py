"""Which hosts a zone's records name, and when."""

from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from support.bind import ZONE
from support.state_objects import add
from support.zone_swarm import ZoneSwarm, host, zone_objects, zone_swarm

from pyswarm.common.types import NodeAvailability, NodeDescription, NodeSpec, NodeState
from pyswarm.common.types.domain_certificate import AcmeOrder, CertifiedKey, DomainCertificate
from pyswarm.manager.monitoring.status.zones import zone_problems
from pyswarm.manager.resources.domains.dns_challenge import uses_dns
from pyswarm.manager.resources.zones.hosts import ADD_AFTER_S, DROP_AFTER_S
from pyswarm.manager.resources.zones.loop import CHECK_INTERVAL_S, CONFLICT_INTERVAL_S, KEEP_UNUSED_S

SHOP, WWW = f"shop.{ZONE}", f"www.{ZONE}"
SPEC = host(2).spec


@pytest.fixture
async def swarm() -> AsyncIterator[ZoneSwarm]:
    async with zone_swarm() as running:
        await running.deploy(SHOP)
        assert running.hosts(SHOP) == [1, 2, 3]
        yield running


async def test_a_dead_host_is_dropped_and_returns_once_it_stays_up(swarm: ZoneSwarm) -> None:
    await swarm.turn(NodeState.DOWN, "h2")
    await swarm.wait(DROP_AFTER_S - 1)
    assert swarm.hosts(SHOP) == [1, 2, 3]
    await swarm.wait(1)
    for _ in range(3):
        await swarm.turn(NodeState.READY, "h2")
        await swarm.wait(ADD_AFTER_S - 1)
        assert swarm.hosts(SHOP) == [1, 3]
        await swarm.turn(NodeState.DOWN, "h2")
    await swarm.turn(NodeState.READY, "h2")
    await swarm.wait(ADD_AFTER_S)
    assert swarm.hosts(SHOP) == [1, 2, 3]


async def test_a_host_whose_proxy_fails_is_dropped(swarm: ZoneSwarm) -> None:
    await swarm.change("h2", description=NodeDescription(proxy_error="port 80 is in use"))
    await swarm.wait(DROP_AFTER_S)
    assert swarm.hosts(SHOP) == [1, 3]


@pytest.mark.parametrize(
    "fields",
    [
        {"availability": NodeAvailability.DRAIN},
        {"labels": SPEC.labels | {"pyswarm.dns": "false"}},
        {"labels": SPEC.labels | {"pyswarm.proxy": "false"}},
    ],
)
async def test_a_host_is_withdrawn_at_once_and_clients_see_since_when(swarm: ZoneSwarm, fields: Any) -> None:
    await swarm.wait(ADD_AFTER_S)
    await swarm.change("h2", spec=replace(SPEC, **fields))
    withdrawn_s = swarm.clock.now()
    await swarm.wait(10)
    await swarm.change_leader()
    shown = swarm.shown("h2")
    assert shown.withdrawn_at is not None
    assert (shown.published, shown.withdrawn_at.timestamp(), shown.cached_for_s) == (False, withdrawn_s, 50)
    assert swarm.hosts(SHOP) == [1, 3]
    await swarm.wait(ADD_AFTER_S)
    await swarm.change("h2", spec=SPEC)
    assert (swarm.hosts(SHOP), swarm.shown("h2").published, swarm.zone.withdrawals) == ([1, 2, 3], True, ())


async def test_the_long_ttl_of_an_adopted_name_is_awaited(swarm: ZoneSwarm) -> None:
    swarm.put(WWW, "A", "192.0.2.1", "192.0.2.2", "192.0.2.3")
    await swarm.deploy(WWW)
    assert swarm.records[WWW, "A"].ttl_s == 60
    await swarm.wait(100)
    await swarm.change("h2", spec=replace(SPEC, availability=NodeAvailability.DRAIN))
    assert swarm.shown("h2").cached_for_s == 3500


async def test_a_ttl_that_was_raised_is_lowered_again_unless_it_is_the_providers_own(swarm: ZoneSwarm) -> None:
    for is_proxied, afterwards_s in ((False, 60), (True, 300)):
        swarm.put(SHOP, "A", *swarm.records[SHOP, "A"].values, ttl_s=300, is_proxied=is_proxied)
        await swarm.wait(CHECK_INTERVAL_S)
        assert swarm.records[SHOP, "A"].ttl_s == afterwards_s


async def test_the_last_address_stays_until_another_host_is_healthy(swarm: ZoneSwarm) -> None:
    for node_id in ("h1", "h2", "h3"):
        await swarm.turn(NodeState.DOWN, node_id)
        await swarm.wait(DROP_AFTER_S)
    assert (swarm.hosts(SHOP), swarm.shown("h3").last) == ([3], True)
    await swarm.turn(NodeState.READY, "h1")
    assert swarm.hosts(SHOP) == [1]


async def test_an_election_and_other_deployments_change_nothing(swarm: ZoneSwarm) -> None:
    await swarm.turn(NodeState.UNKNOWN, "h1", "h2", "h3")
    await swarm.change_leader()
    swarm.requests.clear()
    await swarm.turn(NodeState.READY, "h1")
    await swarm.deploy("shop.example.net", "notexample.org")
    await swarm.wait(CHECK_INTERVAL_S - 1)
    assert (swarm.hosts(SHOP), swarm.requests) == ([1, 2, 3], [])


async def test_an_address_is_removed_after_its_node_although_its_write_seemed_to_fail(swarm: ZoneSwarm) -> None:
    swarm.loses_answers = True
    await swarm.change("h2", spec=NodeSpec(labels={"pyswarm.public-addr": "192.0.2.22"}))
    await swarm.stop()
    await swarm.change_leader()
    await swarm.wait(ADD_AFTER_S)
    await swarm.stop()
    assert swarm.hosts(SHOP) == [1, 3, 22]
    await swarm.remove("node", "h2")
    await swarm.change_leader()
    assert swarm.hosts(SHOP) == [1, 3]


async def test_a_provider_that_is_down_is_reported_and_tried_again(swarm: ZoneSwarm) -> None:
    swarm.is_down = True
    swarm.requests.clear()
    await swarm.remove("node", "h2")
    await swarm.wait(600)
    assert [each.detail for each in zone_problems(swarm.store.view)] == ["connection refused"]
    assert (len(swarm.requests) < 20, any(each.changes for each in swarm.requests)) == (True, False)
    swarm.is_down = False
    await swarm.wait(60)
    assert (swarm.hosts(SHOP), swarm.zone.error) == ([1, 3], "")


async def test_an_unused_name_loses_only_our_addresses_and_only_later(swarm: ZoneSwarm) -> None:
    swarm.put(SHOP, "A", *swarm.records[SHOP, "A"].values, "203.0.113.99")
    await swarm.remove("node", "h2")
    assert (swarm.hosts(SHOP), swarm.zone.conflicts) == ([1, 3, 99], {SHOP: "A 203.0.113.99"})
    await swarm.remove("service", SHOP)
    await swarm.wait(KEEP_UNUSED_S - 1)
    assert swarm.hosts(SHOP) == [1, 3, 99]
    await swarm.wait(1)
    assert (swarm.hosts(SHOP), swarm.zone.addrs, swarm.zone.conflicts) == ([99], {}, {})


@pytest.mark.parametrize(
    ("name", "kind", "values"),
    [
        (f"a.{WWW}", "A", ["203.0.113.9"]),
        (f"a.{WWW}", "A", ["192.0.2.1", "203.0.113.9"]),
        (f"a.{WWW}", "AAAA", ["2001:db8::9"]),
        (f"a.{WWW}", "CNAME", ["example.net"]),
        (WWW, "NS", ["ns.example.net"]),
    ],
)
async def test_a_name_that_points_elsewhere_is_left_until_it_is_free(
    swarm: ZoneSwarm, name: str, kind: str, values: list[str]
) -> None:
    swarm.put(name, kind, *values)
    before = dict(swarm.records)
    await swarm.deploy(f"a.{WWW}")
    assert (swarm.records, swarm.zone.conflicts) == (before, {f"a.{WWW}": f"{kind} {values[-1]}"})
    swarm.put(name, kind)
    await swarm.wait(CONFLICT_INTERVAL_S)
    assert (swarm.hosts(f"a.{WWW}"), swarm.zone.conflicts) == ([1, 2, 3], {})


async def test_an_alias_of_one_of_our_names_is_no_conflict(swarm: ZoneSwarm) -> None:
    swarm.put(WWW, "CNAME", SHOP)
    await swarm.deploy(WWW)
    assert (swarm.hosts(WWW), swarm.zone.conflicts) == ([], {})


async def test_a_private_address_is_not_published_in_a_public_zone(swarm: ZoneSwarm) -> None:
    await swarm.change("h2", spec=NodeSpec(), underlay_addr="10.0.0.2")
    (problem,) = zone_problems(swarm.store.view)
    assert (swarm.hosts(SHOP), problem.cause) == ([1, 3], "No public IPv4 address is known of h2.")


async def test_a_wildcard_keeps_answering_for_a_name_that_has_records_below_it(swarm: ZoneSwarm) -> None:
    await swarm.deploy(f"*.{ZONE}", f"api.eu.{ZONE}", f"*.us.{ZONE}")
    assert {name.removesuffix(f".{ZONE}") for name, _ in swarm.records} == {
        "shop",
        "*",
        "api.eu",
        "eu",
        "*.us",
        "us",
    }


async def test_an_adopted_name_is_given_back_as_it_was(swarm: ZoneSwarm) -> None:
    swarm.put(WWW, "A", "192.0.2.1", "192.0.2.2")
    await swarm.deploy(WWW)
    await swarm.change_leader()
    await swarm.remove("node", "h2")
    assert swarm.hosts(WWW) == [1, 3]
    await swarm.remove("service", WWW)
    await swarm.wait(KEEP_UNUSED_S)
    assert (swarm.hosts(WWW), list(swarm.zone.addrs), swarm.zone.originals) == ([1], [SHOP], {})


async def test_a_challenge_whose_name_is_too_long_is_left_out(swarm: ZoneSwarm) -> None:
    name, order = f"{'a.' * 115}{ZONE}", AcmeOrder(txt_value="abc")
    await add(
        swarm.store,
        *(DomainCertificate(id=each, name=each, order=order, issued=CertifiedKey()) for each in (name, SHOP)),
    )
    await swarm.wait(0)
    assert [name for name, kind in swarm.records if kind == "TXT"] == [f"_acme-challenge.{SHOP}"]


async def test_a_paused_zone_is_not_even_read(swarm: ZoneSwarm) -> None:
    await swarm.store.update(lambda tx: tx.update(replace(swarm.zone, is_paused=True)))
    swarm.requests.clear()
    await swarm.remove("node", "h2")
    await swarm.wait(CHECK_INTERVAL_S)
    assert swarm.requests == []


async def test_a_refused_name_holds_up_neither_a_host_nor_a_certificate(swarm: ZoneSwarm) -> None:
    swarm.refused = {WWW}
    await swarm.deploy(WWW)
    await swarm.change("h2", spec=replace(SPEC, availability=NodeAvailability.DRAIN))
    assert (swarm.hosts(SHOP), swarm.shown("h2").published) == ([1, 3], False)
    assert uses_dns(swarm.store.view, DomainCertificate(id=SHOP, name=SHOP))
    (problem,) = zone_problems(swarm.store.view)
    assert problem.title == f"The DNS records of {WWW} cannot be updated"
    assert problem.detail == f"{WWW}: quota exceeded"
    swarm.refused.clear()
    await swarm.wait(60)
    assert (swarm.hosts(WWW), list(zone_problems(swarm.store.view))) == ([1, 3], [])


async def test_an_address_whose_removal_is_refused_stays_the_swarms(swarm: ZoneSwarm) -> None:
    swarm.refused = {SHOP}
    await swarm.change("h2", spec=replace(SPEC, availability=NodeAvailability.DRAIN))
    assert swarm.shown("h2").published
    await swarm.remove("node", "h2")
    swarm.refused.clear()
    await swarm.wait(60)
    assert (swarm.hosts(SHOP), swarm.zone.conflicts) == ([1, 3], {})


async def test_many_refused_names_are_tried_within_hetzners_hourly_limit(swarm: ZoneSwarm) -> None:
    swarm.refused = {f"app{number}.{ZONE}" for number in range(100)}
    await swarm.deploy(*sorted(swarm.refused))
    swarm.requests.clear()
    await swarm.wait(3600)
    assert 0 < 2 * sum(len(request.changes) for request in swarm.requests) < 3000


@pytest.mark.parametrize("remedy", ["proxy the records", "add the zone again"])
async def test_records_that_bypass_a_proxied_wildcard_are_reported_and_kept(swarm: ZoneSwarm, remedy: str) -> None:
    swarm.put(f"*.{ZONE}", "A", "192.0.2.1", is_proxied=True)
    await swarm.remove("node", "h2")
    (problem,) = zone_problems(swarm.store.view)
    assert problem.title == f"Domain {SHOP} bypasses the DNS provider's proxy"
    assert (swarm.hosts(SHOP), swarm.records[SHOP, "A"].is_proxied) == ([1, 3], False)

    if remedy == "proxy the records":
        swarm.put(SHOP, "A", *swarm.records[SHOP, "A"].values, is_proxied=True)
    else:
        await swarm.remove("zone", ZONE)
        await add(swarm.store, zone_objects("127.0.0.1")[1])
    await swarm.wait(CONFLICT_INTERVAL_S)
    assert list(zone_problems(swarm.store.view)) == []
    await swarm.remove("node", "h3")
    assert (swarm.hosts(SHOP), swarm.records[SHOP, "A"].is_proxied) == ([1], remedy == "proxy the records")
