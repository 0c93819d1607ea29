"""``--force-new-cluster``: the order on disk, and the changes of the replicated store."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.store import LocalProposer, local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types import (
    Cluster,
    JoinTokens,
    ManagerStatus,
    Node,
    NodeRole,
    NodeSpec,
    NodeStatus,
    Service,
    ServiceSpec,
    Volume,
)
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import OperationState
from pyswarm.manager.cluster.membership.rescue import RescueOrder, carry_out, has_begun, load_order
from pyswarm.manager.consensus.raft import RaftConfig
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.storage import open_storage
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.operations import steps
from pyswarm.overlay.etcd.controller import decode_plan, encode_plan
from pyswarm.overlay.etcd.plan import EtcdMember, EtcdPlan

ORDER = RescueOrder(id="r1", addr="192.0.2.9")
PLAN = EtcdPlan(
    generation=3,
    members=tuple(EtcdMember(f"m{n}", f"192.0.2.{n}", n) for n in (1, 2, 3)),
    sealed=True,
    last_incarnation=3,
)


def manager(number: int) -> Node:
    addr = f"192.0.2.{number}"
    return Node(
        id=f"m{number}",
        spec=NodeSpec(role=NodeRole.MANAGER, labels={"rack": str(number)}),
        status=NodeStatus(addr=addr),
        underlay_addr=addr,
        manager_status=ManagerStatus(addr=f"{addr}:2377"),
    )


async def three_managers() -> tuple[Store, LocalProposer]:
    """m1, m2 and m3 are managers, w1 is a worker; there is a service."""
    store, proposer = local_store(VirtualClock())

    def build(tx: Transaction) -> None:
        tokens = JoinTokens(worker="w", manager="m")
        tx.create(Cluster(id="c", join_tokens=tokens, root_ca_key=b"key", etcd_plan=encode_plan(PLAN)))
        for number in (1, 2, 3):
            tx.create(manager(number))
        tx.create(Node(id="w1"))
        tx.create(Service(id="s1", spec=ServiceSpec(name="web")))

    await store.update(build)
    return store, proposer


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """The path of the order."""
    path = tmp_path / "force-new-cluster"
    path.write_bytes(msgspec.msgpack.encode(ORDER))
    return path


def test_an_order_is_read_and_a_damaged_one_is_refused_with_advice(path: Path) -> None:
    assert load_order(path) == ORDER
    path.write_bytes(path.read_bytes()[:-3])
    with pytest.raises(FailedPrecondition, match=r"is corrupt: .*; remove it and run the command again$"):
        load_order(path)
    path.unlink()
    assert load_order(path) is None


def test_a_rescue_has_begun_once_the_log_has_its_generation(tmp_path: Path) -> None:
    folder = tmp_path / "raft"
    assert not has_begun(folder, ORDER)
    members = (Member("m1", "192.0.2.1:2377"), Member("m2", "192.0.2.2:2377"))
    config = RaftConfig(str(folder), "m1", "192.0.2.9:2377")
    open_storage(config, members, Disk()).close()
    assert not has_begun(folder, ORDER)
    open_storage(replace_order(config, ORDER.id), members, Disk()).close()
    assert has_begun(folder, ORDER)
    assert not has_begun(folder, RescueOrder(id="another", addr=ORDER.addr))
    (folder / "meta").write_bytes(b"?")
    assert not has_begun(folder, ORDER)


def replace_order(config: RaftConfig, order_id: str) -> RaftConfig:
    """The same swarm, with an order to make its node the only manager."""
    return RaftConfig(config.data_dir, config.node_id, config.addr, force_new_cluster=order_id)


async def test_the_addresses_of_lost_workers_are_free_at_once(path: Path) -> None:
    store, _ = await three_managers()
    path.write_bytes(msgspec.msgpack.encode(msgspec.structs.replace(ORDER, restored=True, hosts_lost=True)))
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    assert {node.id for node in store.view.nodes.values() if node.status.is_away} == {"m2", "m3", "w1"}
    (entry,) = (entry for entry in store.timeline.entries() if entry.type == "swarm")
    assert (entry.kind, entry.text) == ("recovery", "Restored from a backup, with m1 as its only manager")


async def test_a_restore_completes_the_backup_without_a_record_and_aborts_other_operations(
    path: Path,
) -> None:
    store, _ = await three_managers()

    def begin_backups(tx: Transaction) -> None:
        for name in ("saved", "copying"):
            op = create.begin(tx, Volume(id=name, uid=name, node_id="w1"), max_pause_s=0)
            data = replace(steps.data_of(op, create._Data), repository=Repository(store="offsite", volume_id=name))
            tx.update(steps.advanced(op, "step", data, is_committed=name == "saved"))

    await store.update(begin_backups)
    path.write_bytes(msgspec.msgpack.encode(msgspec.structs.replace(ORDER, restored=True)))
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    states = {op.spec.volumes[0]: op.state for op in store.view.operations.values()}
    assert states == {"saved": OperationState.COMPLETED, "copying": OperationState.ABORTING}


async def test_after_a_rescue_the_other_managers_are_workers(path: Path) -> None:
    store, _ = await three_managers()
    before = store.view
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    view = store.view
    assert [n.id for n in view.nodes.values() if n.spec.role is NodeRole.MANAGER] == ["m1"]
    assert [n.id for n in view.nodes.managers()] == ["m1"]
    me = view.nodes.find("m1")
    # Its address is updated, and everything else about it stays.
    assert (me.status.addr, me.underlay_addr, me.spec.labels) == ("192.0.2.9", "192.0.2.9", {"rack": "1"})
    assert me.manager_status == ManagerStatus(addr="192.0.2.9:2377")
    assert view.nodes.find("m2").spec.labels == {"rack": "2"}
    assert (view.nodes.find("w1"), view.services.find("web")) == (
        before.nodes.find("w1"),
        before.services.find("web"),
    )
    cluster = view.cluster
    assert cluster is not None
    assert (cluster.root_ca_key, cluster.join_tokens) == (b"key", JoinTokens(worker="w", manager="m"))
    # etcd is bootstrapped again with the next generation.
    assert decode_plan(cluster.etcd_plan) == replace(PLAN, members=(), rescue_id=ORDER.id)
    assert not path.exists()


async def test_a_rescue_that_could_not_be_stored_is_repeated(path: Path) -> None:
    store, proposer = await three_managers()
    proposer.fail = Unavailable("no quorum")
    with pytest.raises(Unavailable):
        await carry_out(store, path, "m1", "192.0.2.9:2377")
    assert load_order(path) == ORDER
    assert len(list(store.view.nodes.managers())) == 3
    proposer.fail = None
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    assert [n.id for n in store.view.nodes.managers()] == ["m1"]


async def test_a_rescue_that_was_stored_before_a_crash_is_not_stored_again(path: Path) -> None:
    store, _ = await three_managers()
    order = path.read_bytes()
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    done = store.view
    path.write_bytes(order)
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    assert [n.version for n in store.view.nodes.values()] == [n.version for n in done.nodes.values()]
    assert not path.exists()


async def test_without_an_order_a_leader_changes_nothing(path: Path) -> None:
    store, proposer = await three_managers()
    path.unlink()
    commands = len(proposer.log)
    await carry_out(store, path, "m1", "192.0.2.9:2377")
    assert len(proposer.log) == commands
    assert len(list(store.view.nodes.managers())) == 3
