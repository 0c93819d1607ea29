"""The leader finds the nodes that cannot run an image, through real managers and agents over loopback."""

from collections.abc import AsyncIterator
from pathlib import Path
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.image_hosts import APP, BASE, OTHER, Hosts, running

from pyswarm.agent.engine import EngineError
from pyswarm.agent.images import emulators
from pyswarm.common.types import Node, Placement, Platform, Service
from pyswarm.common.types.base import timestamp
from pyswarm.common.types.service import GlobalService, ServiceMode
from pyswarm.manager.consensus.state import Transaction, entry
from pyswarm.manager.resources.volume_records.groups import next_task
from pyswarm.manager.tasks.images import ImageCopies, ImageUpkeep
from pyswarm.manager.tasks.images.foreign import all_uses
from pyswarm.manager.tasks.images.survey import RETRY_S, PlatformSurvey
from pyswarm.manager.volume_data.operations.targets import TargetCapacity

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "foreign_images_v8.hex"
MACHINES = {"m1": "x86_64", "w1": "x86_64", "w2": "aarch64"}


async def report(hosts: Hosts, machines: dict[str, str]) -> None:
    def change(tx: Transaction) -> None:
        for name, machine in machines.items():
            node = tx.view.nodes.find(hosts[name].identity.node_id)
            described = replace(node.description, platform=Platform(architecture=machine, os="linux"))
            tx.update(replace(node, description=described))

    await hosts.cluster.store.update(change)


@pytest.fixture
async def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hosts]:
    monkeypatch.setattr(emulators, "HANDLERS", tmp_path / "binfmt_misc")
    async with running(tmp_path) as made:
        await report(made, MACHINES)
        yield made


def able(hosts: Hosts, service: Service) -> list[str]:
    """Returns the hosts that the scheduler accepts for a task of the service."""
    view = hosts.cluster.store.view
    capacity = TargetCapacity(view, view.nodes.values())
    return [name for name in MACHINES if capacity.fits(next_task(service, 1), hosts[name].identity.node_id)]


class Rounds:
    """The leader's rounds, at times that the test chooses."""

    def __init__(self, hosts: Hosts) -> None:
        self._store, queries = hosts.cluster.store, hosts.cluster.managers[0].queries
        self._clock = mock.Mock()
        self._survey = PlatformSurvey(self._store, self._clock, queries)
        self._upkeep = ImageUpkeep(self._store, queries)

    async def run(self, at_s: float = 0.0) -> None:
        self._clock.now.return_value = self._clock.monotonic.return_value = at_s
        uses = self._survey.doubtful(all_uses(self._store.view))
        await self._survey.refresh(uses, await self._upkeep.inventories())


async def test_a_loaded_image_stays_off_another_architecture_until_that_host_has_its_own(hosts: Hosts) -> None:
    key = hosts["m1"].store.add(APP, BASE, made_for="amd64")
    service, _ = await hosts.service()
    assert able(hosts, service) == ["m1", "w1"]
    assert key not in repr(hosts.cluster.store.view.nodes.find(hosts["w2"].identity.node_id))
    hosts["w2"].store.add(APP, OTHER, made_for="arm64")
    await Rounds(hosts).run()
    assert able(hosts, service) == ["m1", "w1", "w2"]
    assert hosts.cluster.store.view.services.find(service.id).spec == service.spec


async def test_an_update_to_an_image_for_arm_leaves_the_x86_host_that_has_loaded_it(hosts: Hosts) -> None:
    hosts["m1"].store.add(APP, BASE, made_for="amd64")
    old, _ = await hosts.service()
    hosts["m1"].store.add(APP, OTHER, made_for="arm64")
    new = await hosts.cluster.client().update_service(old.id, old.version.index, old.spec, resolve_image=True)
    assert (able(hosts, old), able(hosts, new)) == (["m1", "w1"], ["w2"])
    upkeep = ImageUpkeep(hosts.cluster.store, hosts.cluster.managers[0].queries)
    assert list((await upkeep.copy(await upkeep.inventories())).orders) == [hosts["w2"].identity.node_id]


async def test_the_registry_is_asked_for_an_image_that_the_client_has_not_resolved(hosts: Hosts) -> None:
    hosts["m1"].engine.registry.add(APP, BASE, made_for="arm64")
    service, _ = await hosts.service()
    assert able(hosts, service) == ["w2"]


