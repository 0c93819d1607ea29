"""A bug that strikes one domain or zone harms no other, in virtual time."""

import pytest
from support.certificate_swarm import certificate_swarm
from support.planted_bugs import CURSED, Bug, failing
from support.state_objects import add
from support.zone_swarm import zone_swarm

from pyswarm.common.runtime.failures import LONGEST_PAUSE_S, FailureRecord
from pyswarm.common.types.zone import Zone, ZoneSpec


async def test_many_bad_names_keep_no_other_name_from_its_certificate(
    failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"{CURSED}{number}.test" for number in range(21)]
    bug = Bug(monkeypatch, "resources.domains.local_ca.sign")
    async with certificate_swarm() as swarm:
        await swarm.create("web", *names, "zz.test")
        await swarm.clock.advance(0.1)
        assert [record.name for record in swarm.store.view.domain_certificates.values()] == ["zz.test"]
        assert failing(failures) == {("leader.certificates", "certificate", name) for name in names}
        bug.is_active = False
        await swarm.clock.advance(LONGEST_PAUSE_S)
        assert len(swarm.store.view.domain_certificates) == len(names) + 1
        assert not failures.failing()


async def test_a_bad_zone_keeps_no_other_zone_from_its_records(
    failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    Bug(monkeypatch, "resources.zones.loop.wanted_records")
    async with zone_swarm() as swarm:
        name = f"{CURSED}.org"
        await add(swarm.store, Zone(id=name, name=name, spec=ZoneSpec("rfc2136", "key1", "127.0.0.1")))
        await swarm.deploy("www.example.org", f"www.{name}")
        assert swarm.hosts("www.example.org") == [1, 2, 3]
        assert failing(failures) == {("leader.zones", "zone", name)}
