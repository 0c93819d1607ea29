"""Each field of a volume's record says whether it travels to another node."""

from datetime import UTC, datetime

import msgspec
import pytest
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.types import Node, Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.copies import MovedAway, Predecessor, Provenance, SetAside
from pyswarm.common.types.large_data import PendingLargeData
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import (
    ExceededPause,
    ImageMount,
    Obstacle,
    OutdatedCopy,
    RemovedNode,
    Replacement,
    RestoreState,
    VolumeSettings,
)
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.relocation import move_claims, relocated

#: Set by the store, or derived from the node.
IDENTITY = {"id", "version", "created_at", "updated_at", "node_id", "claims"}
OF_THE_NODE = {
    "removed_node": RemovedNode(hostname="h1"),
    "is_missing": True,
    "found_on": ("n3",),
    "found_in_trash": "entry",
    "mount_point": "/srv",
    "inner_disks": ("/srv/photos",),
    "absent_inner_disk": "/srv/photos",
    "moved_away": MovedAway(hostname="h2"),
    "first_recorded_at": datetime(2025, 1, 1, tzinfo=UTC),
    "left_out": "belongs to the system",
}
#: They travel with the data, but do not hold for other data that is adopted.
OF_THE_FILES = {
    "restore": RestoreState.FAILED,
    "is_labelled": True,
    "is_shadowed": True,
    "exceeded_pause": ExceededPause(pause_s=5),
    "unprotected": Obstacle.BUSY,
    "pending_large": PendingLargeData(size_bytes=1),
}
OF_THE_VOLUME = {
    "spec": VolumeSpec(name="data", labels={"a": "b"}),
    "uid": "u1",
    "settings": VolumeSettings(backup_every_s=60),
    "has_data": True,
    "replication": Replication(epoch=3),
    "replacement": Replacement(at=datetime(2026, 1, 1, tzinfo=UTC)),
    "outdated": (OutdatedCopy(node_id="n4"),),
    "last_used_on": "n0",
    "declared_at": (ImageMount(service_name="db", target="/data"),),
    "retention_waits_until": datetime(2026, 1, 2, tzinfo=UTC),
    "set_aside": SetAside(uid="u0"),
    "provenance": Provenance(made_for="shop"),
    "predecessors": (Predecessor(uid="u0"),),
    "trash_entry_id": "e1",
    "compared_at": datetime(2026, 1, 3, tzinfo=UTC),
    "compared_parts": 3,
    "is_discarded": True,
}
CLAIM = VolumeClaim(service_name="db", slot=1)
VOLUME = Volume(
    id=volume_id("n1", "data"), node_id="n1", claims=(CLAIM,), **OF_THE_NODE, **OF_THE_FILES, **OF_THE_VOLUME
)


def values_set(volume: Volume) -> dict[str, object]:
    values, defaults = msgspec.structs.asdict(volume), msgspec.structs.asdict(Volume(id=""))
    return {name: value for name, value in values.items() if name not in IDENTITY and value != defaults[name]}


def test_a_new_field_has_to_be_listed_here() -> None:
    assert set(Volume.__struct_fields__) == {"real_path", *IDENTITY, *OF_THE_NODE, *OF_THE_FILES, *OF_THE_VOLUME}


def test_a_move_or_failover_takes_all_but_what_concerns_the_former_node() -> None:
    moved = relocated(VOLUME, "n2")
    assert (moved.id, moved.node_id, moved.claims) == (volume_id("n2", "data"), "n2", (CLAIM,))
    assert values_set(moved) == OF_THE_VOLUME | OF_THE_FILES


@pytest.mark.parametrize("is_same_data", [True, False])
async def test_a_host_that_rejoins_keeps_what_is_known_of_the_files_and_adopted_data_does_not(
    is_same_data: bool,
) -> None:
    store, _ = local_store(VirtualClock())
    await add(store, Node(id="n2"), VOLUME)
    await store.update(
        lambda tx: move_claims(tx, tx.view.volumes.find(VOLUME.id), "n2", is_same_data=is_same_data)
    )
    (moved,) = store.view.volumes.values()
    expected = OF_THE_FILES if is_same_data else {"replacement": Replacement(at=moved.updated_at)}
    assert (moved.node_id, moved.claims, values_set(moved)) == ("n2", (CLAIM,), OF_THE_VOLUME | expected)


@pytest.mark.parametrize(("is_same_data", "real_path"), [(True, "/mnt/data"), (False, "")])
async def test_only_a_host_that_rejoins_keeps_the_target_of_a_link(is_same_data: bool, real_path: str) -> None:
    path = Volume(
        id=volume_id("n1", "/srv/data"),
        spec=VolumeSpec(name="/srv/data"),
        node_id="n1",
        uid="u",
        real_path="/mnt/data",
    )
    assert relocated(path, "n2").real_path == "/srv/data"
    store, _ = local_store(VirtualClock())
    await add(store, Node(id="n2"), msgspec.structs.replace(path, removed_node=RemovedNode()))
    await store.update(lambda tx: move_claims(tx, tx.view.volumes.find(path.id), "n2", is_same_data=is_same_data))
    assert [volume.real_path for volume in store.view.volumes.values()] == [real_path]
