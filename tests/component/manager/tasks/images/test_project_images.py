"""The images of Compose projects, through real managers and agents over loopback."""

from pathlib import Path
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.image_hosts import APP, BASE, OTHER, TOP, Hosts, running
from support.managers import eventually

from pyswarm.agent.engine import NoSuchImage
from pyswarm.common.docker.image import name_in_store
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import ImageFilter, Platform, Service, ServiceSpec, Task
from pyswarm.common.types.node import NodeImage
from pyswarm.common.types.service import ServiceExtras
from pyswarm.manager.consensus.state import Transaction, entry
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.tasks.images import ImageUpkeep, LayerCacheLimits
from pyswarm.manager.tasks.images.copies import ImageCopies

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "compose_build_v5.hex"
FORGETFUL = LayerCacheLimits(free_bytes=0, free_share=0.0, unused_s=0.0)
PROJECT = {PROJECT_LABEL: "shop"}
PINNED = "db:16@sha256:" + "a" * 64


async def build(hosts: Hosts) -> str:
    """Gives m1 an image that is known as a Compose build; returns its key."""
    key = hosts["m1"].store.add(APP, BASE)

    def record(tx: Transaction) -> None:
        node = tx.view.nodes.find(hosts["m1"].identity.node_id)
        description = replace(node.description, platform=Platform(architecture="x86_64"))
        tx.update(replace(node, description=description, images=(NodeImage(key=key, source_tags=("t",)),)))

    await hosts.cluster.store.update(record)
    return key


async def test_a_build_wins_over_an_earlier_push_of_its_tag(tmp_path: Path) -> None:
    async with running(tmp_path) as hosts:
        key = await build(hosts)
        hosts["w1"].engine.registry.add(APP, OTHER)
        hosts["w2"].store.add(APP, OTHER)
        service, warnings = await hosts.service(labels=PROJECT)
        assert [(await hosts[name].run(service))[0] for name in ("w1", "w2")] == [key, key]
        assert (warnings, hosts["w1"].engine.calls) == ([], [])


async def test_no_service_gets_another_managers_build_while_the_users_manager_is_silent(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0, managers=2) as hosts:
        await build(hosts)
        service, _ = await hosts.service(labels=PROJECT)
        queries = hosts.cluster.managers[0].queries
        silent = hosts["m2"].identity.node_id
        hosts["m2"].disconnect()
        await eventually(lambda: silent not in queries.listening(), "the node listens no more")
        queries._timeout_s = 1.0
        with pytest.raises(Unavailable, match="did not say whether it has a new image"):
            await ImageCopies(hosts.cluster.store, queries).settle(service.spec, None, silent)


async def test_a_build_that_no_host_has_is_replaced_by_nothing_but_its_own_push(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0, limits=FORGETFUL) as hosts:
        key, host = await build(hosts), hosts["m1"]
        service, _ = await hosts.service(labels=PROJECT)
        host.store.add(APP, TOP)
        host.engine.registry.add(APP, OTHER)
        with pytest.raises(NoSuchImage, match="it is a Compose build"):
            await host.run(service, reason="restart")
        host.engine.registry.add(APP, BASE)
        assert await host.run(service) == (key, "the image came from its registry")


async def test_a_build_without_its_architecture_is_marked_without_an_update(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, workers=0) as hosts:
        await build(hosts)
        store = hosts.cluster.store
        upkeep = ImageUpkeep(store, hosts.cluster.managers[0].queries)
        made, _ = await hosts.service(labels=PROJECT)
        old = replace(made, spec=replace(made.spec, pyswarm=replace(made.spec.pyswarm, build_architecture="")))
        await store.update(lambda tx: tx.update(old))
        await upkeep.mark_builds()
        new = store.view.services.find(old.id)
        assert new.spec == replace(old.spec, pyswarm=replace(old.spec.pyswarm, build_architecture="amd64"))
        assert (new.spec_version, new.previous_spec, new.update_status) == (old.spec_version, None, None)


async def test_a_managers_copy_outlasts_a_prune_and_is_passed_on_by_whoever_got_it(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1, managers=2, limits=FORGETFUL) as hosts:
        key = hosts["m1"].store.add(PINNED, BASE)
        service, _ = await hosts.service(PINNED, labels=PROJECT)
        assert await hosts["m2"].bring(service) == "m1"
        hosts["m1"].store.images.clear()
        await hosts["m2"].images.removal.prune(ImageFilter(filters={"dangling": ("false",)}))
        assert [copy.hostname for copy in await hosts.cluster.client().find_image(PINNED, "")] == ["m2"]
        await hosts["w1"].bring(service)
        assert hosts["w1"].store.key(name_in_store(PINNED)) == key


@pytest.mark.parametrize("is_stored", [False, True])
async def test_an_image_that_a_backup_store_has_is_not_lost(tmp_path: Path, is_stored: bool) -> None:
    async with running(tmp_path, workers=0) as hosts:
        keys, manager = frozenset({hosts["m1"].store.add(APP, BASE)}), hosts.cluster.managers[0]
        service, _ = await hosts.service(labels=PROJECT)
        collector = StatusCollector(
            hosts.cluster.store,
            mock.Mock(),
            SystemClock(),
            queries=manager.queries,
            node_usage=dict,
            read_logs=mock.Mock(),
            is_reachable=lambda _node_id: True,
            stored_images=lambda: keys if is_stored else frozenset(),
            missing_images=lambda: keys,
        )
        problems = {problem.id for problem in (await collector.current(None)).problems}
        assert (f"service/{service.id}/image" in problems) is not is_stored


def test_the_encoding_of_the_architecture_of_a_build_has_not_changed() -> None:
    service = Service(id="s", spec=ServiceSpec(pyswarm=ServiceExtras(build_architecture="arm64")))
    for obj, golden in zip(
        (service, Task(id="t", build_architecture="arm64")), GOLDEN.read_text().split(), strict=True
    ):
        assert is_encoded_as(entry.encode_object(obj), golden)
        assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(bytes.fromhex(golden))) == obj
