"""Who may read and replace a volume's baseline, and how long it is kept."""

from pathlib import Path

from support.stack_volumes import add_volume_hosts
from support.stack_world import MINE, labels, stack_world

from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.mounts import volume_id


async def test_a_baseline_belongs_to_its_volume_and_is_replaced_by_one_client_at_a_time(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()
        await add_volume_hosts(world)
        node = next(node for node in world.store.view.nodes.values() if node.description.hostname == "h1")

        def create(tx: Transaction) -> None:
            for stack in (MINE, "other"):
                spec = VolumeSpec(name=f"{stack}_src", labels=labels(stack))
                tx.create(Volume(id=volume_id(node.id, spec.name), spec=spec, node_id=node.id, uid=stack))

        await world.store.update(create)
        own, other = f"/pyswarm/volumes/{MINE}_src", "/pyswarm/volumes/other_src"
        assert (await world.admin("POST", f"{other}/baseline", "theirs")).status == 204
        for method, verb in (("GET", "baseline"), ("POST", "baseline"), ("POST", "compare"), ("POST", "sync")):
            assert (await world.operator(method, f"{other}/{verb}", "mine")).status == 404

        assert (await world.operator("POST", f"{own}/baseline", "one")).status == 204
        assert "out of sequence" in (await world.operator("POST", f"{own}/baseline", "late")).text
        version = (await world.operator("GET", f"{own}/baseline")).json["Version"]
        await world.store.update(lambda tx: tx.delete(tx.view.volumes.find(volume_id(node.id, "other_src"))))
        started = (await world.operator("POST", f"{own}/sync?version={version}", "two")).json
        assert (await world.operator("GET", f"/pyswarm/operations/{started['ID']}")).json["Kind"] == "sync"
        assert [(one.id, one.content) for one in world.store.view.baselines.values()] == [(MINE, b'"two"')]


async def test_a_path_is_named_with_its_host_and_needs_the_permission_to_mount_it(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()
        await add_volume_hosts(world)

        def create(tx: Transaction) -> None:
            for node in tx.view.nodes.values():
                spec = VolumeSpec(name="/srv/conf", labels=labels(MINE))
                tx.create(Volume(id=volume_id(node.id, spec.name), spec=spec, node_id=node.id, uid=node.id))

        await world.store.update(create)
        path = "/pyswarm/volumes/h1%3A%2Fsrv%2Fconf"
        assert (await world.admin("GET", f"{path}/baseline")).json["Hostname"] == "h1"
        for method, verb in (("GET", "baseline"), ("POST", "baseline"), ("POST", "compare"), ("POST", "sync")):
            assert (await world.operator(method, f"{path}/{verb}", "mine")).status == 403
