"""Which store a backup goes to."""

import pytest
from msgspec.structs import replace
from support.state_objects import add
from support.store import local_store

from pyswarm.common.errors import NotFound
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Cluster, Node, NodeDescription, NodeRole, NodeSpec, NodeState, NodeStatus
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.common.types.node import VolumeSpace
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backupstores.choice import choose_repository


def node(name: str, state: NodeState = NodeState.READY) -> Node:
    """A manager if the name begins with m."""
    return Node(
        id=name,
        spec=NodeSpec(role=NodeRole.MANAGER if name[0] == "m" else NodeRole.WORKER),
        description=NodeDescription(hostname=name),
        status=NodeStatus(state=state),
    )


def backup_on(node_id: str) -> Backup:
    snapshot = Snapshot(id="0" * 64, size_bytes=100)
    return Backup(id="b", snapshot=snapshot, repository=Repository(node_id=node_id, volume_id="v"))


async def swarm(*nodes: Node, stores: tuple[str, ...] = ()) -> View:
    store, _ = local_store(SystemClock())
    named = tuple(BackupStore(name=name) for name in stores)
    await add(store, Cluster(id="c", backup_stores=BackupStores(stores=named)), *nodes)
    return store.view


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([node("w1"), node("m2")], "m2"),
        ([node("w1"), node("m2", NodeState.DOWN)], "w1"),
        ([node("w1", NodeState.UNKNOWN), node("w2", NodeState.DOWN)], "m1"),
    ],
)
async def test_another_manager_then_another_node_then_the_host(others: list[Node], expected: str) -> None:
    repository, _, warning = choose_repository(await swarm(node("m1"), *others), "v", "m1")
    assert repository == Repository(node_id=expected, volume_id="v")
    assert ("same host" in warning) == (expected == "m1")


async def test_backups_stay_on_their_node_unless_the_volume_moves_there() -> None:
    view = await swarm(node("w1"), node("m1"), node("m2"))
    for name, other in (("m1", "m2"), ("m2", "m1")):
        previous = backup_on(name)
        assert choose_repository(view, "v", "w1", previous=previous)[0] == previous.repository
        assert choose_repository(view, "v", name, previous=previous)[0].node_id == other


async def test_the_first_store_is_the_default() -> None:
    view = await swarm(node("m1"), node("m2"), stores=("offsite", "archive"))
    assert choose_repository(view, "v", "m1") == (Repository(store="offsite", volume_id="v"), True, "")
    assert choose_repository(view, "v", "m1", "archive")[0].store == "archive"
    with pytest.raises(NotFound, match="backup store typo not found"):
        choose_repository(view, "v", "m1", "typo")


async def test_a_node_needs_room_for_what_it_does_not_have_yet() -> None:
    def with_free(name: str, free_bytes: int) -> Node:
        made = node(name)
        return replace(
            made, description=replace(made.description, volume_space=VolumeSpace(free_bytes=free_bytes))
        )

    def chosen(size_bytes: int, previous: Backup | None = None) -> tuple[str, bool]:
        choice = choose_repository(view, "v", "w1", previous=previous, size_bytes=size_bytes)
        return choice.repository.node_id, choice.has_room

    view = await swarm(with_free("w1", 9000), with_free("m1", 50), with_free("w2", 200))
    assert [chosen(size_bytes) for size_bytes in (40, 120, 300)] == [("m1", True), ("w2", True), ("m1", False)]
    assert chosen(120, backup_on("m1")) == ("m1", True)
