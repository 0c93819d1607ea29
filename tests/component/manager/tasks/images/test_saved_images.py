"""An image that is in no registry outlasts a prune on all hosts."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.image_hosts import APP, BASE, OTHER, TOP, running
from support.managers import eventually

from pyswarm.agent.engine import EngineError
from pyswarm.agent.engine.errors import IncompleteImage
from pyswarm.agent.images import saved as saved_images
from pyswarm.agent.images.saved import kept_free_bytes
from pyswarm.common.docker.image_needs import NeededImage
from pyswarm.common.types import EPOCH, ImageInfo, Platform
from pyswarm.common.types.image import ImageInventory
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.images import ImageUpkeep
from pyswarm.manager.tasks.images.copies import ImageCopies
from pyswarm.manager.tasks.images.holders import holders
from pyswarm.manager.tasks.images.saving import SavingNeed, plan_saving, saving_needs, unmet_needs


@pytest.fixture(autouse=True)
def any_disk_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_images, "kept_free_bytes", lambda _disk_bytes: 0)


def report_platforms(tx: Transaction) -> None:
    for node in list(tx.view.nodes.values()):
        description = replace(node.description, platform=Platform(architecture=os.uname().machine, os="linux"))
        tx.update(replace(node, description=description))


async def test_tasks_on_all_hosts_get_an_image_that_no_engine_has_any_more(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        store, builder = hosts.cluster.store, hosts["m1"]
        await store.update(report_platforms)
        upkeep = ImageUpkeep(store, hosts.cluster.managers[0].queries)
        key = builder.store.add(APP, BASE, TOP)
        service, _ = await hosts.service(name="job")
        await upkeep.save(await upkeep.inventories(), EPOCH)
        await eventually(lambda: key in builder.images.saved.images, "the image is saved")

        builder.store.images.clear()
        await upkeep.inventories()
        assert key in holders(store.view.nodes.values())
        service = store.view.services.find(service.id)
        forced = replace(service.spec, task_template=replace(service.spec.task_template, force_update=1))
        await hosts.cluster.client().update_service(service.id, service.version.index, forced)
        assert store.view.services.find(service.id).spec.pyswarm.image_key == key
        assert (await hosts["w1"].run(service))[0] == key
        assert await builder.run(service) == (key, "")

        await hosts.cluster.client().remove_service(service.id)
        await upkeep.save(await upkeep.inventories(), EPOCH)
        await eventually(lambda: not list(tmp_path.glob("*/saved/*")), "the saved image is deleted")


async def test_naming_a_pruned_image_again_takes_no_older_build(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        store, builder = hosts.cluster.store, hosts["m1"]
        await store.update(report_platforms)
        hosts["w1"].store.rebuild(APP, BASE, OTHER)
        key = builder.store.rebuild(APP, BASE, TOP)
        service, _ = await hosts.service()
        await builder.images.saved.keep([key])
        builder.store.images.clear()
        copies = ImageCopies(store, hosts.cluster.managers[0].queries)
        spec, warnings = await copies.settle(service.spec, service, builder.identity.node_id, resolve=True)
        assert spec.pyswarm.image_key == key
        assert "is older" in warnings[0]


async def test_builds_share_layers_and_an_earlier_build_does_not_take_the_name_back(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        engine, saved = hosts["m1"].store, hosts["m1"].images.saved
        first = engine.add(APP, BASE, TOP)
        await saved.keep([first])
        engine.images.clear()
        second = engine.add(APP, BASE, OTHER)
        await saved.keep([first, second])
        assert (engine.key(APP), bool(await engine.find(APP, first))) == (second, True)
        assert len(list(tmp_path.glob("*/saved/*.layer"))) == 3
        await saved.keep([second])
        engine.images.clear()
        await saved.keep([second])
        assert (engine.key(APP), len(list(tmp_path.glob("*/saved/*.layer")))) == (second, 2)


def test_one_node_with_the_image_and_with_room_saves_it() -> None:
    needs = [SavingNeed("web", "k")]
    full = ImageInventory(images=(ImageInfo(key="k", size_bytes=10),))
    roomy, saving = replace(full, room_to_save_bytes=21), replace(full, saved=("k", "old"), room_to_save_bytes=1)
    assert plan_saving(needs, {"a": full, "b": replace(roomy, images=()), "c": roomy, "d": roomy}) == {"c": ["k"]}
    assert plan_saving(needs, {"a": roomy, "b": saving, "c": saving}) == {"b": ["k"], "c": []}
    cramped = replace(full, saved=("k",))
    assert plan_saving(needs, {"a": cramped, "b": roomy}) == {"a": ["k"], "b": ["k"]}
    assert plan_saving(needs, {"a": cramped, "b": saving}) == {"a": [], "b": ["k"]}


async def test_a_host_offers_neither_an_incomplete_copy_nor_room_after_a_failure(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        engine, saved = hosts["m1"].store, hosts["m1"].images.saved
        key = engine.add(APP, BASE)
        await saved.keep([key])
        next(tmp_path.glob("*/saved/*.layer")).unlink()
        engine.images.clear()
        await saved.keep([key])
        assert (saved.images, saved.room_bytes() > 0) == ({}, True)
        engine.failure = IncompleteImage(APP)
        await saved.keep([engine.add(APP, BASE)])
        assert (saved.images, saved.room_bytes() > 0) == ({}, True), "other images can still be saved"
        engine.failure = EngineError("no space left on device")
        await saved.keep([engine.add(APP, BASE)])
        assert (saved.images, saved.room_bytes()) == ({}, 0)


@pytest.mark.parametrize("loss", ["image", "tag"])
async def test_a_host_gets_back_its_own_build_of_a_tag_for_two_architectures(tmp_path: Path, loss: str) -> None:
    async with running(tmp_path, workers=1) as hosts:
        store, worker = hosts.cluster.store, hosts["w1"]
        await store.update(report_platforms)
        upkeep = ImageUpkeep(store, hosts.cluster.managers[0].queries)
        hosts["m1"].store.add(APP, BASE, made_for="s390x")
        own_key = worker.store.add(APP, OTHER)
        service, _ = await hosts.service()
        await upkeep.save(await upkeep.inventories(), EPOCH)
        await eventually(lambda: own_key in worker.images.saved.images, "the second build is saved")

        pruned = worker.store.images.pop(APP)
        if loss == "tag":
            worker.store.put("", *pruned)
            await worker.images.saved.keep([own_key])
        inventory = (await upkeep.inventories())[worker.identity.node_id]
        assert [image.names for image in inventory.images] == [(APP,)]
        assert (await worker.run(service))[0] == own_key


def test_a_node_saves_for_itself_what_the_swarm_cannot_give_it() -> None:
    def node(key: str, made_for: str, *saved: str) -> ImageInventory:
        image = ImageInfo(key=key, names=(APP,), architecture=made_for)
        return ImageInventory(images=(image,), saved=saved, room_to_save_bytes=1)

    def plan(key: str, **nodes: ImageInventory) -> dict[str, list[str]]:
        machines = {"x86": "amd64", "other": "amd64", "pi": "arm64"}
        return plan_saving(saving_needs([NeededImage("web", APP, key)], machines, nodes), nodes)

    x86 = node("k", "amd64", "k")
    assert plan("k", x86=x86, pi=node("k", "amd64")) == {"x86": ["k"], "pi": ["k"]}, "emulated"
    assert plan("k", x86=x86, pi=node("own", "arm64"), other=node("old", "amd64")) == {"x86": ["k"], "pi": ["own"]}
    assert plan("k", pi=node("own", "arm64", "own")) == {"pi": ["own"]}, "the other nodes are silent"
    assert plan("", x86=node("own", "amd64")) == {"x86": ["own"]}, "loaded after the deployment"


def test_a_need_is_unmet_from_when_no_node_can_save_the_image_until_one_has_saved_it() -> None:
    needs, full = [SavingNeed("web", "k")], ImageInventory(images=(ImageInfo(key="k"),))
    assert not unmet_needs(needs, {"a": full}, {"a": ["k"]}, ())
    unmet = unmet_needs(needs, {"a": full, "b": ImageInventory()}, {}, ())
    assert unmet == {SavingNeed("web", "k", "a")}
    assert unmet_needs(needs, {"a": full}, {"a": ["k"]}, unmet) == unmet
    nodes = {"a": full, "b": replace(full, saved=("k",))}
    assert not unmet_needs(needs, nodes, {}, unmet)
    assert unmet_needs(unmet, nodes, {}, ()) == unmet, "the node needs a copy of its own"


async def test_an_older_build_beside_the_last_copy_is_taken_only_if_it_was_loaded_later(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        builder, worker = hosts["m1"], hosts["w1"]
        copies = ImageCopies(hosts.cluster.store, hosts.cluster.managers[0].queries)
        await hosts.cluster.store.update(report_platforms)
        worker.store.add(APP, OTHER, created="2025-01-01T00:00:00Z")
        key = builder.store.add(APP, TOP)
        service, _ = await hosts.service()
        await worker.run(service)
        builder.store.images.clear()

        async def key_after_update() -> str:
            spec, _ = await copies.settle(service.spec, service, builder.identity.node_id, resolve=True)
            return spec.pyswarm.image_key

        assert await key_after_update() == key
        loaded_key = worker.store.add(APP, BASE, created="2024-01-01T00:00:00Z")
        assert await key_after_update() == loaded_key


async def test_a_build_does_not_become_the_newest_by_coming_back(tmp_path: Path) -> None:
    async with running(tmp_path, workers=2) as hosts:
        old_key = hosts["w1"].store.rebuild(APP, OTHER)
        await hosts["w1"].images.saved.keep([old_key])
        key = hosts["w2"].store.rebuild(APP, TOP)
        hosts["w1"].store.images.clear()
        for _ in range(2):
            await hosts["w1"].images.saved.keep([old_key])
        service, _ = await hosts.service()
        assert service.spec.pyswarm.image_key == key


@pytest.mark.parametrize(("disk_gib", "free_gib", "room_gib"), [(20, 4, 1), (100, 20, 5), (2000, 100, 85)])
def test_a_well_filled_disk_has_room_for_images(disk_gib: int, free_gib: int, room_gib: int) -> None:
    assert free_gib * 2**30 - kept_free_bytes(disk_gib * 2**30) == room_gib * 2**30
