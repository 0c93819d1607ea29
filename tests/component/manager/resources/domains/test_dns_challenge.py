"""Certificates by DNS-01, from pebble, with a zone at BIND."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.bind import READ_ONLY_KEY, ZONE, Bind, bind
from support.certificate_swarm import LOOPBACK, CertificateSwarm, answering_challenges, certificate_swarm
from support.etcd_lab import free_port
from support.pebble import Pebble, pebble
from support.state_objects import add
from support.zone_swarm import zone_objects

from pyswarm.common.security.own_certificate import read_own_certificate
from pyswarm.common.types import HttpsSettings, timestamp
from pyswarm.manager.resources.domains.served import served_pem
from pyswarm.manager.resources.domains.status import DomainStatuses
from pyswarm.manager.resources.zones.loop import ZoneLoop

ALL, SHOP, CHALLENGE = f"*.{ZONE}", f"shop.{ZONE}", f"_acme-challenge.{ZONE}"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Bind]:
    with bind(tmp_path / "bind") as running:
        yield running


@asynccontextmanager
async def ordering_from(ca: Pebble, http_port: int = 0) -> AsyncIterator[CertificateSwarm]:
    async with certificate_swarm(http_port) as swarm:
        await swarm.configure(HttpsSettings("admin@example.org", ca.directory_url, ca.ca_file.read_text()))
        loop = asyncio.create_task(ZoneLoop(swarm.store, swarm.clock).run())
        try:
            yield swarm
        finally:
            loop.cancel()
            with suppress(asyncio.CancelledError):
                await loop


async def issued(swarm: CertificateSwarm, name: str) -> None:
    await swarm.until(lambda: (got := swarm.record(name).issued) and got.directory, f"{name} has its certificate")
    read_own_certificate(served_pem(swarm.record(name)), [name])


async def problems(swarm: CertificateSwarm, name: str) -> str:
    await swarm.until(lambda: swarm.record(name).failure, f"the order for {name} fails")
    statuses = DomainStatuses(swarm.store.view, timestamp(swarm.clock.now()))
    return repr(list(statuses.of(swarm.store.view.services.find("web"))))


async def test_a_wildcard_and_its_unreachable_apex_are_issued_across_an_election(
    server: Bind, tmp_path: Path
) -> None:
    server.update(f'add {CHALLENGE} 60 TXT "of another client"')
    foreign = server.records()
    with pebble(tmp_path / "ca", http_port=free_port(LOOPBACK), dns=server.server) as ca:
        async with ordering_from(ca) as swarm:
            await add(swarm.store, *zone_objects(server.server))
            await swarm.create("web", ALL, ZONE)
            await swarm.until(lambda: (order := swarm.record(ALL).order) and order.txt_value, "it has a challenge")
            await swarm.change_leader()
            for name in (ALL, ZONE):
                await issued(swarm, name)
            await swarm.until(lambda: not swarm.store.view.zones.find(ZONE).challenges, "the answers are removed")
        assert (ca.issued, server.records()) == (2, foreign)


async def test_a_wildcard_says_what_it_lacks(server: Bind, tmp_path: Path) -> None:
    with pebble(tmp_path / "ca", dns=server.server) as ca:
        async with ordering_from(ca) as swarm:
            await swarm.create("web", ALL)
            assert "add its zone with 'pyswarm domain zone add'" in await problems(swarm, ALL)
            read_own_certificate(served_pem(swarm.record(ALL)), [f"a.{ZONE}"])

            secret, zone = zone_objects(server.server)
            await add(swarm.store, replace(secret, spec=replace(secret.spec, data=READ_ONLY_KEY.encode())), zone)
            await swarm.request_renewal(ALL)
            await swarm.until(lambda: not swarm.record(ALL).is_renewal_requested, "it has tried again")
            assert "REFUSED" in await problems(swarm, ALL)


async def test_a_name_falls_back_to_http_if_the_ca_does_not_see_the_zone(server: Bind, tmp_path: Path) -> None:
    http_port = free_port(LOOPBACK)
    with pebble(tmp_path / "ca", http_port=http_port) as ca:
        ca.resolve(SHOP, LOOPBACK)
        async with ordering_from(ca, http_port) as swarm, answering_challenges(swarm):
            await add(swarm.store, *zone_objects(server.server))
            await swarm.create("web", SHOP)
            assert "the CA does not find the TXT record" in await problems(swarm, SHOP)
            await swarm.request_renewal(SHOP)
            await issued(swarm, SHOP)
