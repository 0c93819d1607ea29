"""Which volumes bind a task to a node, how slots claim them, and where a slot may be placed."""

import asyncio
from functools import partial
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import (
    ContainerSpec,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Service,
    ServiceExtras,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.container import Driver, Mount, VolumeOptions
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.volume_records import (
    VolumeIndex,
    claims_for,
    forget_node,
    keep,
    named_volumes,
    release_rejected,
    release_service,
    release_volume,
    volume_id,
)

MOUNTS = tuple(Mount(type="volume", source=name, target=f"/{name}") for name in ("data", "logs"))
TEMPLATE = TaskSpec(container_spec=ContainerSpec(mounts=MOUNTS))
SERVICE = Service(id="s1", spec=ServiceSpec(name="db", task_template=TEMPLATE))


def mount(source: str, target: str = "/data", driver: Driver | None = None, **fields: Any) -> Mount:
    options = VolumeOptions(driver_config=driver) if driver is not None else None
    return Mount(type="volume", source=source, target=target, volume_options=options, **fields)


def task(*mounts: Mount, slot: int = 1, id: str = "t1", node: str = "", service: Service = SERVICE) -> Task:
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", mounts=mounts))
    return Task(
        id=id, service_id=service.id, service_name=service.spec.name, slot=slot, spec=template, node_id=node
    )


def node(id: str, state: NodeState = NodeState.READY, availability: Any = NodeAvailability.ACTIVE) -> Node:
    return Node(
        id=id,
        description=NodeDescription(hostname=id),
        status=NodeStatus(state=state),
        spec=NodeSpec(availability=availability),
    )


def names(*mounts: Mount, **fields: Any) -> list[str]:
    return [spec.name for spec in named_volumes(task(*mounts, **fields))]


def test_tasks_keep_data_in_named_local_volumes() -> None:
    assert names(mount("data")) == ["data"]
    assert names(mount("data"), mount("data", "/again"), mount("logs", "/logs")) == ["data", "logs"]
    assert names(mount("data", driver=Driver(name="local", options={"type": "none", "o": "bind"}))) == ["data"]


@pytest.mark.parametrize(
    "other",
    [
        mount(""),
        Mount(type="bind", source="/srv", target="/data"),
        Mount(type="tmpfs", target="/data"),
        mount("data", driver=Driver(name="rexray")),
        mount("data", driver=Driver(options={"type": "nfs", "device": ":/x"})),
        mount("data", driver=Driver(name="local", options={"type": "CIFS"})),
        mount("data", driver=Driver(options={"type": "tmpfs"})),
    ],
)
def test_other_mounts_do_not_bind_tasks(other: Mount) -> None:
    assert names(other) == []


def test_names_of_volumes_are_expanded_for_each_slot() -> None:
    assert names(mount("data-{{.Task.Slot}}"), slot=3) == ["data-3"]
    assert names(mount("{{.Service.Name}}-data")) == ["db-data"]
    assert names(mount("data-{{.Node.Hostname}}")) == []
    assert names(mount("data-{{.Task.ID}}")) == []
    assert names(mount("data-{{.Nope}}")) == []
    assert names(mount("data-{{with .Node}}{{.Hostname}}{{end}}")) == []
    assert names(mount('{{if eq .Task.Slot "3"}}first{{else}}other{{end}}'), slot=3) == ["first"]
    assert names(mount('{{if eq .Task.Slot "1"}}data{{else}}{{.Node.ID}}{{end}}'), slot=3) == []


async def placed(store: Store, placed_task: Task, node_id: str) -> None:
    await store.update(lambda tx: keep(tx, placed_task, node_id))


async def a_store(*nodes: str) -> Store:
    store, _ = local_store(VirtualClock())

    def build(tx: Transaction) -> None:
        for name in nodes:
            tx.create(node(name))
        tx.create(SERVICE)

    await store.update(build)
    return store


def index(store: Store) -> VolumeIndex:
    return VolumeIndex(store.view.volumes.values(), store.view.services.values())


async def test_a_slot_stays_on_the_node_with_its_data() -> None:
    store = await a_store("h1", "h2")
    first, second = task(mount("data")), task(mount("data"), slot=2, id="t2")
    assert index(store).nodes_for(first) is None
    await placed(store, first, "h1")
    await placed(store, second, "h2")
    assert index(store).nodes_for(first) == {"h1"}
    assert index(store).nodes_for(second) == {"h2"}
    # Another slot, and a task without the volume, may go to any node.
    assert index(store).nodes_for(task(mount("data"), slot=3)) is None
    assert index(store).nodes_for(task(mount("other"))) is None
    assert index(store).nodes_for(task()) is None
    store.validate()


async def test_placing_a_slot_on_its_node_again_changes_no_claim() -> None:
    store = await a_store("h1")
    await placed(store, task(mount("data")), "h1")
    assert claims_for(store.view, task(mount("data"), id="t9"), "h1") == []


async def test_a_slot_with_volumes_on_two_nodes_cannot_be_placed() -> None:
    store = await a_store("h1", "h2")
    await placed(store, task(mount("data")), "h1")
    await placed(store, task(mount("logs")), "h2")
    both = task(mount("data"), mount("logs", "/logs"))
    assert index(store).nodes_for(both) == frozenset()
    reason = index(store).reason(both, store.view.nodes.get)
    assert reason == (
        "the data of slot 1 is on different nodes: data on h1, logs on h2: "
        "bring them together with 'pyswarm volume move h2/logs h1'"
    )
    # This is the state in the middle of a failover of h2.
    nodes = {"h1": node("h1"), "h2": replace(node("h2"), status=NodeStatus(state=NodeState.DOWN))}
    assert index(store).reason(both, nodes.get).endswith("on h2: waiting for h2 to return or to be failed over")


async def test_no_move_is_suggested_to_a_node_with_another_volume_of_that_name() -> None:
    store = await a_store("h1", "h2")
    await placed(store, task(mount("data")), "h1")
    await placed(store, task(mount("logs")), "h2")
    both = task(mount("data"), mount("logs", "/logs"))
    await placed(store, task(mount("logs"), slot=2), "h1")
    assert index(store).reason(both, store.view.nodes.get).endswith("'pyswarm volume move h1/data h2'")
    await placed(store, task(mount("data"), slot=3), "h2")
    reason = index(store).reason(both, store.view.nodes.get)
    assert reason.endswith(
        "h1 has another volume logs, so bring them to a third node, first with 'pyswarm volume move h2/logs NODE'"
    )


async def test_a_service_with_free_placement_moves_its_claim() -> None:
    store = await a_store("h1", "h2")
    await placed(store, task(mount("data")), "h1")
    free = replace(SERVICE, spec=replace(SERVICE.spec, pyswarm=ServiceExtras(volume_placement="free")))
    seen = index(store)
    seen.observe_service(free.id, free)
    assert seen.nodes_for(task(mount("data"))) is None
    seen.observe_service(SERVICE.id, SERVICE)
    assert seen.nodes_for(task(mount("data"))) == {"h1"}
    await placed(store, task(mount("data"), id="t2"), "h2")
    assert index(store).nodes_for(task(mount("data"))) == {"h2"}
    store.validate()


async def test_the_index_accepts_changes_of_claims_in_any_order() -> None:
    store = await a_store("h1", "h2")
    await placed(store, task(mount("data")), "h1")
    seen, there = index(store), store.view.volumes.get(volume_id("h1", "data"))
    await placed(store, task(mount("data"), id="t2"), "h2")
    seen.observe_volume(None, store.view.volumes.get(volume_id("h2", "data")))
    seen.observe_volume(there, store.view.volumes.get(volume_id("h1", "data")))
    assert seen.nodes_for(task(mount("data"))) == {"h2"}


async def test_each_task_of_a_global_service_has_its_own_data() -> None:
    store = await a_store("h1", "h2")
    for name in ("h1", "h2"):
        await placed(store, task(mount("data"), slot=0, node=name, id=f"t{name}"), name)
    claims = {v.node_id: v.claims for v in store.view.volumes.values()}
    assert claims == {name: (VolumeClaim("s1", "db", 0, f"t{name}"),) for name in ("h1", "h2")}
    assert index(store).nodes_for(task(mount("data"), slot=0, node="h1")) is None
    store.validate()


async def test_a_one_off_job_leaves_at_most_one_claim_in_the_name_of_its_service() -> None:
    store = await a_store("h1")
    for unique in ("a1", "b2"):
        job = Service(id=unique, spec=ServiceSpec(name=f"db-run-{unique}", labels={ONE_OFF_LABEL: "db"}))
        await placed(store, task(mount("data"), id=f"t{unique}", service=job), "h1")
        await store.update(partial(release_service, service=job))
        (claim,) = store.view.volumes.find(volume_id("h1", "data")).claims
        assert (claim.service_id, claim.service_name) == ("", "db")


async def test_a_volume_is_not_offered_twice_while_a_placement_is_planned() -> None:
    unclaimed = [
        Volume(id=volume_id(name, "data"), spec=VolumeSpec(name="data"), node_id=name) for name in ("h1", "h2")
    ]
    seen = VolumeIndex(unclaimed, [SERVICE])
    first, second = task(mount("data")), task(mount("data"), slot=2, id="t2")
    seen.place(first, "h1")
    assert seen.preferred(second) == {"h2"}
    seen.unplace(first, "h1")
    assert seen.preferred(second) == {"h1", "h2"}
    # A task of no service claims nothing.
    seen.place(replace(first, service_id=""), "h1")
    assert seen.preferred(second) == {"h1", "h2"}
    free = replace(SERVICE, spec=replace(SERVICE.spec, pyswarm=ServiceExtras(volume_placement="free")))
    seen.observe_service(free.id, free)
    assert seen.preferred(second) == frozenset()


NODES = ("h1", "h2", "h3")
MOVES = st.lists(
    st.tuples(st.sampled_from(NODES), st.sampled_from(("s1", "s2")), st.integers(1, 2)), min_size=1, max_size=4
)


@settings(max_examples=60, deadline=None)
@given(rounds=st.lists(st.one_of(MOVES, st.sampled_from(("s1", "s2", *NODES))), max_size=8))
def test_a_slot_has_its_data_in_one_place_after_any_transaction(rounds: list[Any]) -> None:
    """Each round is one transaction that places tasks, removes a service, or removes a node's volumes."""

    async def run() -> None:
        store = await a_store(*NODES)
        for number, step in enumerate(rounds):

            def build(tx: Transaction, step: Any = step, number: int = number) -> None:
                if step in NODES:
                    forget_node(tx, step)
                    return
                if isinstance(step, str):
                    release_service(tx, replace(SERVICE, id=step))
                    return
                for node_id, service_id, slot in step:
                    service = replace(SERVICE, id=service_id)
                    mine = task(mount("data"), slot=slot, id=f"t{number}", service=service)
                    keep(tx, mine, node_id)
                    claim = VolumeClaim(service_id, "db", slot)
                    assert [v.node_id for v in tx.view.volumes.claimed_by(claim, "data")] == [node_id]
                    holders = [
                        v
                        for v in tx.view.volumes.values()
                        if claim in [replace(c, first_task="") for c in v.claims]
                    ]
                    assert [v.node_id for v in holders] == [node_id]

            await store.update(build)
            store.validate()
            for claim in {claim for volume in store.view.volumes.values() for claim in volume.claims}:
                found = store.view.volumes.claimed_by(claim, "data")
                assert {v.id for v in found} >= {v.id for v in store.view.volumes.values() if claim in v.claims}

    asyncio.run(run())


@pytest.mark.parametrize(
    ("holder", "end"),
    [
        (node("h1"), ""),
        (node("h1", NodeState.DOWN), ", which is down"),
        (node("h1", availability=NodeAvailability.DRAIN), ", which is drained"),
        (node("h1", availability=NodeAvailability.PAUSE), ", which is paused"),
        (None, ", which is not in the swarm"),
    ],
)
async def test_a_waiting_task_says_where_its_data_is(holder: Node | None, end: str) -> None:
    store = await a_store("h1")
    await placed(store, task(mount("data")), "h1")
    nodes = {"h1": holder} if holder is not None else {}
    assert index(store).reason(task(mount("data")), nodes.get) == f"the data of volume data (slot 1) is on h1{end}"
    assert index(store).reason(task(), nodes.get) == ""


async def test_a_removed_volume_binds_no_task_unless_it_was_made_again() -> None:
    store = await a_store("h1")
    mine = task(mount("data"))
    await placed(store, mine, "h1")
    await placed(store, task(mount("data"), slot=2, id="t2"), "h1")
    running = TaskStatus(state=TaskState.RUNNING)
    await store.update(lambda tx: tx.create(replace(mine, node_id="h1", status=running)))
    await store.update(lambda tx: release_volume(tx, "h1", "data"))
    assert [v.claims for v in store.view.volumes.values()] == [(VolumeClaim("s1", "db", 1, "t1"),)]

    def end(tx: Transaction) -> None:
        ended = tx.view.tasks.get("t1")
        assert ended is not None
        tx.update(replace(ended, status=replace(running, state=TaskState.FAILED)))

    await store.update(end)
    await store.update(lambda tx: release_volume(tx, "h1", "data"))
    assert len(store.view.volumes) == 0


async def test_a_rejected_task_s_claim_is_given_up_unless_the_slot_had_it_before() -> None:
    store = await a_store("h1", "h2")
    first, second = (task(mount("data"), id=name, node="h1") for name in ("t1", "t2"))
    await placed(store, first, "h1")
    await placed(store, task(mount("data"), slot=2, id="t9"), "h1")
    await store.update(lambda tx: release_rejected(tx, first))
    assert index(store).nodes_for(first) is None
    assert index(store).nodes_for(task(mount("data"), slot=2)) == {"h1"}
    # A task ran there, so later rejections do not matter.
    await placed(store, second, "h1")
    third = task(mount("data"), id="t3", node="h1")
    await placed(store, third, "h1")
    await store.update(lambda tx: release_rejected(tx, third))
    assert index(store).nodes_for(third) == {"h1"}
    await store.update(lambda tx: release_rejected(tx, task(mount("data"), slot=2, id="t9", node="h1")))
    await store.update(lambda tx: release_rejected(tx, second))
    assert len(store.view.volumes) == 0


async def test_a_rejected_task_s_claim_stays_while_another_of_its_slot_is_there() -> None:
    store = await a_store("h1")
    await placed(store, task(mount("data"), node="h1"), "h1")
    other = task(mount("data"), id="t2", node="h1")
    running = replace(other, status=TaskStatus(state=TaskState.RUNNING))
    await store.update(lambda tx: tx.create(running))
    await store.update(lambda tx: release_rejected(tx, task(mount("data"), node="h1")))
    assert index(store).nodes_for(other) == {"h1"}


async def test_a_rejected_task_does_not_lose_the_data_of_an_earlier_service() -> None:
    store = await a_store("h1")
    await placed(store, task(mount("data")), "h1")
    await store.update(lambda tx: release_service(tx, SERVICE))
    again = task(mount("data"), id="t2", node="h1", service=replace(SERVICE, id="s2"))
    await placed(store, again, "h1")
    await store.update(lambda tx: release_rejected(tx, again))
    assert index(store).nodes_for(again) == {"h1"}


async def test_the_volumes_of_a_node_are_deleted_with_it() -> None:
    store = await a_store("h1")
    await placed(store, task(mount("data")), "h1")

    def remove(tx: Transaction) -> None:
        forget_node(tx, "h1")
        tx.delete(node("h1"))

    await store.update(remove)
    assert (len(store.view.volumes), len(store.view.nodes)) == (0, 0)


async def test_no_volume_is_stored_on_a_node_that_is_gone() -> None:
    store = await a_store("h1")
    with pytest.raises(Unavailable):
        await placed(store, task(mount("data")), "h9")
    await placed(store, task(mount("data")), "h1")
    with pytest.raises(Unavailable):
        await store.update(lambda tx: tx.delete(node("h1")))
