"""Which images prunes and removals spare, through real managers and agents over loopback."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.image_hosts import APP, BASE, OTHER, TOP, Hosts, running

from pyswarm.common.errors import Unavailable
from pyswarm.common.types import ImageFilter, TaskState, UpdateStatus

ALL = ImageFilter(filters={"dangling": ("false",)})


async def keys(hosts: Hosts, name: str) -> set[str]:
    return {image.key for image in await hosts[name].store.every()}


@pytest.mark.parametrize("host", ["m1", "w1"])
async def test_a_prune_spares_the_previous_build_until_the_update_is_complete(tmp_path: Path, host: str) -> None:
    async with running(tmp_path, workers=1) as hosts:
        store, removal, client = hosts[host].store, hosts[host].images.removal, hosts.cluster.client()
        old = store.add(APP, BASE)
        assert await removal.prune_if_any_is_needed(ALL) is None
        service, _ = await hosts.service()
        new = store.rebuild(APP, OTHER)
        await client.update_service(service.id, service.version.index, service.spec, resolve_image=True)
        for state, left in (("updating", {old, new}), ("paused", {old, new}), ("completed", {new})):
            status = UpdateStatus(state=state)
            await hosts.cluster.store.update(
                lambda tx, status=status: tx.update(
                    replace(tx.view.services.find(service.id), update_status=status)
                )
            )
            for prune in (lambda: removal.prune_if_any_is_needed(ALL), lambda: client.prune_images(ALL.filters)):
                store.add("unused:1", TOP)
                await prune()
                assert await keys(hosts, host) == left


async def test_an_image_that_a_registry_has_is_not_spared(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        hosts["m1"].store.add(APP, BASE)
        await hosts.service(f"{APP}@sha256:{'a' * 64}")
        removal = hosts["m1"].images.removal
        assert (await removal.prune_if_any_is_needed(ALL), (await removal.check(APP)).needed_by) == (None, "")


async def test_of_nodes_that_remove_an_image_at_the_same_time_one_has_to_keep_it(tmp_path: Path) -> None:
    async with running(tmp_path, workers=2) as hosts:
        names = ("m1", "w1", "w2")
        for name in names:
            hosts[name].store.add(APP, BASE)
        await hosts.service(name="web")
        checks = await asyncio.gather(*(hosts[name].images.removal.check(APP) for name in names))
        assert sorted(check.needed_by for check in checks) == ["", "", "web"]


async def test_another_build_of_the_same_name_is_no_copy(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["m1"].store.add(APP, BASE)
        hosts["w1"].store.add(APP, OTHER)
        await hosts.service(name="web")
        assert [(await hosts[name].images.removal.check(APP)).needed_by for name in ("m1", "w1")] == ["web", ""]


async def test_an_image_that_was_built_after_its_service_was_created_is_spared_by_its_name(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        await hosts.service(name="web")
        for name in ("m1", "w1"):
            hosts[name].store.add(APP, BASE)
        assert [(await hosts[name].images.removal.check(APP)).needed_by for name in ("m1", "w1")] == ["web", ""]


async def test_while_no_manager_answers_only_the_images_of_the_nodes_own_tasks_are_spared(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        host = hosts["w1"]
        removal, needed = host.images.removal, host.store.add(APP, BASE)
        host.store.add("unused:1", OTHER)
        host.managers = ["127.0.0.1:1"]
        task = replace(a_task(host.identity.node_id, image=APP), service_name="web")
        tasks = [task, a_task(host.identity.node_id, image="unused:1", desired=TaskState.SHUTDOWN)]
        removal.protect_tasks(lambda: tasks[1:])
        assert await removal.prune_if_any_is_needed(ALL) is None
        removal.protect_tasks(lambda: tasks)
        assert [(await removal.check(name)).needed_by for name in (APP, "unused:1")] == ["web", ""]
        with pytest.raises(Unavailable, match="cannot find out which images services need"):
            await removal.prune(ALL)
        await removal.prune_if_any_is_needed(ALL)
        assert await keys(hosts, "w1") == {needed}


async def test_a_second_copy_outlasts_a_prune_after_the_managers_are_lost(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        host, key = hosts["w1"], hosts["m1"].store.add(APP, BASE)
        await host.bring((await hosts.service())[0])
        host.store.add("unused:1", OTHER)
        host.managers = ["127.0.0.1:1"]
        await host.images.removal.prune_if_any_is_needed(ALL)
        assert await keys(hosts, "w1") == {key}
