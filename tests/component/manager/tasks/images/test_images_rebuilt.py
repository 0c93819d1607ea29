"""Images that are built again under their name, through real managers and agents over loopback."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.fake_images import a_configuration, digest_of
from support.image_hosts import APP, BASE, OTHER, TOP, Hosts, running

from pyswarm.agent.engine import NoSuchImage
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.common.errors import NotFound
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Placement, Service
from pyswarm.manager.tasks.images import LayerCacheLimits, copies
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, last_change

FORGETFUL = LayerCacheLimits(free_bytes=0, free_share=0.0, unused_s=0.0)


async def deploy(hosts: Hosts, service: Service, *, resolve: bool = True) -> tuple[Service, list[str]]:
    """Sends the service's spec again; returns what is stored, and the warnings."""
    present, warnings = hosts.cluster.store.view.services.find(service.id), list[str]()
    updated = await hosts.cluster.client().update_service(
        present.id, present.version.index, present.spec, warn=warnings.append, resolve_image=resolve
    )
    return updated, warnings


async def test_a_new_build_is_taken_only_when_the_image_is_named_again(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        unchanged, warnings = await deploy(hosts, service)
        assert (unchanged.spec, warnings) == (service.spec, [])
        new = hosts["m1"].store.rebuild(APP, OTHER)
        assert (await deploy(hosts, service, resolve=False))[0].spec == service.spec
        present = hosts.cluster.store.view.services.find(service.id)
        template = replace(service.spec.task_template, placement=Placement(max_replicas=9))
        service = await hosts.cluster.client().update_service(
            service.id, present.version.index, replace(service.spec, task_template=template), warn=warnings.append
        )
        assert last_change(service) is ChangeKind.RELEASE
        assert warnings[0].startswith("the service keeps the build of app:1 that it has")
        rebuilt, warnings = await deploy(hosts, service)
        assert (rebuilt.spec.pyswarm.image_key, last_change(rebuilt), warnings) == (new, ChangeKind.REBUILD, [])
        back = await hosts.cluster.client().update_service(service.id, rebuilt.version.index, rollback=True)
        assert back.spec == service.spec


async def test_a_service_keeps_its_build_if_no_node_has_one_of_that_name(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        hosts["m1"].store.images.clear()
        assert (await deploy(hosts, service))[0].spec == service.spec


async def test_an_image_that_was_pulled_after_the_service_was_created_is_no_new_build(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        service, _ = await hosts.service()
        key = hosts["w1"].store.add(APP, BASE)
        extras = (await deploy(hosts, service))[0].spec.pyswarm
        assert (extras.image_key, extras.image_rebuilt) == (key, False)


async def test_a_slow_engine_on_the_users_host_is_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=0) as hosts:
        store = hosts["m1"].store
        store.add(APP, BASE)
        service, _ = await hosts.service()
        new, find, asked = store.rebuild(APP, OTHER), store.find, list[None]()

        async def silent_at_first(*args: Any) -> Any:
            asked.append(None)
            return await (find(*args) if len(asked) > 1 else asyncio.Event().wait())

        monkeypatch.setattr(copies, "SETTLE_S", 0.05)
        monkeypatch.setattr(store, "find", silent_at_first)
        assert (await deploy(hosts, service))[0].spec.pyswarm.image_key == new


@pytest.mark.parametrize("keyed", [True, False], ids=["tasks with keys", "tasks of release 0.2"])
async def test_every_host_runs_the_build_of_the_service_and_keeps_its_own_name(
    tmp_path: Path, keyed: bool
) -> None:
    async with running(tmp_path, workers=2) as hosts:
        old, own = hosts["m1"].store.add(APP, BASE), hosts["w1"].store.add(APP, TOP)
        first, _ = await hosts.service(name="first")
        new = hosts["m1"].store.rebuild(APP, OTHER)
        second, _ = await hosts.service(name="second")
        for service, key in ((first, old), (second, new), (first, old)):
            assert [(await hosts[name].run(service, keyed=keyed))[0] for name in ("m1", "w1", "w2")] == [key] * 3
        assert [hosts[name].store.key(APP) for name in ("m1", "w1", "w2")] == [new, own, new]
        assert hosts["w2"].store.loaded == [digest_of(BASE), digest_of(OTHER)]


async def test_a_build_that_is_gone_fails_an_update_but_not_a_restart(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0, limits=FORGETFUL) as hosts:
        hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        new = hosts["m1"].store.add(APP, OTHER)
        with pytest.raises(NoSuchImage, match="the image app:1 has changed on m1"):
            await hosts["m1"].run(service, reason="update")
        said = "this is another image app:1 than the service was made with, which no host has any more"
        assert await hosts["m1"].run(service, reason="restart") == (new, said)


async def test_a_registry_is_believed_before_another_node(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["w1"].store.add(APP, OTHER)
        service, _ = await hosts.service()
        host = hosts["m1"]
        genuine = host.engine.registry.add(APP, BASE)
        said = "the registry gave another image app:1 than the service was made with"
        assert [await host.run(service), await host.run(service)] == [(genuine, said)] * 2
        assert len(host.engine.calls) == 1


async def test_a_host_with_other_processors_runs_its_own_build(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        foreign = json.loads(a_configuration(BASE)) | {"architecture": "mips"}
        hosts["m1"].store.put(APP, json.dumps(foreign).encode(), [BASE])
        own = hosts["w1"].store.add(APP, TOP)
        service, _ = await hosts.service()
        assert (await hosts["w1"].run(service, reason="update"))[0] == own


async def test_an_image_keeps_its_key_on_an_engine_that_does_not_know_all_settings(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        key, host = hosts["m1"].store.add(APP, BASE, StopTimeout=5), hosts["w1"]
        host.store.unknown.add("StopTimeout")
        service, _ = await hosts.service()
        assert (await host.run(service))[0] == key
        restarted = type(host.store)()
        restarted.images, restarted.unknown = host.store.images, host.store.unknown
        assert restarted.key(APP) != key
        SwarmImages(
            restarted, SystemClock(), lambda: host.identity, lambda _: [], tmp_path / host.identity.node_id
        )
        assert restarted.key(APP) == key


async def test_an_engine_that_lacks_parts_of_an_image_is_named(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["m1"].store.incomplete.add(APP)
        said = "the engine of m1 lacks parts of the image app:1"
        with pytest.raises(NotFound, match=said):
            await hosts.cluster.client().push_image(APP)
        service, _ = await hosts.service()
        with pytest.raises(NoSuchImage, match=said):
            await hosts["w1"].run(service)
