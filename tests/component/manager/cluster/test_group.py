"""Which manager may be removed, interrupted demotions, and the error when there is no leader."""

from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.types import Cluster, ClusterSpec, ManagerStatus, Node, NodeDescription, NodeRole, NodeSpec
from pyswarm.manager.cluster.membership.group import LAST_MANAGER, QUORUM_LOSS, ManagerGroup, RoleReconciler
from pyswarm.manager.consensus.raft import Member, RaftNode
from pyswarm.manager.consensus.state import Store


@dataclass
class FakeRaft:
    """Records which members were removed."""

    members: tuple[Member, ...]
    node_id: str = "m1"
    trouble: str = ""
    removed: list[str] = field(default_factory=list)

    async def remove_member(self, node_id: str, timeout_s: float) -> tuple[Member, ...]:
        self.removed.append(node_id)
        self.members = tuple(m for m in self.members if m.node_id != node_id)
        return self.members


def group_of(store: Store, managers: int, away: set[str]) -> tuple[ManagerGroup, FakeRaft]:
    raft = FakeRaft(tuple(Member(f"m{n}", f"192.0.2.{n}:2377") for n in range(1, managers + 1)))
    fake: RaftNode = raft  # type: ignore[assignment]
    return ManagerGroup(store, fake, lambda node_id: node_id not in away), raft


@pytest.mark.parametrize(
    ("managers", "away", "spared", "text"),
    [
        (1, set(), "m1", LAST_MANAGER),
        (2, set(), "m2", ""),
        (2, set(), "m1", ""),
        # Only the other manager would be left, and it does not answer.
        (2, {"m2"}, "m1", QUORUM_LOSS),
        (2, {"m2"}, "m2", ""),
        (3, set(), "m2", ""),
        (3, {"m3"}, "m2", QUORUM_LOSS),
        (3, {"m3"}, "m3", ""),
        (4, {"m4"}, "m3", ""),
        (5, {"m4", "m5"}, "m3", QUORUM_LOSS),
        (5, {"m4", "m5"}, "m5", ""),
        # A node that does not vote can always be removed.
        (3, {"m2", "m3"}, "w1", ""),
    ],
)
def test_a_manager_is_removed_only_if_the_others_keep_a_majority(
    managers: int, away: set[str], spared: str, text: str
) -> None:
    store, _ = local_store(VirtualClock())
    group, _ = group_of(store, managers, away)
    if not text:
        group.require_removable(spared)
        return
    with pytest.raises(FailedPrecondition) as caught:
        group.require_removable(spared)
    assert str(caught.value) == text


async def test_missing_managers_are_named() -> None:
    store, _ = local_store(VirtualClock())
    node = Node(id="m2", description=NodeDescription(hostname="host2"))
    await store.update(lambda tx: tx.create(node))
    group, group_raft = group_of(store, 3, {"m2", "m3"})
    text = group.no_leader()
    assert text.startswith(
        "no leader: 1 of 3 managers reachable (missing: host2 at 192.0.2.2:2377, m3 at 192.0.2.3:2377). "
    )
    assert "The swarm does not have a leader." in text
    assert "\n" not in text
    refused = "the sender belongs to another swarm that --force-new-cluster made of this one (2.a, here 2.b)"
    fake: RaftNode = FakeRaft(group_raft.members)  # type: ignore[assignment]
    group = ManagerGroup(store, fake, lambda _: False, lambda node_id: refused if node_id == "m2" else "")
    assert f"m3 at 192.0.2.3:2377). host2 refused this manager: {refused}. The swarm" in group.no_leader()
    group, _ = group_of(store, 3, set())
    assert group.no_leader().startswith("no leader: 3 of 3 managers reachable. The swarm")


async def test_missing_managers_of_a_swarm_with_autolock_may_be_locked() -> None:
    store, _ = local_store(VirtualClock())
    group, _ = group_of(store, 3, {"m2", "m3"})
    assert "unlock" not in group.no_leader()
    await store.update(lambda tx: tx.create(Cluster(id="c1", spec=ClusterSpec(auto_lock_managers=True))))
    assert "is locked until 'pyswarm swarm unlock'" in group.no_leader()


async def test_an_interrupted_demotion_is_finished_unless_it_would_cost_the_quorum() -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    manager = Node(id="m1", spec=NodeSpec(role=NodeRole.MANAGER))
    for name in ("m1", "m2", "m3"):
        await store.update(lambda tx, name=name: tx.create(replace(manager, id=name)))  # type: ignore[misc]
    away = {"m3"}
    group, raft = group_of(store, 3, away)
    owner = TaskGroupOwner("test")
    owner.spawn(RoleReconciler(store, group, clock).run(), "roles")
    await clock.advance(3)
    assert raft.removed == []
    demoted = replace(store.view.nodes.find("m2"), spec=NodeSpec(role=NodeRole.WORKER))
    await store.update(lambda tx: tx.update(demoted))
    await clock.advance(3)
    assert raft.removed == []
    away.clear()
    await clock.advance(3)
    assert raft.removed == ["m2"]
    await owner.stop()


async def test_a_managers_new_address_is_stored_after_its_leader_was_lost() -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    manager = Node(
        id="m1", spec=NodeSpec(role=NodeRole.MANAGER), manager_status=ManagerStatus(addr="192.0.2.9:2377")
    )
    # It is a member, but has no manager status yet.
    await store.update(lambda tx: (tx.create(manager), tx.create(replace(manager, id="m2", manager_status=None))))
    group, _ = group_of(store, 2, set())
    owner = TaskGroupOwner("test")
    owner.spawn(RoleReconciler(store, group, clock).run(), "roles")
    await clock.advance(3)
    await owner.stop()
    found = [store.view.nodes.find(name).manager_status for name in ("m1", "m2")]
    assert found == [ManagerStatus(addr="192.0.2.1:2377"), None]
