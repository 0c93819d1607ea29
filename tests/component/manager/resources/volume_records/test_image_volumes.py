"""A volume of an image holds its slot once a node has reported data in it. In virtual time."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.swarm import Swarm, service_spec

from pyswarm.common.docker.image_volumes import added_volumes, new_name
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.types import Service, ServiceSpec, Task, TaskState, Volume, VolumeSpec
from pyswarm.common.types.backup import BackupSpec
from pyswarm.common.types.volume import ImageMount
from pyswarm.manager.consensus.state import Transaction, entry
from pyswarm.manager.resources.volume_records import release_service, volume_id
from pyswarm.manager.resources.volume_records.image_mounts import with_former_mount
from pyswarm.manager.resources.volume_records.image_volumes import MAX_VOLUMES_OF_SLOT, record_written
from pyswarm.manager.tasks.dispatcher.statuses import StatusReport, StatusWriter

SETTLE_S = 8.0
LABELS = {PROJECT_LABEL: "p", STACK_LABEL: "p"}
GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "image_volume_v4.hex"


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    swarm = Swarm()
    await swarm.start(nodes=3)
    yield swarm
    await swarm.stop()


def spec_of(replicas: int = 1, image: str = "redis", labels: dict[str, str] = LABELS) -> ServiceSpec:
    return replace(service_spec("p_db", replicas, image), labels=labels)


async def create(swarm: Swarm, spec: ServiceSpec, id: str = "s1") -> Service:
    await swarm.store.update(lambda tx: tx.create(Service(id=id, spec=spec)))
    await swarm.clock.advance(SETTLE_S)
    return swarm.store.view.services.find(id)


async def change(swarm: Swarm, service: Service, spec: ServiceSpec) -> None:
    def build(tx: Transaction) -> None:
        stored = tx.view.services.find(service.id)
        tx.update(replace(stored, spec=spec, previous_spec=stored.spec, spec_version=stored.version.index))

    await swarm.store.update(build)
    await swarm.clock.advance(SETTLE_S)


async def report(swarm: Swarm, task: Task, name: str = "", state: TaskState = TaskState.RUNNING) -> str:
    """The task's node reports data at /data. Returns the name of the volume."""
    name = name or new_name(task, "/data")
    if state.ended:
        swarm.agents.stop(task.id)
    writer = StatusWriter(swarm.store, swarm.clock)
    status = replace(task.status, state=state, image_volumes={"/data": name})
    writing = asyncio.create_task(writer.run())
    reporting = asyncio.create_task(writer.report({task.id: StatusReport(status)}))
    await swarm.clock.advance(SETTLE_S)
    await reporting
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
    return name


def places(swarm: Swarm, service: Service) -> dict[int, tuple[str, str | None]]:
    return {task.slot: (task.node_id, added_volumes(task.spec).get("/data")) for task in swarm.running(service)}


async def test_only_the_slot_that_has_written_waits_for_its_node(swarm: Swarm) -> None:
    service = await create(swarm, spec_of(2))
    first, second = swarm.running(service)
    name = await report(swarm, first)
    assert [task.id for task in swarm.running(service)] == [first.id, second.id], "nothing restarts"
    for task in (first, second):
        await swarm.agents.lose(task.node_id)
    await swarm.clock.advance(SETTLE_S)
    (spare,) = {node.id for node in swarm.store.view.nodes.values()} - {first.node_id, second.node_id}
    assert {t.slot for t in swarm.tasks(service) if t.node_id == spare} == {2}
    await swarm.agents.heal(first.node_id)
    await change(swarm, service, spec_of(2, "redis:8"))
    assert places(swarm, service)[1] == (first.node_id, name)


async def test_an_anonymous_volume_is_adopted_when_its_task_crashes(swarm: Swarm) -> None:
    service = await create(swarm, spec_of())
    (task,) = swarm.running(service)
    await report(swarm, task, "a" * 64, TaskState.FAILED)
    assert places(swarm, service) == {1: (task.node_id, "a" * 64)}
    (volume,) = swarm.store.view.volumes.values()
    assert (volume.has_data, bool(volume.uid), volume.spec.labels[STACK_LABEL]) == (True, True, "p")


