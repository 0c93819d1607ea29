"""From which backup, and on which node, the volumes of lost nodes are restored."""

from datetime import timedelta

import pytest
from msgspec.structs import replace
from support.state_objects import add
from support.store import local_store

from pyswarm.common.errors import NotFound
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    EPOCH,
    Cluster,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Service,
    ServiceSpec,
    TaskSpec,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup, BackupSpec, Snapshot
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.common.types.container import ContainerSpec, Mount
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.volume_data.recovery.placement import plan_recovery


def node(node_id: str, hostname: str) -> Node:
    """Lost if its ID begins with "old"."""
    state = NodeState.DOWN if node_id.startswith("old") else NodeState.READY
    description = NodeDescription(hostname=hostname)
    return Node(id=node_id, description=description, status=NodeStatus(state=state))


def volume(node_id: str, name: str, slot: int = 1) -> Volume:
    claim = VolumeClaim(service_id="db", service_name="db", slot=slot)
    return Volume(
        id=volume_id(node_id, name),
        uid=f"{name}{slot}",
        node_id=node_id,
        spec=VolumeSpec(name=name),
        claims=(claim,),
    )


def backup(uid: str, day: int = 1, node_id: str = "") -> Backup:
    return Backup(
        id=f"{uid}-day{day}",
        snapshot=Snapshot(id="0" * 64),
        spec=BackupSpec(name=uid),
        repository=Repository(store="" if node_id else "offsite", node_id=node_id, volume_id=uid),
        started_at=EPOCH + timedelta(days=day),
    )


async def swarm(*objects: Stored) -> View:
    store, _ = local_store(SystemClock())
    cluster = Cluster(id="c", backup_stores=BackupStores(stores=(BackupStore(name="offsite"),)))
    mounts = tuple(Mount(type="volume", source=name, target=f"/{name}") for name in ("data", "wal"))
    db = Service(
        id="db", spec=ServiceSpec(name="db", task_template=TaskSpec(container_spec=ContainerSpec(mounts=mounts)))
    )
    await add(store, cluster, db, node("old2", "h2"), node("old3", "h3"))
    for each in objects:
        await add(store, each)
    return store.view


def outcome(view: View, *refs: str, target: str = "") -> dict[str, str]:
    plan = plan_recovery(view, refs, target)
    return {each.name: each.problem or f"{each.backup_id} on {each.node_id}" for each in plan.volumes}


async def test_the_newest_reachable_backup_goes_to_the_host_of_the_same_name() -> None:
    backups = backup("data1", 1), backup("data1", 2), backup("data1", 3, node_id="old3")
    view = await swarm(node("new1", "h1"), node("new2", "h2"), volume("old2", "data"), *backups)
    assert outcome(view) == {"h2/data": "data1-day2 on new2"}
    assert outcome(view, "h2", target="h1") == {"h2/data": "data1-day2 on new1"}
    assert outcome(view, "h3") == {}
    with pytest.raises(NotFound, match="h1 is not a lost node"):
        outcome(view, "h1")


async def test_a_slots_volumes_stay_together_and_those_of_one_name_apart() -> None:
    volumes = volume("old2", "data"), volume("old2", "wal"), volume("old3", "data", 2)
    view = await swarm(node("a", "a"), node("b", "b"), *volumes, *(backup(each.uid) for each in volumes))
    assert outcome(view) == {
        "h2/data": "data1-day1 on a",
        "h2/wal": "wal1-day1 on a",
        "h3/data": "data2-day1 on b",
    }
    assert outcome(view, target="a")["h3/data"] == "a has a volume data already: add a node"


async def test_the_volumes_of_a_removed_service_stay_together() -> None:
    claims = (VolumeClaim(service_name="gone", slot=1),)
    volumes = [replace(volume("old2", name), claims=claims) for name in ("data", "wal")]
    view = await swarm(node("a", "a"), node("b", "b"), *volumes, *(backup(each.uid) for each in volumes))
    assert outcome(view) == {"h2/data": "data1-day1 on a", "h2/wal": "wal1-day1 on a"}


async def test_a_repeated_recovery_joins_the_volume_that_is_already_back() -> None:
    view = await swarm(node("a", "h2"), node("b", "b"), volume("b", "data"), volume("old2", "wal"), backup("wal1"))
    assert outcome(view) == {"h2/wal": "wal1-day1 on b"}


async def test_a_volume_without_a_backup_is_named() -> None:
    view = await swarm(
        node("a", "a"), volume("old2", "data"), volume("old3", "data", 2), backup("data2", node_id="old2")
    )
    assert outcome(view) == {
        "h2/data": "it has no backup",
        "h3/data": "its backups are on nodes that are down",
    }


async def test_backups_on_a_removed_node_are_not_said_to_be_down() -> None:
    view = await swarm(node("a", "a"), volume("old2", "data"), backup("data1", node_id="removed"))
    assert outcome(view) == {"h2/data": "its backups are on nodes that were removed"}


@pytest.mark.parametrize(
    "status",
    [
        NodeStatus(state=NodeState.DISCONNECTED),
        NodeStatus(state=NodeState.UNKNOWN),
        NodeStatus(state=NodeState.DOWN, engineless=True),
    ],
    ids=["restarting", "joining", "without an engine"],
)
async def test_a_node_that_is_only_not_ready_keeps_its_volumes_and_backups(status: NodeStatus) -> None:
    volumes = volume("old2", "data"), volume("b", "wal", 2)
    backups = backup("data1", 1), backup("data1", 2, node_id="b"), backup("wal2")
    view = await swarm(node("a", "a"), replace(node("b", "b"), status=status), *volumes, *backups)
    assert [lost.hostname for lost in plan_recovery(view).nodes] == ["h2", "h3"]
    assert outcome(view) == {"h2/data": "data1-day2 on a"}


async def test_a_backup_does_not_replace_a_newer_standby() -> None:
    async def with_standby(node_id: str, backup_day: int) -> View:
        copied = Replication(standby_node_id=node_id, copied_at=EPOCH + timedelta(days=2))
        data = replace(volume("old2", "data"), settings=VolumeSettings(standby=1), replication=copied)
        return await swarm(node("a", "a"), data, backup("data1", backup_day))

    refusal = "its standby is newer than any backup: run 'pyswarm volume failover old2/data' afterwards"
    assert outcome(await with_standby("a", 1)) == {"h2/data": refusal}
    assert outcome(await with_standby("a", 3)) == {"h2/data": "data1-day3 on a"}
    assert outcome(await with_standby("old3", 1)) == {"h2/data": "data1-day1 on a"}


async def test_a_newer_standby_holds_up_no_other_volume_and_its_group_joins_it() -> None:
    copied = Replication(standby_node_id="b", copied_at=EPOCH + timedelta(days=2))
    data = replace(volume("old2", "data"), settings=VolumeSettings(standby=1), replication=copied)
    others = volume("old2", "wal"), volume("old3", "data", 2)
    view = await swarm(node("a", "a"), node("b", "b"), data, *others, *(backup(each.uid) for each in others))
    found = outcome(view)
    assert (found["h2/wal"], found["h3/data"]) == ("wal1-day1 on b", "data2-day1 on a")
