"""Second copies of images and the removal of superseded ones, through real managers and agents over loopback."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.image_hosts import APP, BASE, OTHER, TOP, Hosts, running

from pyswarm.agent.engine.imagestore import DiskSpace
from pyswarm.agent.images.cleanup import is_low_on_space
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import ImageArrival, Node, NodeState, Service
from pyswarm.common.types.deployment import Deployment, DeploymentInfo, DeploymentSpec, DeploymentState
from pyswarm.common.types.image import COMING, FAILED
from pyswarm.common.types.node import NodeImage
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.tasks.deployments.snapshot import take_snapshot
from pyswarm.manager.tasks.images import ImageUpkeep
from pyswarm.manager.tasks.images.holders import holders
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "node_images_v4.hex"
NAMES = ("m1", "w1", "w2")
FULL = DiskSpace(free_bytes=1, total_bytes=2**40)


@asynccontextmanager
async def swarm(folder: Path, workers: int = 2) -> AsyncIterator[tuple[Hosts, ImageUpkeep]]:
    async with running(folder, workers) as hosts:
        yield hosts, ImageUpkeep(hosts.cluster.store, hosts.cluster.managers[0].queries)


async def settled(upkeep: ImageUpkeep) -> list[ImageArrival]:
    while True:
        arrivals = await upkeep.copy_for(["web"])
        if all(arrival.state != COMING for arrival in arrivals):
            return arrivals
        await asyncio.sleep(0.02)


async def having(hosts: Hosts, key: str) -> list[str]:
    return [name for name in NAMES if await hosts[name].store.find(APP, key)]


async def rebuilt(hosts: Hosts, service: Service, layer: bytes) -> str:
    key, present = hosts["m1"].store.rebuild(APP, layer), hosts.cluster.store.view.services.find(service.id)
    await hosts.cluster.client().update_service(
        present.id, present.version.index, present.spec, resolve_image=True
    )
    return key


async def test_an_image_gets_one_more_copy_and_another_when_a_host_is_lost(tmp_path: Path) -> None:
    async with swarm(tmp_path) as (hosts, upkeep):
        key, store = hosts["m1"].store.add(APP, BASE), hosts.cluster.store
        await hosts.service(name="web")
        assert await settled(upkeep) == []
        _, second = await having(hosts, key)
        lost = store.view.nodes.find(hosts[second].identity.node_id)
        assert holders(store.view.nodes.values()) == {key: {hosts["m1"].identity.node_id, lost.id}}

        await store.update(lambda tx: tx.update(replace(lost, status=replace(lost.status, state=NodeState.DOWN))))
        assert await settled(upkeep) == []
        assert await having(hosts, key) == list(NAMES)
        assert len(holders(store.view.nodes.values())[key]) == 3, "a host that is down keeps its record"


async def test_a_single_host_has_nothing_to_wait_for(tmp_path: Path) -> None:
    async with swarm(tmp_path, workers=0) as (hosts, upkeep):
        hosts["m1"].store.add(APP, BASE)
        await hosts.service(name="web")
        assert await upkeep.copy_for(["web"]) == []


async def test_each_host_that_cannot_take_the_image_is_tried_and_reported(tmp_path: Path) -> None:
    async with swarm(tmp_path) as (hosts, upkeep):
        hosts["m1"].store.add(APP, BASE)
        hosts["w1"].store.disk = hosts["w2"].store.disk = FULL
        await hosts.service(name="web")
        assert sorted((each.hostname, each.state, each.error) for each in await settled(upkeep)) == [
            (name, FAILED, "its disk has too little free space") for name in ("w1", "w2")
        ]


async def test_a_copy_leaves_the_name_to_the_hosts_own_image(tmp_path: Path) -> None:
    async with swarm(tmp_path, workers=1) as (hosts, upkeep):
        key, own = hosts["m1"].store.add(APP, BASE), hosts["w1"].store.add(APP, OTHER)
        await hosts.service(name="web")
        await settled(upkeep)
        await upkeep.remove_superseded(await upkeep.inventories())
        assert (hosts["w1"].store.key(APP), bool(await hosts["w1"].store.find(APP, key))) == (own, True)


@pytest.mark.parametrize("has_last_image", [True, False])
async def test_a_copy_for_a_rollback_does_not_get_the_name(tmp_path: Path, has_last_image: bool) -> None:
    async with swarm(tmp_path, workers=1) as (hosts, upkeep):
        store, worker = hosts.cluster.store, hosts["w1"].store
        old_key = hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service(name="web")
        spec = DeploymentSpec(name="app", services=(store.view.services.find(service.id).spec,))
        healthy = Deployment(id="app/1", number=1, spec=spec, state=DeploymentState.HEALTHY)
        await store.update(lambda tx: tx.create(healthy))
        last_key = await rebuilt(hosts, service, TOP)
        if has_last_image:
            await settled(upkeep)
        await hosts.cluster.client().remove_service(service.id)

        while True:
            plan = await upkeep.copy(await upkeep.inventories())
            if not plan.arrivals:
                break
            await asyncio.sleep(0.02)

        assert await worker.find(APP, old_key) is not None
        named = await worker.find(APP)
        assert (named and named.content.key) == (last_key if has_last_image else None)


async def test_copies_go_when_no_rollback_needs_them_and_a_users_builds_stay(tmp_path: Path) -> None:
    async with swarm(tmp_path, workers=1) as (hosts, upkeep):
        keys = [hosts["m1"].store.add(APP, BASE)]
        service, _ = await hosts.service(name="web")
        for layer in (TOP, OTHER):
            await settled(upkeep)
            keys.append(await rebuilt(hosts, service, layer))
        await settled(upkeep)
        await upkeep.remove_superseded(await upkeep.inventories())
        assert {image.key for image in await hosts["w1"].store.every()} == set(keys[1:])
        assert {image.key for image in await hosts["m1"].store.every()} == set(keys)


async def test_only_as_much_build_cache_goes_as_space_needs(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        store, left = hosts["m1"].store, []
        store.add(f"{APP}-source-{'0' * 16}", BASE)
        for free_bytes in (19, 18, 1):
            store.disk, store.build_cache = DiskSpace(free_bytes, 100), [0, 2, 30, 200]
            await hosts["m1"].images.cleanup.trim_build_cache()
            left.append(store.build_cache)
        assert left == [[0, 2, 30, 200], [0, 2, 30], [0]]


async def test_a_large_disk_that_is_nearly_full_counts_beside_a_small_one_with_less_room() -> None:
    disks = [DiskSpace(free_bytes=15, total_bytes=25), DiskSpace(free_bytes=20, total_bytes=500)]
    assert await is_low_on_space(mock.Mock(disks=mock.AsyncMock(return_value=disks)))


async def test_the_build_cache_stays_on_a_host_where_only_its_user_builds(tmp_path: Path) -> None:
    async with running(tmp_path, workers=0) as hosts:
        store = hosts["m1"].store
        store.add(APP, BASE)
        store.disk, store.build_cache = DiskSpace(1, 100), [0, 2, 30, 200]
        await hosts["m1"].images.cleanup.trim_build_cache()
        assert store.build_cache == [0, 2, 30, 200]


def test_the_encoding_of_the_images_of_a_node_has_not_changed() -> None:
    node, golden = Node(id="n", images=(NodeImage(key="k", source_tags=("t",)),)), GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(node), golden)
    assert entry.decode_object(entry.kind_of(node), msgspec.Raw(bytes.fromhex(golden))) == node


async def test_only_the_last_healthy_deployment_keeps_its_image_when_space_is_low(tmp_path: Path) -> None:
    async with swarm(tmp_path, workers=1) as (hosts, upkeep):
        store, worker = hosts.cluster.store, hosts["w1"].store
        keys = [hosts["m1"].store.add(APP, BASE)]
        service, _ = await hosts.service(name="web")
        for number in range(1, 5):
            await settled(upkeep)
            spec = DeploymentSpec(name="app", services=(store.view.services.find(service.id).spec,))
            state = DeploymentState.HEALTHY if number == 1 else DeploymentState.FAILED
            new = Deployment(id=f"app/{number}", number=number, spec=spec, state=state)
            await store.update(lambda tx, new=new: tx.create(new))
            keys.append(await rebuilt(hosts, service, bytes([number]) * 100))
        await settled(upkeep)
        for disk, left in ((worker.disk, keys), (FULL, [keys[0], *keys[3:]])):
            worker.disk = disk
            await upkeep.remove_superseded(await upkeep.inventories())
            assert {image.key for image in await worker.every()} == set(left)


async def test_the_history_says_image_gone_exactly_if_a_rollback_refuses(tmp_path: Path) -> None:
    async with swarm(tmp_path, workers=1) as (hosts, upkeep):
        store, client = hosts.cluster.store, hosts.cluster.client()
        old_key = hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service(name="web", labels={STACK_LABEL: "app", PROJECT_LABEL: "app"})
        await settled(upkeep)
        opened, spec = store.view.deployments.find("app/1"), take_snapshot(store.view, "app").spec
        await store.update(lambda tx: tx.update(replace(opened, spec=spec, state=DeploymentState.HEALTHY)))
        await rebuilt(hosts, service, b"2" * 100)
        await settled(upkeep)

        async def missing_images() -> tuple[str, ...]:
            listed = (await client.call(calls.LIST_DEPLOYMENTS, pb.DeploymentRequest(name="app"))).objects
            return msgspec.msgpack.decode(listed[0], type=DeploymentInfo).missing_images

        def remove_old_image(name: str) -> None:
            engine = hosts[name].store
            engine.images = {tag: image for tag, image in engine.images.items() if engine.key(tag) != old_key}

        rollback = pb.RollbackRequest(name="app", number=1)
        remove_old_image("m1")
        assert await missing_images() == ()
        await client.call(calls.PLAN_ROLLBACK, rollback)

        # As in a restored swarm, the service's previous spec and the nodes' records still name the image.
        remove_old_image("w1")
        assert await missing_images() == (APP,)
        with pytest.raises(FailedPrecondition, match="no host that is up has the image"):
            await client.call(calls.PLAN_ROLLBACK, rollback)
