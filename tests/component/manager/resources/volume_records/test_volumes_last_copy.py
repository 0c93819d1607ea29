"""``volume rm`` and ``volume prune`` leave what may be the last copy of some data."""

import pytest
from msgspec.structs import replace
from support.managers import eventually
from support.volume_hosts import running

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.replication import Replication
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.volumes import removal
from pyswarm.manager.resources.volume_records import volume_id


def data(node_id: str) -> Volume:
    return Volume(id=volume_id(node_id, "data"), spec=VolumeSpec(name="data"), node_id=node_id, has_data=True)


@pytest.mark.parametrize("fault", ["missing", "unreachable"])
async def test_a_lost_volume_with_a_standby_needs_force_and_leaves_the_standby(
    fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    forgotten: list[Volume] = []

    def forget(tx: Transaction, node_id: str, name: str) -> None:
        forgotten.append(tx.view.volumes.find(volume_id(node_id, name)))

    monkeypatch.setattr(removal, "release_volume" if fault == "missing" else "give_up_volume", forget)
    async with running(2) as (cluster, (one, two)):
        volume = replace(
            data(one.identity.node_id), uid="u", replication=Replication(standby_node_id=two.identity.node_id)
        )
        await cluster.store.update(lambda tx: tx.create(volume))
        if fault == "unreachable":
            one.disconnect()
            await eventually(lambda: len(cluster.managers[0].queries.listening()) == 1, "h1 is silent")
        with pytest.raises(FailedPrecondition, match=r"may be the last copy; .* failover h1/data"):
            await cluster.client().remove_volume("data")
        await cluster.client().remove_volume("data", force=True)
        # Copies are deleted by the uid of the volume that was removed.
        assert [(each.uid == "u", each.replication) for each in forgotten] == [(False, Replication())]


async def test_prune_leaves_the_copies_on_the_target_of_a_move() -> None:
    async with running(2) as (cluster, (one, two)):
        ids = tuple(volume_id(host.identity.node_id, "data") for host in (one, two))
        one.has("data")
        two.has("data", "other")
        await cluster.store.update(lambda tx: tx.create(data(one.identity.node_id)))
        await cluster.store.update(lambda tx: tx.create(Operation(id="o", spec=OperationSpec(volumes=ids))))
        await cluster.client().prune_volumes({"all": ["true"]})
        assert sorted(two.engine.stored) == ["data"]
