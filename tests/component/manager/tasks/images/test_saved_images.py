"""An image that is in no registry outlasts a prune on all hosts."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.image_hosts import APP, BASE, OTHER, TOP, running
from support.managers import eventually

from pyswarm.agent.engine import EngineError
from pyswarm.agent.images import saved as saved_images
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.types import EPOCH, ImageInfo
from pyswarm.common.types.image import ImageInventory
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.images import ImageUpkeep
from pyswarm.manager.tasks.images.copies import ImageCopies
from pyswarm.manager.tasks.images.holders import holders
from pyswarm.manager.tasks.images.saving import plan_saving


@pytest.fixture(autouse=True)
def any_disk_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_images, "FREE_SHARE", 0)


def upgrade(tx: Transaction) -> None:
    for node in list(tx.view.nodes.values()):
        tx.update(replace(node, description=with_format(node.description, NEWEST_FORMAT)))


async def test_tasks_on_all_hosts_get_an_image_that_no_engine_has_any_more(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        store, builder = hosts.cluster.store, hosts["m1"]
        await store.update(upgrade)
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
        await store.update(upgrade)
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
    full = ImageInventory(images=(ImageInfo(key="k", size_bytes=10),))
    roomy, saving = replace(full, room_to_save_bytes=21), replace(full, saved=("k", "old"), room_to_save_bytes=1)
    assert plan_saving(["k"], {"a": full, "b": replace(roomy, images=()), "c": roomy, "d": roomy}) == {"c": ["k"]}
    assert plan_saving(["k"], {"a": roomy, "b": saving, "c": saving}) == {"b": ["k"], "c": []}
    cramped = replace(full, saved=("k",))
    assert plan_saving(["k"], {"a": cramped, "b": roomy}) == {"a": ["k"], "b": ["k"]}
    assert plan_saving(["k"], {"a": cramped, "b": saving}) == {"a": [], "b": ["k"]}


async def test_a_host_offers_neither_an_incomplete_copy_nor_room_after_a_failure(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        engine, saved = hosts["m1"].store, hosts["m1"].images.saved
        key = engine.add(APP, BASE)
        await saved.keep([key])
        next(tmp_path.glob("*/saved/*.layer")).unlink()
        engine.images.clear()
        await saved.keep([key])
        assert (saved.images, saved.room_bytes() > 0) == ({}, True)
        engine.failure = EngineError("no space left on device")
        await saved.keep([engine.add(APP, BASE)])
        assert (saved.images, saved.room_bytes()) == ({}, 0)
