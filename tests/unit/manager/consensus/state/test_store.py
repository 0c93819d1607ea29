"""The replicated store: transactions, what they refuse, and what watchers receive."""

import asyncio

import msgspec
import pytest
from support.state_objects import add, network, service
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
    UpdateOutOfSequence,
)
from pyswarm.common.types import (
    ManagerStatus,
    Node,
    NodeDescription,
    Task,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
    Version,
    timestamp,
)
from pyswarm.manager.consensus.state import ResyncRequired, Store, Transaction, Watch


@pytest.fixture
def clock() -> VirtualClock:
    return VirtualClock()


async def test_create_update_delete_carry_versions_and_times(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    await add(store, service("s1", "web"))
    created = store.view.services.find("web")
    assert created.version == Version(index=1)
    assert created.created_at == created.updated_at == timestamp(clock.now())
    await clock.advance(5)
    changed = msgspec.structs.replace(created, spec=msgspec.structs.replace(created.spec, labels={"a": "b"}))
    await store.update(lambda tx: tx.update(changed))
    after = store.view.services.find("s1")
    assert (after.version.index, after.spec.labels) == (2, {"a": "b"})
    assert (after.updated_at - after.created_at).total_seconds() == 5
    with pytest.raises(UpdateOutOfSequence):
        await store.update(lambda tx: tx.update(changed))
    await store.update(lambda tx: tx.delete(after))
    assert len(store.view.services) == 0
    store.validate()


async def test_a_builder_that_raises_changes_nothing(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)

    def build(tx: Transaction) -> None:
        tx.create(service("s1", "web"))
        assert tx.view.services.by_name("web") is not None
        raise NotFound("network x not found")

    with pytest.raises(NotFound):
        await store.update(build)
    assert proposer.index == 0
    assert len(store.view.services) == 0


async def test_find_by_id_name_and_unique_prefix(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    node = Node(id="n1x", description=NodeDescription(hostname="h1"))
    await add(store, service("abc1", "web"), service("abd2", "api"), node, msgspec.structs.replace(node, id="n2x"))
    services = store.view.services
    assert services.find("abc1").spec.name == services.find("abc").spec.name == services.find("web").spec.name
    with pytest.raises(NotFound, match=r"^service nope not found$"):
        services.find("nope")
    with pytest.raises(NotFound):
        services.find("")
    with pytest.raises(InvalidArgument, match="service ab is ambiguous"):
        services.find("ab")
    with pytest.raises(InvalidArgument, match="node h1 is ambiguous"):
        store.view.nodes.find("h1")


async def test_names_are_unique_also_between_concurrent_transactions(clock: VirtualClock) -> None:
    store, _proposer = local_store(clock)
    results = await asyncio.gather(
        add(store, service("s1", "web")), add(store, service("s2", "Web")), return_exceptions=True
    )
    assert results[0] is None
    assert isinstance(results[1], AlreadyExists)
    with pytest.raises(AlreadyExists, match="service web already exists"):
        await add(store, service("s3", "web"))
    await add(store, network("n1", "app", "10.0.1.0/24", 4097))
    with pytest.raises(AlreadyExists, match=r"^network with name app already exists$"):
        await add(store, network("n2", "app", "10.0.2.0/24", 4098))

    def swap(tx: Transaction) -> None:
        tx.delete(tx.view.services.find("s1"))
        tx.create(service("s9", "web"))

    await store.update(swap)
    assert store.view.services.find("web").id == "s9"
    store.validate()


async def test_a_transaction_with_a_conflict_is_repeated_on_the_new_state(clock: VirtualClock) -> None:
    store, _proposer = local_store(clock)
    await add(store, service("s1", "web"))
    runs: list[str] = []

    def label(key: str) -> None:
        def build(tx: Transaction) -> None:
            runs.append(key)
            current = tx.view.services.find("s1")
            labels = {**current.spec.labels, key: "1"}
            tx.update(msgspec.structs.replace(current, spec=msgspec.structs.replace(current.spec, labels=labels)))

        return build  # type: ignore[return-value]

    keys = [f"k{i}" for i in range(5)]
    await asyncio.gather(*(store.update(label(key)) for key in keys))  # type: ignore[arg-type]
    assert sorted(store.view.services.find("s1").spec.labels) == keys
    assert len(runs) > len(keys)


async def test_small_transactions_share_entries(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    await asyncio.gather(*(add(store, service(f"s{i:03}", f"name{i}")) for i in range(100)))
    assert len(store.view.services) == 100
    assert proposer.index <= 2
    store.validate()


async def test_networks_allocated_at_once_get_different_subnets(clock: VirtualClock) -> None:
    store, _ = local_store(clock)

    def build(name: str):  # type: ignore[no-untyped-def]
        def allocate(tx: Transaction) -> None:
            n = len(tx.view.networks) + 1
            tx.create(network(f"id-{name}", name, f"10.0.{n}.0/24", 4096 + n))

        return allocate

    await asyncio.gather(*(store.update(build(f"net{i}")) for i in range(4)))
    assert sorted(n.vni for n in store.view.networks.values()) == [4097, 4098, 4099, 4100]
    store.validate()


async def test_an_address_is_held_until_its_task_has_ended(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    held = (TaskNetwork(network_id="net", addr="10.0.1.2/24"),)
    await add(store, network("net", "app", "10.0.1.0/24", 4097), Task(id="t1", networks=held))
    with pytest.raises(Unavailable):
        await add(store, Task(id="t2", networks=held))

    def end(tx: Transaction) -> None:
        task = tx.view.tasks.find("t1")
        tx.update(msgspec.structs.replace(task, status=TaskStatus(state=TaskState.FAILED)))

    await store.update(end)
    await add(store, Task(id="t2", networks=held))
    holder = store.view.tasks.by_address("net", "10.0.1.2/24")
    assert holder is not None
    assert holder.id == "t2"
    store.validate()


async def test_the_indexes_of_tasks_include_the_changes_of_a_transaction(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    await add(store, Task(id="t1", service_id="s", slot=1), Task(id="t2", service_id="s", slot=2))

    def build(tx: Transaction) -> None:
        first = tx.view.tasks.find("t1")
        status = TaskStatus(state=TaskState.ASSIGNED)
        tx.update(msgspec.structs.replace(first, node_id="n", status=status))
        tx.delete(tx.view.tasks.find("t2"))
        tx.create(Task(id="t3", service_id="s", slot=1))
        assert {t.id for t in tx.view.tasks.by_service("s")} == {"t1", "t3"}
        assert [t.id for t in tx.view.tasks.by_node("n")] == ["t1"]
        assert {t.id for t in tx.view.tasks.by_slot("s", 1)} == {"t1", "t3"}
        assert len(tx.view.tasks) == 2
        assert tx.changes == 3
        held = (TaskNetwork(network_id="net", addr="10.0.1.2/24"),)
        tx.create(Task(id="t4", service_id="s", slot=4, networks=held))
        holder = tx.view.tasks.by_address("net", "10.0.1.2/24")
        assert holder is not None
        assert holder.id == "t4"
        tx.delete(holder)
        assert tx.view.tasks.by_address("net", "10.0.1.2/24") is None

    await store.update(build)
    tasks = store.view.tasks
    assert {t.id for t in tasks.by_service("s")} == {"t1", "t3"}
    assert [t.id for t in tasks.by_node("n")] == ["t1"]
    assert tasks.by_slot("s", 2) == []
    store.validate()


async def test_tasks_are_found_by_their_networks_until_they_end(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    held = (TaskNetwork(network_id="net", addr="10.0.1.2/24"), TaskNetwork(network_id="other"))
    await add(store, Task(id="t1", networks=held), Task(id="t2", networks=held[1:]))

    def build(tx: Transaction) -> None:
        first = tx.view.tasks.find("t1")
        tx.update(msgspec.structs.replace(first, status=TaskStatus(state=TaskState.FAILED)))
        tx.create(Task(id="t3", networks=held[:1]))
        assert [t.id for t in tx.view.tasks.by_network("net")] == ["t3"]
        assert [t.id for t in tx.view.tasks.by_network("other")] == ["t2"]

    assert [t.id for t in store.view.tasks.by_network("net")] == ["t1"]
    await store.update(build)
    assert [t.id for t in store.view.tasks.by_network("net")] == ["t3"]
    assert [t.id for t in store.view.tasks.by_network("other")] == ["t2"]
    assert store.view.tasks.by_network("none") == []
    store.validate()


async def test_managers_are_found_among_the_nodes(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    status = ManagerStatus(addr="10.0.0.1:2377")
    await add(store, Node(id="n1", manager_status=status), Node(id="n2"), Node(id="n3", manager_status=status))

    def build(tx: Transaction) -> None:
        tx.update(msgspec.structs.replace(tx.view.nodes.find("n1"), manager_status=None))
        tx.update(msgspec.structs.replace(tx.view.nodes.find("n2"), manager_status=status))
        tx.delete(tx.view.nodes.find("n3"))
        assert [n.id for n in tx.view.nodes.managers()] == ["n2"]

    assert [n.id for n in store.view.nodes.managers()] == ["n1", "n3"]
    await store.update(build)
    assert [n.id for n in store.view.nodes.managers()] == ["n2"]
    store.validate()


async def test_tasks_never_go_back(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    status = TaskStatus(state=TaskState.RUNNING)
    await add(store, Task(id="t1", node_id="n", status=status, desired_state=TaskState.SHUTDOWN))
    task = store.view.tasks.find("t1")
    earlier = msgspec.structs.replace(task, status=TaskStatus(state=TaskState.STARTING))
    with pytest.raises(FailedPrecondition, match="cannot go back from running to starting"):
        await store.update(lambda tx: tx.update(earlier))
    with pytest.raises(FailedPrecondition, match="wanted running again"):
        await store.update(lambda tx: tx.update(msgspec.structs.replace(task, desired_state=TaskState.RUNNING)))


async def test_tasks_share_their_services_spec(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    await add(store, service("s1", "web"))
    spec = msgspec.msgpack.decode(
        msgspec.msgpack.encode(store.view.services.find("s1").spec.task_template), type=TaskSpec
    )
    await add(store, Task(id="t1", service_id="s1", spec=spec))
    assert store.view.tasks.find("t1").spec is store.view.services.find("s1").spec.task_template
    other = Store(clock)
    other.restore(store.snapshot()(), 2)
    assert other.view.tasks.find("t1").spec is other.view.services.find("s1").spec.task_template


async def test_watch_gives_every_change_once_in_order(clock: VirtualClock) -> None:
    store, _ = local_store(clock)
    await add(store, service("s0", "zero"))
    watch = store.watch()
    known = {s.id for s in store.view.services.values()}
    await add(store, service("s1", "one"), service("s2", "two"))
    await store.update(lambda tx: tx.delete(tx.view.services.find("s1")))
    first = await anext(watch)
    assert [(e.action, e.obj.id) for e in first] == [("create", "s1"), ("create", "s2")]
    second = await anext(watch)
    assert [(e.action, e.obj.id, e.new) for e in second] == [("remove", "s1", None)]
    assert known == {"s0"}
    watch.poke()
    assert await anext(watch) == ()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await anext(watch)
    await add(store, service("s3", "three"))
    assert [e.obj.id for e in watch.drain()] == ["s3"]
    watch.close()
    assert [batch async for batch in watch] == []


async def test_a_slow_watcher_and_a_restore_require_a_resync(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    slow, other = store.watch(max_pending=2), store.watch()
    await add(store, *(service(f"s{i}", f"n{i}") for i in range(3)))
    with pytest.raises(ResyncRequired):
        await anext(slow)
    assert len(await anext(other)) == 3
    store.restore(store.snapshot()(), proposer.index)
    with pytest.raises(ResyncRequired):
        await anext(other)


async def test_followers_start_over_from_the_present_state_when_they_missed_changes(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    seen: list[object] = []

    async def work(watch: Watch) -> None:
        seen.append(len(store.view.services))
        async for batch in watch:
            seen.append([event.obj.id for event in batch])

    following = asyncio.ensure_future(store.follow(work))
    await clock.settle()
    await add(store, service("s1", "a"))
    await clock.settle()
    store.restore(store.snapshot()(), proposer.index)
    await clock.settle()
    await add(store, service("s2", "b"))
    await clock.settle()
    assert seen == [0, ["s1"], 1, ["s2"]]
    following.cancel()


async def test_a_failed_proposal_is_an_error_for_every_caller_in_its_batch(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    proposer.fail = NotLeader("10.0.0.2:2377")
    results = await asyncio.gather(
        *(add(store, service(f"s{i}", f"n{i}")) for i in range(3)), return_exceptions=True
    )
    assert all(isinstance(r, NotLeader) for r in results)
    proposer.fail = None
    await add(store, service("s0", "n0"))
    with pytest.raises(Unavailable):
        await add(Store(clock), service("s0", "n0"))


async def test_a_cancelled_caller_does_not_disturb_the_others(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    proposer.gate = asyncio.Event()
    first = asyncio.ensure_future(add(store, service("s1", "one")))
    await clock.settle()
    second = asyncio.ensure_future(add(store, service("s2", "two")))
    third = asyncio.ensure_future(add(store, service("s3", "three")))
    await clock.settle()
    first.cancel()
    second.cancel()
    await clock.settle()
    proposer.gate.set()
    await third
    # The first change was on its way already and may be stored; the second never left.
    assert {s.id for s in store.view.services.values()} == {"s1", "s3"}


async def test_closing_the_store_gives_waiting_callers_an_error(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    proposer.gate = asyncio.Event()
    under_way = asyncio.ensure_future(add(store, service("s1", "n1")))
    await clock.settle()
    queued = asyncio.ensure_future(add(store, service("s2", "n2")))
    await clock.settle()
    await store.close()
    # The first change's proposal may be in the log already; the second was never proposed.
    with pytest.raises(OutcomeUnknown):
        await under_way
    with pytest.raises(Unavailable):
        await queued
