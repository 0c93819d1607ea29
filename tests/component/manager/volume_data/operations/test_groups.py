"""Services that share a volume are placed, moved and drained as one, by real loops in virtual time."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.moving_hosts import Hosts
from support.swarm import service_spec

from pyswarm.common.causes import Stage
from pyswarm.common.docker.labels import HOST_LABEL, PROJECT_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import (
    Dependency,
    Node,
    Placement,
    Platform,
    PortConfig,
    ResourceRequirements,
    Resources,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskDiagnosis,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.container import Mount
from pyswarm.common.types.operation import OperationState
from pyswarm.common.types.service import EndpointSpec, ReplicatedJob
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.scheduler.scheduler import take_snapshot
from pyswarm.manager.tasks.scheduler.why import why_task
from pyswarm.manager.volume_data.operations import move

GIB = 2**30
GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "placed_with_v4.hex"
JOB = ServiceMode(replicated_job=ReplicatedJob())


@pytest.fixture
async def hosts() -> AsyncIterator[Hosts]:
    """h1 to h3, with 2, 3 and 4 GiB. Among equals h1 is taken. Only h3 is an ARM, and h1 listens on port 80."""

    def described(node: Node) -> Node:
        number = int(node.id[-1])
        description = replace(
            node.description,
            resources=Resources(memory_bytes=(number + 1) * GIB),
            platform=Platform(architecture="arm64" if number == 3 else "amd64", os="linux"),
            listening=("tcp/80",) if number == 1 else (),
        )
        return replace(node, description=description)

    def describe(tx: Transaction) -> None:
        for node in list(tx.view.nodes.values()):
            tx.update(described(node))

    swarm = Hosts()
    await swarm.start(1)
    await swarm.add("h2", "h3")
    await swarm.store.update(describe)
    yield swarm
    await swarm.stop()


def member(name: str, *volumes: str, gib: int = 0, awaits: str = "", **more: Any) -> ServiceSpec:
    resources = ResourceRequirements(reservations=Resources(memory_bytes=gib * GIB))
    spec = service_spec(name, resources=resources, **more)
    mounts = tuple(Mount(type="volume", source=volume, target=f"/{n}") for n, volume in enumerate(volumes))
    template = replace(
        spec.task_template, container_spec=replace(spec.task_template.container_spec, mounts=mounts)
    )
    extras = replace(spec.pyswarm, placed_with=tuple(awaits.split()))
    return replace(spec, labels={PROJECT_LABEL: "p"}, task_template=template, pyswarm=extras)


def on(constraint: str) -> Placement:
    return Placement(constraints=(f"node.hostname{constraint}",))


def service(hosts: Hosts, name: str) -> Service:
    return hosts.store.view.services.find(name)


async def up(hosts: Hosts, *specs: ServiceSpec) -> None:
    """Creates or updates the services, with time for the scheduler after each."""
    changes = ServiceChanges(hosts.store, hosts.clock)
    for spec in specs:
        if (present := hosts.store.view.services.by_name(spec.name)) is None:
            await changes.create(spec)
        else:
            await changes.update(present.id, present.version.index, spec)
        await hosts.clock.advance(15)


def places(hosts: Hosts, *names: str) -> list[str]:
    return [hosts.place(service(hosts, name).id) for name in names]


async def why(hosts: Hosts, name: str) -> TaskDiagnosis:
    view = hosts.store.view
    (task,) = (task for task in view.tasks.by_service(service(hosts, name).id) if not task.is_placed)
    found = why_task(task, await take_snapshot(view, view, Slices(hosts.clock)))
    assert found.text in task.status.err
    return found


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ({}, ["h1", "h1"]),
        ({"gib": 2}, ["h2", "h2"]),
        ({"gib": 1, "replicas": 3}, ["h3", "h3,h3,h3"]),
        ({"gib": 2, "pyswarm": ServiceExtras(depends_on=(Dependency(service="web"),))}, ["h2", "h2"]),
        ({"placement": on("==h3")}, ["h3", "h3"]),
        ({"placement": on("==h3"), "replicas": 0, "gib": 9}, ["h3", ""]),
        ({"placement": Placement(platforms=(Platform(architecture="arm64"),))}, ["h3", "h3"]),
        (
            {
                "endpoint_spec": EndpointSpec(
                    ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),)
                )
            },
            ["h2", "h2"],
        ),
    ],
)
async def test_the_first_service_gets_a_node_that_suits_the_later_one(
    hosts: Hosts, asked: dict[str, Any], expected: list[str]
) -> None:
    await up(hosts, member("web", "data", gib=1, awaits="worker"))
    assert "shares a volume with worker, which" in (await why(hosts, "web")).text
    await up(hosts, member("worker", "data", **asked))
    assert places(hosts, "web", "worker") == expected


async def test_a_job_needs_room_only_by_itself(hosts: Hosts) -> None:
    await up(hosts, member("web", "data", gib=2, awaits="init"), member("init", "data", gib=3, mode=JOB))
    assert hosts.volumes() == ["h2/data"]


async def test_a_group_that_fits_nowhere_waits_and_says_why(hosts: Hosts) -> None:
    await up(
        hosts, member("web", "data", gib=2, awaits="worker"), member("worker", "data", gib=2, placement=on("!=h3"))
    )
    found = await why(hosts, "web")
    assert found.text == (
        "no suitable node (the tasks of web, worker share volumes and need one node; insufficient resources on "
        "2 nodes; scheduling constraints not satisfied on 1 node for worker)"
    )
    resources, constraints = (rejection.hint for rejection in found.rejections)
    assert resources == "together they reserve 4GiB memory; lower --reserve-memory: h2 has 3GiB in all"
    assert constraints.startswith("for worker: 'node.hostname!=h3' keeps out 1 node")
    assert hosts.volumes() == []
    await up(hosts, member("worker", "data", gib=2))
    assert places(hosts, "web", "worker") == ["h3", "h3"]


async def test_a_running_service_that_gets_a_shared_volume_is_not_counted_twice(hosts: Hosts) -> None:
    await up(hosts, member("web", gib=3, placement=on("==h3")))
    await up(
        hosts, member("worker", "data", gib=1, awaits="web"), member("web", "data", gib=3, placement=on("==h3"))
    )
    assert (places(hosts, "web", "worker"), hosts.volumes()) == (["h3", "h3"], ["h3/data"])


async def test_a_service_with_a_new_volume_joins_the_data_of_its_group(hosts: Hosts) -> None:
    await up(hosts, member("db", "data", placement=on("==h2")))
    await up(hosts, member("reader", "logs", awaits="db"), member("db", "data", "logs"))
    assert hosts.volumes() == ["h2/data", "h2/logs"]
    assert places(hosts, "db", "reader") == ["h2", "h2"]


async def test_the_volumes_of_each_slot_are_a_group_of_their_own(hosts: Hosts) -> None:
    source = "data{{.Task.Slot}}"
    await up(hosts, member("app", source, replicas=2, awaits="logs"), member("logs", source, replicas=2))
    assert [sorted(each.split(",")) for each in places(hosts, "app", "logs")] == [["h1", "h2"]] * 2
    assert len(hosts.volumes()) == 2


async def test_a_group_moves_as_one_to_a_node_with_room_for_the_sum(hosts: Hosts) -> None:
    await up(
        hosts, member("web", "data", gib=1), member("worker", "data", "logs"), member("reader", "logs", gib=1)
    )
    await up(hosts, member("other", gib=2, placement=on("==h2")))
    with pytest.raises(
        FailedPrecondition, match="reader, web, worker could not run on h2: insufficient resources"
    ):
        await hosts.move("h2")
    ended = await hosts.ended(await hosts.begin_drain("h1"))
    assert (ended.state, ended.warnings) == (OperationState.COMPLETED, ())
    assert (places(hosts, "web", "worker", "reader"), hosts.volumes()) == (["h3"] * 3, ["h3/data", "h3/logs"])


async def test_a_service_that_joins_during_the_last_round_waits_for_the_move(hosts: Hosts) -> None:
    await up(hosts, member("web", "data"))
    op = await hosts.move("h2")
    await hosts.reach(op, Stage.FINISHING)
    late = await ServiceChanges(hosts.store, hosts.clock).create(member("late", "data"))
    await hosts.clock.advance(1)
    assert ["move of volume data" in t.status.err for t in hosts.store.view.tasks.by_service(late.service.id)] == [
        True
    ]
    await hosts.ended(op)
    assert places(hosts, "web", "late") == ["h2", "h2"]


async def test_a_volume_that_is_no_longer_mounted_stays_behind(hosts: Hosts) -> None:
    await up(hosts, member("web", "data", "old"), member("web", "data"))
    await hosts.ended(await hosts.move("h2"))
    assert (places(hosts, "web"), hosts.volumes()) == (["h2"], ["h1/old", "h2/data"])


async def test_a_move_unites_a_group_that_a_new_mount_has_made_of_two(hosts: Hosts) -> None:
    await up(hosts, member("web", "data"), member("worker", "logs"), member("web", "data", "logs"))
    assert hosts.volumes() == ["h1/data", "h2/logs"]
    volume = hosts.store.view.volumes.find(volume_id("node-h2", "logs"))
    await hosts.ended(await hosts.store.update(lambda tx: move.begin(tx, volume, tx.view.nodes.find("h1"))))
    assert (places(hosts, "web", "worker"), hosts.volumes()) == (["h1", "h1"], ["h1/data", "h1/logs"])


async def test_removing_the_constraint_of_an_earlier_release_replaces_no_task(hosts: Hosts) -> None:
    modes = {"web": None, "init": JOB}
    for name, mode in modes.items():
        pinned = member(name, "data", mode=mode, placement=on("==h1"))
        await up(hosts, replace(pinned, labels={**pinned.labels, HOST_LABEL: "node.hostname==h1"}))
    with pytest.raises(FailedPrecondition, match=r"compose up' has added node\.hostname==h1"):
        await hosts.move("h2")
    before = {task.id for task in hosts.store.view.tasks.values()}
    await up(hosts, *(member(name, "data", mode=mode) for name, mode in modes.items()))
    assert {task.id for task in hosts.store.view.tasks.values()} == before
    await hosts.ended(await hosts.move("h2"))
    assert places(hosts, "web") == ["h2"]


def test_a_job_that_completed_under_the_constraint_stays_complete_when_its_node_is_removed() -> None:
    job = Service(id="init", spec=member("init", "data", mode=JOB))
    task = Task(id="t", node_id="gone", spec=member("init", "data", placement=on("==h1")).task_template)
    assert is_clean(versions_of(job).newest, replace(task, status=TaskStatus(state=TaskState.COMPLETE)), None)
    assert not is_clean(versions_of(job).newest, replace(task, node_id=""), None)


def test_the_encoding_of_the_awaited_services_has_not_changed() -> None:
    extras = ServiceExtras(placed_with=("shop_web", "shop_worker"))
    assert msgspec.msgpack.decode(bytes.fromhex(GOLDEN.read_text()), type=ServiceExtras) == extras