async def test_a_registry_is_asked_again_only_some_time_after_it_has_failed(hosts: Hosts) -> None:
    hosts["m1"].store.add(APP, BASE, made_for="amd64")
    (service, _), rounds, registry = await hosts.service(), Rounds(hosts), hosts["m1"].engine.registry
    await rounds.run()
    registry.add(APP, OTHER, made_for="arm64")
    await rounds.run(RETRY_S - 1)
    assert "w2" not in able(hosts, service)
    await rounds.run(RETRY_S)
    registry.images.clear()
    await rounds.run(10 * RETRY_S)
    assert "w2" in able(hosts, service)


@pytest.mark.parametrize(("state", "is_able"), [("enabled", True), ("disabled", False)])
async def test_a_host_with_an_emulator_may_start_the_image_that_it_has(
    hosts: Hosts, state: str, is_able: bool
) -> None:
    emulators.HANDLERS.mkdir()
    handler = "interpreter /usr/bin/qemu\nflags: POF\noffset 0\nmagic 7f454c4602010100000000000000000002003e00\n"
    (emulators.HANDLERS / "qemu-x86_64").write_text(f"{state}\n{handler}")
    hosts["w2"].store.add(APP, BASE, made_for="amd64")
    service, _ = await hosts.service()
    await Rounds(hosts).run()
    assert ("w2" in able(hosts, service)) is is_able


async def test_a_silent_host_keeps_its_images_and_its_global_task_but_gets_no_new_image(hosts: Hosts) -> None:
    hosts["m1"].store.add(APP, BASE, made_for="amd64")
    hosts["w2"].store.add(APP, OTHER, made_for="arm64")
    old, _ = await hosts.service(mode=ServiceMode(everywhere=GlobalService()))
    await hosts["w2"].task(old)
    with mock.patch.object(hosts["w2"].store, "every", side_effect=EngineError("busy")):
        await hosts.service(name="second")
        assert "w2" in able(hosts, old)
        hosts["m1"].store.add(APP, b"rebuilt", made_for="amd64")
        new = await hosts.cluster.client().update_service(old.id, old.version.index, old.spec, resolve_image=True)
        assert "w2" in able(hosts, new)
        hosts["m1"].store.add("other:1", b"other", made_for="amd64")
        other, _ = await hosts.service("other:1", name="other")
        assert "w2" not in able(hosts, other)


@pytest.mark.parametrize(("is_loaded", "expected"), [(True, ["m1", "w1", "w2"]), (False, ["w2"])])
async def test_the_outage_of_a_registry_changes_no_record(
    hosts: Hosts, is_loaded: bool, expected: list[str]
) -> None:
    if is_loaded:
        hosts["m1"].store.add(APP, BASE, made_for="amd64")
    hosts["m1"].engine.registry.add(APP, OTHER, made_for="arm64")
    service, _ = await hosts.service()
    with mock.patch.object(hosts["m1"].engine, "architectures_in_registry", side_effect=EngineError("no route")):
        await Rounds(hosts).run()
        await hosts.service(name="second")
    assert able(hosts, service) == expected


async def test_a_loaded_image_stays_off_other_architectures_in_a_swarm_that_reaches_no_registry(
    hosts: Hosts,
) -> None:
    hosts["m1"].store.add(APP, BASE, made_for="amd64")
    with mock.patch.object(hosts["m1"].engine, "architectures_in_registry", side_effect=EngineError("no route")):
        service, _ = await hosts.service()
        await Rounds(hosts).run()
        assert "w2" not in able(hosts, service)
        hosts["w2"].store.add(APP, OTHER, made_for="arm64")
        await Rounds(hosts).run()
    assert "w2" in able(hosts, service)


async def test_no_registry_is_asked_in_a_swarm_of_one_architecture(hosts: Hosts) -> None:
    await report(hosts, {"w2": "amd64"})
    await hosts.service()
    await Rounds(hosts).run()
    assert hosts["m1"].engine.calls == []


async def test_the_platforms_of_a_registrys_image_do_not_outlast_that_image(hosts: Hosts) -> None:
    service, _ = await hosts.service("db:16@sha256:" + "a" * 64)
    old = replace(service.spec.task_template, placement=Placement(platforms=(Platform(architecture="amd64"),)))
    new = replace(old, container_spec=replace(old.container_spec, image=APP))
    present = replace(service, spec=replace(service.spec, task_template=old))
    copies = ImageCopies(hosts.cluster.store, hosts.cluster.managers[0].queries)
    settled = await copies.settle(replace(service.spec, task_template=new), present, hosts["m1"].identity.node_id)
    assert settled.spec.task_template.placement.platforms == ()


def test_the_encoding_of_foreign_images_has_not_changed() -> None:
    node, golden = Node(id="n", foreign_images={"mark": timestamp(1.0)}), GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(node), golden)
    assert entry.decode_object(entry.kind_of(node), msgspec.Raw(bytes.fromhex(golden))) == node
