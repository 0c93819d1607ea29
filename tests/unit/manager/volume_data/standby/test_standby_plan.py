"""Where standbys go, what becomes of the copies that nodes report, and what users are told."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.cli.commands.volume.failover import consequences
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.types import (
    Node,
    NodeAvailability,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    ResourceRequirements,
    Resources,
    Service,
    ServiceSpec,
    TaskSpec,
    Volume,
    VolumeClaim,
    VolumeInfo,
    VolumeSpec,
)
from pyswarm.common.types.container import ContainerSpec, Mount
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.replication import Replica, Replication
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import with_options
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.monitoring.events.changes import event_for_change
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.settings import check_settings
from pyswarm.manager.resources.volume_records.stopped import stopped_volumes, why_held
from pyswarm.manager.volume_data.operations import failover
from pyswarm.manager.volume_data.standby.decisions import ReplicaAction, choose_target, steps_for
from pyswarm.manager.volume_data.standby.status import with_standbys

NOW = datetime(2030, 1, 1, tzinfo=UTC)
COPIED_AT = NOW - timedelta(seconds=20.5)
COPIED_S = int(COPIED_AT.timestamp())


def node(name: str, *, down_s: int = 0, availability: str = "active") -> Node:
    status = NodeStatus(state=NodeState.DOWN if down_s else NodeState.READY, since=NOW - timedelta(seconds=down_s))
    description = NodeDescription(hostname=name)
    return Node(
        id=name, spec=NodeSpec(availability=NodeAvailability(availability)), description=description, status=status
    )


def data(node_id: str = "h1", standby: int = 1, **state: Any) -> Volume:
    return Volume(
        id=volume_id(node_id, "data"),
        spec=VolumeSpec(name="data"),
        node_id=node_id,
        uid=f"u{node_id}",
        settings=VolumeSettings(size_bytes=1 << 30, standby=standby),
        replication=Replication(**{"epoch": 1, "standby_node_id": "h2", "copied_at": COPIED_AT, **state}),
    )


def db(**template: Any) -> Service:
    """The service ``s``, which mounts the volume."""
    container = ContainerSpec(mounts=(Mount(type="volume", source="data", target="/data"),))
    return Service(
        id="s", spec=ServiceSpec(name="db", task_template=TaskSpec(container_spec=container, **template))
    )


async def view_of(*objects: Stored) -> View:
    """Has the objects, and the nodes h1 to h3 unless they are among them."""
    store, _ = local_store(VirtualClock())
    by_id: dict[str, Stored] = {name: node(name) for name in ("h1", "h2", "h3")}
    for each in (by_id | {each.id: each for each in objects}).values():
        await add(store, each)
    return store.view


@pytest.mark.parametrize(
    ("other", "target"),
    [
        (node("h2", availability="pause"), "h2"),
        (node("h2", down_s=200), "h2"),
        (node("h2", down_s=400), "h3"),
        (node("h2", availability="drain"), "h3"),
        (data("h2"), "h3"),
    ],
)
async def test_a_standby_stays_where_it_is_while_it_could_be_used_there(other: Stored, target: str) -> None:
    assert choose_target(await view_of(data(), other), data(), NOW, {}, ()) == target


async def test_a_new_standby_meets_the_constraints_and_prefers_the_node_with_fewer() -> None:
    volume = replace(data(standby_node_id=""), claims=(VolumeClaim(service_id="s", service_name="db", slot=1),))
    view = await view_of(db(placement=Placement(constraints=("node.hostname!=h2",))), volume, node("h4"))
    assert choose_target(view, volume, NOW, {}, ()) == "h3"
    assert choose_target(view, volume, NOW, {"other": "h3"}, ()) == "h4"
    assert choose_target(view, volume, NOW, {}, ("h3", "h4")) == ""


@pytest.mark.parametrize(("memory_bytes", "target"), [(2, "h3"), (1, "h2")])
async def test_a_new_standby_prefers_a_node_with_room_for_the_whole_group(memory_bytes: int, target: str) -> None:
    def sized(name: str, size: int) -> Node:
        description = replace(node(name).description, resources=Resources(memory_bytes=size))
        return replace(node(name), description=description)

    one = db(resources=ResourceRequirements(reservations=Resources(memory_bytes=1)))
    other = replace(one, id="t", spec=replace(one.spec, name="other"))
    claims = tuple(VolumeClaim(service_id=each.id, service_name=each.spec.name, slot=1) for each in (one, other))
    volume = replace(data(standby_node_id=""), claims=claims)
    view = await view_of(one, other, volume, sized("h2", 1), sized("h3", memory_bytes))
    assert choose_target(view, volume, NOW, {}, ()) == target


@pytest.mark.parametrize(
    ("node_id", "replica", "down", "standby", "action"),
    [
        ("h3", Replica(epoch=0, is_live=True), "", 1, ReplicaAction.SET_ASIDE),
        ("h3", Replica(epoch=1, is_live=True), "h1", 1, None),
        ("h3", Replica(epoch=2, is_live=True), "", 1, ReplicaAction.REPORT_NEWER),
        ("h1", Replica(epoch=2, is_live=True), "", 1, ReplicaAction.ADOPT_EPOCH),
        ("h1", Replica(epoch=1, is_live=True, target_ids=("h2", "h3")), "", 1, ReplicaAction.FORGET),
        ("h2", Replica(epoch=1, copied_at_s=COPIED_S), "h1", 1, None),
        ("h2", Replica(epoch=1), "", 0, ReplicaAction.DROP),
        ("h2", Replica(epoch=1), "h1", 0, ReplicaAction.RELEASE),
        ("h3", Replica(epoch=1), "", 1, ReplicaAction.DROP),
        ("h3", Replica(epoch=2), "", 1, ReplicaAction.RELEASE),
        ("h3", Replica(epoch=1), "h2", 1, None),
        ("h1", Replica(epoch=1), "h2", 1, ReplicaAction.DROP),
        ("h1", Replica(epoch=1, copied_at_s=COPIED_S), "h2", 1, None),
        ("h3", Replica(epoch=1, copied_at_s=COPIED_S - 60), "h1", 1, None),
        ("h3", Replica(epoch=1, copied_at_s=COPIED_S + 9), "h1", 1, ReplicaAction.ADOPT_STANDBY),
        ("h3", Replica(epoch=1, copied_at_s=COPIED_S - 60), "h1 h2", 1, ReplicaAction.ADOPT_STANDBY),
    ],
)
async def test_what_becomes_of_a_replica(
    node_id: str, replica: Replica, down: str, standby: int, action: ReplicaAction | None
) -> None:
    volume = data(standby=standby)
    view = await view_of(volume, *(node(name, down_s=9) for name in down.split()))
    steps = steps_for(view, node_id, replica, volume, "h2", was_removed=False)
    assert [step.action for step in steps] == ([action] if action else [])


@pytest.mark.parametrize(
    ("volume", "other", "refusal"),
    [
        (data(standby=0, standby_node_id=""), node("h3"), "volume data has no standby"),
        (data(standby_node_id="", error="no room"), node("h3"), "no complete copy yet: no room"),
        (data(), node("h2", down_s=9), "is on h2, which is down"),
        (data(standby_node_id="gone"), node("h3"), "a node that was removed"),
        (data(), data("h2"), "h2 has a volume data already"),
        (
            replace(data(), claims=(VolumeClaim(service_id="s"),)),
            db(),
            "db uses volume data, and cannot move with it",
        ),
    ],
)
async def test_an_impossible_failover_is_refused(volume: Volume, other: Stored, refusal: str) -> None:
    with pytest.raises(FailedPrecondition, match=refusal):
        failover.plan(await view_of(volume, other), volume, NOW)


async def test_the_age_before_a_failover_is_rounded_up() -> None:
    plan = failover.plan(await view_of(data()), data(), NOW)
    assert consequences(msgspec.to_builtins(plan)) == [
        "The copy of data on h2 is 21s old. Later writes will be missing.",
        "h1 is not down. A move of the volume would lose nothing.",
    ]


def test_copies_of_one_age_are_not_said_to_differ() -> None:
    plan = {"Source": "h1", "Target": "h2", "Volumes": [{"Name": "data", "Age": 3}, {"Name": "wal", "Age": 3}]}
    assert "These volumes fail over together, but their copies may be from different moments." in consequences(
        plan
    )


async def test_no_move_is_advised_for_a_volume_with_a_later_epoch_elsewhere() -> None:
    volume = data(newer_node_id="h2")
    assert consequences(msgspec.to_builtins(failover.plan(await view_of(volume), volume, NOW))) == [
        "h2 has a newer copy of data. Writes on h1 since then will be missing."
    ]


async def test_the_list_warns_of_a_late_standby_and_of_unsent_writes_while_they_exist() -> None:
    volume = data(error="h2: the node is down", unsent="h3/data-unsent")
    copy = VolumeInfo(node_id="h3", hostname="h3", name="data-unsent", set_aside=SetAside(name="data"))
    listed = [VolumeInfo(name="data", stored=volume), copy]
    view, later = await view_of(volume), NOW + timedelta(minutes=1)
    late = "the standby of volume data is 1m21s old: h2: the node is down"
    unsent = "h3/data-unsent has the writes that volume data lost in its failover"
    for volumes, warnings in ((listed, (unsent, late)), (listed[:1], (late,))):
        status = with_standbys(view, volumes, later)[0].standby
        assert status is not None
        assert (status.hostname, status.age_s, status.warnings) == ("h2", 81, warnings)


async def test_no_task_starts_on_a_volume_with_an_earlier_epoch() -> None:
    task = a_task("h1", mounts=(Mount(type="volume", source="data", target="/data"),))
    assert not why_held(stopped_volumes(await view_of(data())), task, "h1")
    held = why_held(stopped_volumes(await view_of(data(newer_node_id="h2"))), task, "h1")
    assert held == (
        "waiting for the failover of volume data, as h2 has a newer copy: "
        "continue there with 'pyswarm volume failover h1/data'"
    )


def test_events_tell_of_changes_but_not_of_each_round() -> None:
    assert event_for_change(data(), data(copied_at=NOW), 0) is None
    assert event_for_change(None, data(standby=0, standby_node_id=""), 0) is None
    event = event_for_change(data(), replace(data(is_late=True), updated_at=NOW + timedelta(seconds=44.5)), 0)
    assert event is not None
    assert (event.type, event.attributes["state"], event.attributes["age"]) == ("standby", "late", "65s")


@pytest.mark.parametrize("options", [{"standby": "1"}, {"standby": "1", "size": "1G", "fs": "xfs"}])
async def test_a_standby_needs_btrfs(options: dict[str, str]) -> None:
    with pytest.raises(InvalidArgument, match="needs a size and btrfs to have a standby"):
        check_settings(await view_of(), "data", with_options(VolumeSettings(), options), VolumeSettings())


@pytest.mark.parametrize(
    ("promoted", "original", "action"),
    [
        (Replica(epoch=2, is_unused=True), Replica(epoch=1, is_intact=True), ReplicaAction.UNDO_PROMOTION),
        (Replica(epoch=2), Replica(epoch=1, is_intact=True), ReplicaAction.REPORT_NEWER),
        (Replica(epoch=3, is_unused=True), Replica(epoch=1, is_intact=True), ReplicaAction.REPORT_NEWER),
        (Replica(epoch=2, is_unused=True), Replica(epoch=1), ReplicaAction.REPORT_NEWER),
        (Replica(epoch=2, is_unused=True), None, ReplicaAction.REPORT_NEWER),
    ],
)
async def test_a_promotion_is_undone_only_if_the_original_has_all_its_data(
    promoted: Replica, original: Replica | None, action: ReplicaAction
) -> None:
    view, replica = await view_of(data()), replace(promoted, is_live=True)
    (step,) = steps_for(view, "h3", replica, data(), "h2", was_removed=False, original=original)
    assert step.action is action


async def test_a_failover_warns_of_a_task_that_would_wait_on_the_target() -> None:
    resources = ResourceRequirements(reservations=Resources(memory_bytes=1 << 40))
    volume = replace(data(), claims=(VolumeClaim(service_id="s", service_name="db", slot=1),))
    view = await view_of(db(resources=resources), volume)
    warning = consequences(msgspec.to_builtins(failover.plan(view, volume, NOW)))[-1]
    assert warning.startswith("db could not run on h2: insufficient resources")


@pytest.mark.parametrize(
    ("node_id", "target_id", "actions"),
    [("h3", "h2", [ReplicaAction.RELEASE]), ("h3", "h3", [ReplicaAction.RELEASE]), ("h2", "h2", [])],
)
async def test_a_copy_of_an_earlier_epoch_is_set_aside_unless_it_is_the_standby(
    node_id: str, target_id: str, actions: list[ReplicaAction]
) -> None:
    copy = Replica(uid="uh1", name="data", epoch=0, copied_at_s=COPIED_S - 60)
    steps = steps_for(await view_of(data()), node_id, copy, data(), target_id, was_removed=False)
    assert [step.action for step in steps] == actions