@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.SHUTDOWN])
async def test_a_successor_that_was_prepared_without_the_data_never_starts(swarm: Swarm, state: TaskState) -> None:
    service = await create(swarm, spec_of())
    (old,) = swarm.running(service)
    if state is TaskState.RUNNING:
        swarm.agents.pull_s = SETTLE_S + 1
    else:
        swarm.agents.hung.add(old.id)
    await change(swarm, service, spec_of(image="redis:8"))
    prepared = swarm.tasks(service)[-1]
    assert (prepared.replaces, prepared.is_placed) == (old.id, True)
    name = await report(swarm, old, state=state)
    await swarm.clock.advance(10 * SETTLE_S)
    assert swarm.store.view.tasks.find(prepared.id).status.running_since is None
    assert places(swarm, service) == {1: (old.node_id, name)}
    assert swarm.update_state(service) == "completed"


async def test_data_that_is_reported_during_down_is_found_by_the_next_up(swarm: Swarm) -> None:
    service = await create(swarm, spec_of())
    (task,) = swarm.running(service)
    swarm.agents.hung.add(task.id)

    def remove(tx: Transaction) -> None:
        release_service(tx, service)
        tx.delete(tx.view.services.find(service.id))

    await swarm.store.update(remove)
    name = await report(swarm, task, state=TaskState.SHUTDOWN)
    assert places(swarm, await create(swarm, spec_of(), "s2")) == {1: (task.node_id, name)}


async def test_the_cache_label_frees_a_task_whose_node_is_lost(swarm: Swarm) -> None:
    service = await create(swarm, spec_of())
    (task,) = swarm.running(service)
    await report(swarm, task)
    await swarm.agents.lose(task.node_id)
    await change(swarm, service, spec_of(image="redis:8", labels={**LABELS, IMAGE_VOLUMES_LABEL: "cache"}))
    ((node_id, name),) = places(swarm, service).values()
    assert (node_id != task.node_id, name) == (True, None)


@pytest.mark.parametrize(
    ("labels", "name"),
    [({STACK_LABEL: "p"}, ""), ({**LABELS, IMAGE_VOLUMES_LABEL: "cache"}, ""), (LABELS, "q_data")],
)
async def test_nothing_is_recorded_for_a_stack_a_cache_or_another_name(
    swarm: Swarm, labels: dict[str, str], name: str
) -> None:
    (task,) = swarm.running(await create(swarm, spec_of(labels=labels)))
    await report(swarm, task, name)
    assert not list(swarm.store.view.volumes.values())


async def test_a_volume_that_is_restored_under_its_name_returns_to_its_slot(swarm: Swarm) -> None:
    service = await create(swarm, spec_of())
    (task,) = swarm.running(service)
    mount = ImageMount(service_name="p_db", slot=1, target="/data")
    former = BackupSpec(name="old", labels={STACK_LABEL: "p"}, image_mount=mount)
    assert with_former_mount([], VolumeSpec(name="copy"), former).image_mount is None
    spec = with_former_mount([], VolumeSpec(name="old"), former)
    restored = Volume(id=volume_id(task.node_id, "old"), spec=spec, node_id=task.node_id, uid="u", has_data=True)
    await swarm.store.update(lambda tx: tx.create(restored))
    await report(swarm, task)
    assert places(swarm, service) == {1: (task.node_id, "old")}
    older = replace(former, name="older")
    assert with_former_mount([restored], VolumeSpec(name="older"), older).image_mount is None


def test_the_stored_encoding_has_not_changed() -> None:
    mount = ImageMount(service_name="p_db", slot=1, target="/data")
    volume, golden = Volume(id="v", spec=VolumeSpec(name="n", image_mount=mount)), GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(volume), golden)
    assert entry.decode_object(entry.kind_of(volume), msgspec.Raw(bytes.fromhex(golden))) == volume


async def test_a_slot_that_is_over_the_limit_gets_no_further_records(swarm: Swarm) -> None:
    (task,) = swarm.running(await create(swarm, spec_of()))

    def add_records(tx: Transaction) -> None:
        for number in range(MAX_VOLUMES_OF_SLOT + 1):
            mount = ImageMount(service_name=task.service_name, slot=task.slot, target=f"/old{number}")
            spec = VolumeSpec(name=f"old{number}", labels={STACK_LABEL: "p"}, image_mount=mount)
            tx.create(Volume(id=volume_id(task.node_id, spec.name), spec=spec, node_id=task.node_id))

    await swarm.store.update(add_records)
    written = {path: new_name(task, path) for path in ("/a", "/b", "/c")}
    await swarm.store.update(lambda tx: record_written(tx, tx.view.tasks.find(task.id), written))
    assert len(swarm.store.view.volumes) == MAX_VOLUMES_OF_SLOT + 1
