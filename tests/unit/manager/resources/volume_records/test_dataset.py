"""What a ``Dataset`` says about the condition and the owners of data."""

from itertools import product

import pytest
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Node, NodeState, NodeStatus, Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.volume import RestoreState
from pyswarm.manager.resources.volume_records.dataset import DataCondition, Dataset
from pyswarm.manager.resources.volume_records.ownership import stacks_label

BOTH = (False, True)


@pytest.mark.parametrize("state", [NodeState.READY, NodeState.DOWN, None])
async def test_the_condition_is_the_first_that_holds_and_hides_no_fact(state: NodeState | None) -> None:
    store, _ = local_store(VirtualClock())
    if state is not None:
        await store.update(lambda tx: tx.create(Node(id="h1", status=NodeStatus(state=state))))
    for has_data, is_missing, restore in product(BOTH, BOTH, RestoreState):
        record = Volume(id="v", node_id="h1", has_data=has_data, is_missing=is_missing, restore=restore)
        data, is_partial = Dataset(record), restore in (RestoreState.RUNNING, RestoreState.FAILED)
        holds = {
            DataCondition.HOST_GONE: state is not NodeState.READY,
            DataCondition.MISSING: is_missing,
            DataCondition.RESTORING: is_partial,
            DataCondition.NOT_MADE: not has_data,
            DataCondition.INTACT: True,
        }
        expected = next(condition for condition in DataCondition if holds[condition])
        assert data.condition(store.view) is expected, record
        assert data.is_lost(store.view) == (expected in (DataCondition.HOST_GONE, DataCondition.MISSING)), record
        assert (data.was_made, data.is_missing_on_host, data.is_partial) == (has_data, is_missing, is_partial)
        assert data.lacks_files == (is_missing or is_partial)


@pytest.mark.parametrize(
    ("restore", "expected"),
    [
        (RestoreState.NONE, (False, False, False, False)),
        (RestoreState.RUNNING, (True, True, False, False)),
        (RestoreState.FAILED, (True, False, True, False)),
        (RestoreState.COMPLETE, (True, False, False, True)),
    ],
)
def test_the_states_of_a_restore_are_told_apart(restore: RestoreState, expected: tuple[bool, ...]) -> None:
    data = Dataset(Volume(id="v", restore=restore))
    assert (data.is_from_restore, data.is_being_restored, data.has_failed_restore, data.is_restored) == expected


@pytest.mark.parametrize(
    ("name", "labels", "expected"),
    [
        ("/srv", stacks_label(["shop_old"]), ["shop_old"]),
        ("/srv", stacks_label(["shop"]), ["shop"]),
        ("/srv", stacks_label(["shop", "shop_old"]), ["shop", "shop_old"]),
        ("/srv", stacks_label(["blog", ""]), ["shop", "shop_old"]),
        ("/srv", {}, ["shop", "shop_old"]),
        ("data", {STACK_LABEL: "shop_old"}, ["shop_old"]),
        ("data", {STACK_LABEL: "shop"}, ["shop", "shop_old"]),
        ("data", {}, ["shop", "shop_old"]),
    ],
)
def test_labels_tell_the_project_of_a_removed_service(
    name: str, labels: dict[str, str], expected: list[str]
) -> None:
    claim = VolumeClaim(service_name="shop_old_db", slot=1)
    owners = Dataset(Volume(id="v", spec=VolumeSpec(name=name, labels=labels), claims=(claim,))).owners
    assert [
        project for project in ("", "blog", "shop", "shop_old") if owners.has_claim_of(project, {}.get)
    ] == expected


@pytest.mark.parametrize("asking", ["shop_web", "shop_old_db"])
@pytest.mark.parametrize(("stacks", "expected"), [(["shop", "shop_old"], False), (["shop"], True), ([], True)])
async def test_a_removed_service_of_a_similar_project_shares_a_path(
    asking: str, stacks: list[str], expected: bool
) -> None:
    store, _ = local_store(VirtualClock())
    claims = (VolumeClaim(service_name="shop_web"), VolumeClaim(service_name="shop_old_db"))
    record = Volume(id="v", spec=VolumeSpec(name="/srv", labels=stacks_label(stacks)), claims=claims)
    assert Dataset(record).owners.is_used_only_by(store.view, {asking}) is expected
