"""How images that no registry gives travel, through real managers and agents over loopback."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.control import put_task
from support.fake_images import a_configuration, digest_of
from support.image_hosts import APP, BASE, OTHER, REFUSED, TOP, running
from support.managers import eventually

from pyswarm.agent.engine import EngineError, NoSuchImage
from pyswarm.common.docker.image_content import content_from_configuration
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError, Unavailable
from pyswarm.common.types import ImageCopy
from pyswarm.manager.tasks.images import LayerCacheLimits
from pyswarm.manager.tasks.images.layer_cache import CachedImage
from pyswarm.manager.tasks.images.supply import _Order
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc


async def test_an_image_of_one_worker_reaches_the_others_by_way_of_a_manager(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3) as hosts:
        key = hosts["w1"].store.add(APP, BASE, TOP, Cmd=["sh"])
        hosts["w3"].store.add("base:1", BASE)
        service, warnings = await hosts.service()
        assert warnings == []
        givers = await asyncio.gather(*(hosts[name].bring(service) for name in ("w2", "w3")))
        assert givers == ["w1", "w1"]
        for name, came in (("w2", {digest_of(BASE), digest_of(TOP)}), ("w3", {digest_of(TOP)})):
            assert (hosts[name].store.key(APP), set(hosts[name].store.loaded)) == (key, came)
        # The manager has it now.
        del hosts["w1"].store.images[APP], hosts["w2"].store.images[APP]
        assert await hosts["w2"].bring(service) == "w1"


async def test_a_host_gets_many_images_at_once_and_what_they_share_only_once(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        names = [f"app:{number}" for number in range(6)]
        for name in names:
            hosts["m1"].store.add(name, BASE, TOP, Cmd=[name])
        services = [(await hosts.service(name, name=f"s{at}"))[0] for at, name in enumerate(names)]
        assert set(await asyncio.gather(*map(hosts["w1"].bring, services))) == {"m1"}
        assert hosts["w1"].store.loaded == [digest_of(BASE), digest_of(TOP)]


async def test_what_may_pass_does_not_end_a_task(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        task = a_task(hosts["w1"].identity.node_id, image=APP)
        with pytest.raises(Unavailable, match="this manager does not know the task yet"):
            await hosts["w1"].images.bring(task, REFUSED)


async def test_a_node_sends_only_what_it_was_asked_for(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        worker, supply = hosts["w1"].identity.node_id, hosts.cluster.managers[0].supply
        wanted, other = (content_from_configuration(a_configuration(layer)) for layer in (BASE, OTHER))
        layer = wanted.layers[0]

        async def refusal(node_id: str, *messages: pb.GivenData) -> str:
            async def sent() -> AsyncIterator[pb.GivenData]:
                for message in messages:
                    yield message

            supply._orders["o1"] = _Order(ImageCopy(node_id=worker, hostname="w1", key=wanted.key))
            stream = sent()
            with pytest.raises(PyswarmError) as caught:
                async for _ in supply.receive(node_id, await anext(stream), stream):
                    pass
            return str(caught.value)

        first = pb.GivenData(order_id="o1", content=wanted.text)
        nobody = "nobody is waiting for this image"
        assert await refusal(hosts["m1"].identity.node_id, first) == nobody
        assert await refusal(worker, pb.GivenData(order_id="o2", content=wanted.text)) == nobody
        assert await refusal(worker, pb.GivenData(order_id="o1", content=other.text)) == "this is another image"
        begins = pb.GivenData(layer=other.layers[0])
        assert await refusal(worker, first, begins) == "a layer was sent that is not lacking"
        damaged = pb.GivenData(layer=layer), pb.GivenData(data=OTHER)
        assert (await refusal(worker, first, *damaged)).startswith("a layer has the digest ")
        assert await refusal(worker, first) == "a part of the image is missing"
        assert list(hosts.cluster.managers[0].layer_cache._folder.iterdir()) == []


async def test_many_tasks_with_a_mistyped_image_ask_the_managers_once(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        host, supply, asked = hosts["w1"], hosts.cluster.managers[0].supply, list[str]()
        look = supply.image

        async def image(name: str, key: str) -> CachedImage:
            asked.append(name)
            return await look(name, key)

        supply.image = image  # type: ignore[method-assign]
        service, _ = await hosts.service()
        tasks = [replace(await host.task(service), spec_version=1) for _ in range(5)]
        failures = await asyncio.gather(
            *(host.images.bring(task, REFUSED) for task in tasks), return_exceptions=True
        )
        assert {type(failure) for failure in failures} == {NoSuchImage}
        assert len(set(map(str, failures))) == len(asked) == 1


async def test_nodes_get_only_images_that_their_tasks_need(tmp_path: Path) -> None:
    async with running(tmp_path) as hosts:
        hosts["m1"].store.add(APP, BASE)
        hosts["m1"].store.add("secret:1", TOP)
        service, _ = await hosts.service()
        task = await hosts["w1"].task(service)
        with pytest.raises(NoSuchImage, match="no task of node"):
            await hosts["w2"].images.bring(task, REFUSED)
        container = replace(task.spec.container_spec, image="secret:1")
        with pytest.raises(NoSuchImage, match="no task of node"):
            await hosts["w1"].images.bring(
                replace(task, spec=replace(task.spec, container_spec=container)), REFUSED
            )


async def test_a_manager_that_has_not_heard_yet_where_a_task_is_placed_refuses_nothing(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        service, _ = await hosts.service()
        host = hosts["w1"]
        task = replace(a_task(host.identity.node_id, image=APP), service_id=service.id)
        await put_task(hosts.cluster, replace(task, node_id=""))
        with pytest.raises(Unavailable, match="does not know the task yet"):
            await host.images.bring(task, REFUSED)
        await hosts.cluster.store.update(
            lambda tx: tx.update(replace(tx.view.tasks.find(task.id), node_id=task.node_id))
        )
        with pytest.raises(NoSuchImage, match="denied; and not from the swarm: no manager has an image"):
            await host.images.bring(task, REFUSED)


async def test_only_names_of_images_are_passed_on(tmp_path: Path) -> None:
    name = "a/../b"
    async with running(tmp_path, workers=1) as hosts:
        worker, manager = hosts["w1"], hosts.cluster.managers[0]
        key = hosts["m1"].store.add(name, BASE)
        async with worker.identity.channel(manager.addr) as channel:
            stub: Any = images_pb2_grpc.ImagesStub(channel)
            with pytest.raises(grpc.aio.AioRpcError, match="is no name of an image"):
                await stub.Describe(pb.DescribeImageRequest(image=name, key=key))


async def test_another_node_and_another_manager_take_over_when_one_fails(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3, managers=2) as hosts:
        for name in ("w1", "w2"):
            hosts[name].store.add(APP, BASE, TOP)
        service, _ = await hosts.service()
        hosts["w1"].store.failure = EngineError("the disk is broken")
        first, second = hosts.cluster.managers
        read = first.layer_cache.read

        async def breaks(key: str, digest: str, offset: int) -> AsyncIterator[bytes]:
            async for piece in read(key, digest, offset):
                yield piece
                raise OSError("gone")

        first.layer_cache.read = breaks  # type: ignore[assignment,method-assign]
        assert await hosts["w3"].bring(service) == "w2"
        assert hosts["w3"].store.key(APP) == hosts["w2"].store.key(APP)
        assert second.layer_cache.image(hosts["w2"].store.key(APP)) is not None


@pytest.mark.parametrize("pruned", [False, True])
async def test_a_host_keeps_to_its_image_if_it_is_built_again_meanwhile(tmp_path: Path, pruned: bool) -> None:
    async with running(tmp_path, workers=1) as hosts:
        service, _ = await hosts.service()  # without a record of what the name means
        maker, layer_cache = hosts["m1"].store, hosts.cluster.managers[0].layer_cache
        key, read = maker.add(APP, BASE, TOP), layer_cache.read

        async def restarts(key: str, digest: str, offset: int) -> AsyncIterator[bytes]:
            async for piece in read(key, digest, offset):
                yield piece
                break
            layer_cache.clear()
            layer_cache.read = read  # type: ignore[method-assign]
            if not pruned:
                maker.images["nameless"] = maker.images[APP]
            maker.add(APP, OTHER)
            raise OSError("gone")

        layer_cache.read = restarts  # type: ignore[assignment,method-assign]
        if pruned:
            with pytest.raises(NoSuchImage, match="the image app:1 has changed on m1"):
                await hosts["w1"].bring(service)
            # Others are not held up, nor is the next task of this service.
            key = maker.key(APP)
        await hosts["w1"].bring(service)
        assert hosts["w1"].store.key(APP) == key


async def test_hosts_that_waited_for_the_same_image_share_the_managers(tmp_path: Path) -> None:
    async with running(tmp_path, workers=4, managers=2) as hosts:
        key = hosts["m1"].store.add(APP, BASE, TOP)
        service, _ = await hosts.service()
        await asyncio.gather(*(hosts[f"w{number}"].bring(service) for number in range(1, 5)))
        assert hosts.cluster.managers[1].layer_cache.image(key) is not None


async def test_a_manager_keeps_no_more_than_its_limit(tmp_path: Path) -> None:
    limits = LayerCacheLimits(most_bytes=len(BASE) + len(TOP), free_bytes=0, free_share=0.0, unused_s=1000.0)
    async with running(tmp_path, workers=1, limits=limits) as hosts:
        layer_cache, store = hosts.cluster.managers[0].layer_cache, hosts["m1"].store
        first = store.add(APP, BASE, TOP)
        second = store.add("other:1", OTHER)
        large = store.add("large:1", BASE, TOP, OTHER)
        await hosts["w1"].bring((await hosts.service())[0])
        assert layer_cache.image(first) is not None
        await hosts["w1"].bring((await hosts.service("other:1", name="other"))[0])
        assert (layer_cache.image(first), layer_cache.image(second) is not None) == (None, True)
        service, _ = await hosts.service("large:1", name="large")
        hosts["w1"].store.images.clear()
        with pytest.raises(NoSuchImage, match="m1 did not send the image: this manager's disk has no room"):
            await hosts["w1"].bring(service)
        assert layer_cache.image(large) is None
        assert sum(file.stat().st_size for file in layer_cache._folder.iterdir()) <= limits.most_bytes


async def test_a_push_gives_all_nodes_the_image_of_the_users_host(tmp_path: Path) -> None:
    async with running(tmp_path, workers=2, managers=2) as hosts:
        client = hosts.cluster.client(1)
        with pytest.raises(NotFound, match=f"No such image: {APP}"):
            await client.push_image(APP)
        hosts["m1"].store.add(APP, OTHER)
        key = hosts["m2"].store.add(APP, BASE, TOP)
        hosts["w2"].store.failure = EngineError("no space left on device")
        pushed = await client.push_image(APP)
        assert list(pushed.warnings) == ["m1 has another image app:1 than m2; all get that of m2 now"]

        async def ended() -> dict[str, str]:
            now = await client.push_image(APP, key=pushed.key, push_id=pushed.push_id)
            states = {arrival.hostname: arrival.error or arrival.state for arrival in now.arrivals}
            return {} if "coming" in states.values() else states

        found = await eventually(ended, "no image is on its way any more")
        assert found == {"m1": "there", "m2": "there", "w1": "there", "w2": "no space left on device"}
        assert {hosts[name].store.key(APP) for name in ("m1", "m2", "w1")} == {key}
        assert hosts["w2"].store.key(APP) == ""


async def test_the_last_image_of_a_service_is_not_pruned(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["w1"].store.add(APP, BASE)
        hosts["w1"].store.add("old:1", OTHER)
        hosts["m1"].store.add("old:1", OTHER)
        await hosts.service()
        client = hosts.cluster.client()
        listed = await client.list_images()
        assert sorted((image.hostname, *image.names) for image in listed) == [
            ("m1", "old:1"),
            ("w1", APP),
            ("w1", "old:1"),
        ]
        pruned = await client.prune_images({"dangling": ["false"]}, "w1")
        assert [(one.hostname, *one.removed) for one in pruned] == [("w1", "untagged: old:1")]
        assert list(hosts["w1"].store.images) == [APP]
        with pytest.raises(InvalidArgument, match="invalid filter 'colour'"):
            await client.list_images({"colour": ["red"]})
