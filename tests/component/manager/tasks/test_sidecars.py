"""A sidecar's tasks follow those whose network they use, by real loops in virtual time."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.moving_hosts import Hosts
from support.swarm import service_spec

from pyswarm.common.docker.labels import DOMAIN_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    HostOptions,
    NetworkAttachmentConfig,
    NodeAvailability,
    Placement,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    UpdateConfig,
)
from pyswarm.common.types.container import Mount
from pyswarm.common.types.operation import OperationState
from pyswarm.common.types.service import CANARY_LABEL, GlobalService, ReplicatedJob
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.resources.volume_records.groups import Slot, groups_in
from pyswarm.manager.tasks.orchestrator.actions import SCALED_DOWN

GIB = 2**30
GOLDEN = Path(__file__).parents[3] / "golden" / "state" / "sidecar_v4.hex"
GLOBAL, JOB = ServiceMode(everywhere=GlobalService()), ServiceMode(replicated_job=ReplicatedJob())


@pytest.fixture
async def hosts() -> AsyncIterator[Hosts]:
    """h1 to h3, with 2, 3 and 4 GiB. Among equals h1 is taken."""

    def describe(tx: Transaction) -> None:
        for node in list(tx.view.nodes.values()):
            resources = Resources(memory_bytes=(int(node.id[-1]) + 1) * GIB)
            tx.update(replace(node, description=replace(node.description, resources=resources)))

    swarm = Hosts()
    await swarm.start(1)
    await swarm.add("h2", "h3")
    await swarm.store.update(describe)
    yield swarm
    await swarm.stop()


def member(name: str, owner: str = "", *, gib: int = 0, volume: str = "", **more: Any) -> ServiceSpec:
    """The stack is what comes before the last underscore."""
    spec = service_spec(
        name, resources=ResourceRequirements(reservations=Resources(memory_bytes=gib * GIB)), **more
    )
    mounts = (Mount(type="volume", source=volume, target="/data"),) if volume else ()
    template = replace(
        spec.task_template,
        container_spec=replace(spec.task_template.container_spec, mounts=mounts),
        pyswarm=HostOptions(network_service=owner),
        networks=(NetworkAttachmentConfig(target="none"),) if owner else (),
    )
    labels = dict.fromkeys((PROJECT_LABEL, STACK_LABEL), name.rpartition("_")[0])
    return replace(spec, labels=labels, task_template=template)


def forced(spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, force_update=1))


async def up(hosts: Hosts, *specs: ServiceSpec) -> None:
    changes = ServiceChanges(hosts.store, hosts.clock)
    for spec in specs:
        if (present := hosts.store.view.services.by_name(spec.name)) is None:
            await changes.create(spec)
        else:
            await changes.update(present.id, present.version.index, spec)
        await hosts.clock.advance(20)


def wanted(hosts: Hosts, name: str) -> list[Task]:
    tasks = (task for task in hosts.store.view.tasks.values() if task.service_name == name and task.is_wanted)
    return sorted(tasks, key=lambda task: (task.slot, task.node_id))


def pairs(hosts: Hosts) -> list[str]:
    """The hosts of all slots, in each of which both tasks run, joined."""
    owners, sidecars = wanted(hosts, "p_vpn"), wanted(hosts, "p_app")
    assert [(t.slot, t.node_id, t.network_container) for t in sidecars] == [
        (t.slot, t.node_id, t.container_name) for t in owners
    ]
    assert {task.status.state for task in (*owners, *sidecars)} == {TaskState.RUNNING}
    return [task.node_id.removeprefix("node-") for task in owners]


@pytest.mark.parametrize("more", [{"replicas": 3}, {"mode": GLOBAL}])
@pytest.mark.parametrize("order", ["stop-first", "start-first"])
async def test_sidecars_follow_an_update_and_a_rollback_whatever_their_restart_policy(
    hosts: Hosts, more: dict[str, Any], order: str
) -> None:
    vpn = member("p_vpn", update_config=UpdateConfig(order=order), **more)
    await up(hosts, member("p_app", "p_vpn", restart_policy=RestartPolicy(condition="none"), **more), vpn)
    assert sorted(pairs(hosts)) == ["h1", "h2", "h3"]
    first = wanted(hosts, "p_app")
    await up(hosts, forced(vpn))
    assert len(pairs(hosts)) == 3
    present = hosts.store.view.services.find("p_vpn")
    await ServiceChanges(hosts.store, hosts.clock).rollback(present.id, present.version.index)
    await hosts.clock.advance(30)
    assert len(pairs(hosts)) == 3
    assert {task.id for task in first}.isdisjoint(task.id for task in wanted(hosts, "p_app"))


async def test_a_canary_that_finds_no_node_does_not_hold_up_the_stable_replicas(hosts: Hosts) -> None:
    def sidecar(gib: int) -> ServiceSpec:
        return with_canary(member("p_app", "p_vpn", gib=gib, replicas=3))

    await up(hosts, member("p_vpn", replicas=3), sidecar(gib=0), sidecar(gib=9))
    node_id = wanted(hosts, "p_vpn")[2].node_id
    await hosts.agents.set_availability(node_id, NodeAvailability.DRAIN)
    await hosts.clock.advance(30)
    moved = [task for name in ("p_vpn", "p_app") for task in wanted(hosts, name) if task.slot == 3]
    assert [(task.status.state, task.node_id != node_id) for task in moved] == [(TaskState.RUNNING, True)] * 2


def with_canary(spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels=spec.labels | {CANARY_LABEL: "1"})


@pytest.mark.parametrize(("stable", "canary"), [("", "p_vpn"), ("p_vpn", "")], ids=["joins", "leaves"])
async def test_a_slot_is_grouped_by_its_own_version(hosts: Hosts, stable: str, canary: str) -> None:
    versions = (with_canary(member("p_app", owner, replicas=2)) for owner in (stable, canary))
    await up(hosts, member("p_vpn", replicas=2), *versions)
    app, groups = hosts.store.view.services.find("p_app"), groups_in(hosts.store.view)
    assert [len(groups.of_slot(Slot(app.id, number)).slots) == 2 for number in (1, 2)] == [
        bool(canary),
        bool(stable),
    ]


async def test_the_last_stable_replica_does_not_get_the_constraints_of_a_removed_canary(hosts: Hosts) -> None:
    stable = with_canary(member("p_app", "p_vpn", replicas=2))
    nowhere = Placement(constraints=("node.hostname==none",))
    canaries = (with_canary(member("p_app", "p_vpn", replicas=count, placement=nowhere)) for count in (2, 1))
    await up(hosts, member("p_vpn", replicas=2), stable, *canaries)
    (task,) = wanted(hosts, "p_app")
    await hosts.agents.set_availability(task.node_id, NodeAvailability.DRAIN)
    await hosts.clock.advance(30)
    assert [(each.slot, each.status.state) for each in wanted(hosts, "p_app")] == [(2, TaskState.RUNNING)]


async def test_an_update_of_the_sidecar_leaves_the_owner_even_on_a_full_node(hosts: Hosts) -> None:
    app = member("p_app", "p_vpn", gib=1)
    await up(hosts, member("p_vpn", gib=1), app)
    owners = wanted(hosts, "p_vpn")
    await up(hosts, forced(app))
    assert (pairs(hosts), wanted(hosts, "p_vpn")) == (["h1"], owners)
    assert wanted(hosts, "p_app")[0].spec.force_update == 1


@pytest.mark.parametrize("asked", [{"gib": 3}, {"placement": Placement(constraints=("node.hostname==h3",))}])
async def test_the_owner_moves_to_where_a_new_sidecar_fits(hosts: Hosts, asked: dict[str, Any]) -> None:
    await up(hosts, member("p_vpn", gib=1), member("p_app", "p_vpn", **asked))
    assert pairs(hosts) == ["h3"]


@pytest.mark.parametrize(("volume", "gib"), [("", 4), ("data", 3)])
async def test_the_owner_stays_if_the_group_can_go_nowhere(hosts: Hosts, volume: str, gib: int) -> None:
    await up(hosts, member("p_vpn", gib=1, volume=volume))
    owners = wanted(hosts, "p_vpn")
    await up(hosts, member("p_app", "p_vpn", gib=gib))
    assert wanted(hosts, "p_vpn") == owners
    assert "it needs the node of task p_vpn.1" in wanted(hosts, "p_app")[0].status.err


@pytest.mark.parametrize(("of_owner", "of_sidecar"), [("data", ""), ("", "data"), ("data", "other")])
async def test_a_move_takes_both(hosts: Hosts, of_owner: str, of_sidecar: str) -> None:
    await up(hosts, member("p_vpn", volume=of_owner), member("p_app", "p_vpn", volume=of_sidecar))
    ended = await hosts.ended(await hosts.move("h2"))
    assert (ended.state, ended.warnings, pairs(hosts)) == (OperationState.COMPLETED, (), ["h2"])
    assert all(volume.startswith("h2/") for volume in hosts.volumes())


async def test_a_drain_counts_both(hosts: Hosts) -> None:
    await up(hosts, member("p_vpn", volume="data"), member("p_app", "p_vpn", gib=2))
    await up(hosts, member("other_big", gib=2, placement=Placement(constraints=("node.hostname==h2",))))
    await hosts.ended(await hosts.begin_drain("h1"))
    assert pairs(hosts) == ["h3"]


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
async def test_both_leave_a_drained_node(hosts: Hosts, order: str) -> None:
    def drain(tx: Transaction) -> None:
        node = tx.view.nodes.find("h1")
        extras = replace(node.spec.pyswarm, drain_order=order)
        tx.update(replace(node, spec=replace(node.spec, availability=NodeAvailability.DRAIN, pyswarm=extras)))

    await up(hosts, member("p_vpn"), member("p_app", "p_vpn"))
    await hosts.store.update(drain)
    await hosts.clock.advance(30)
    assert pairs(hosts) == ["h2"]


async def test_both_keep_the_same_slots_when_they_are_scaled(hosts: Hosts) -> None:
    await up(hosts, member("p_vpn", replicas=2), member("p_app", "p_vpn", replicas=3))
    assert wanted(hosts, "p_app")[2].status.err == "p_vpn, whose network it uses, has no task in slot 3"
    await up(hosts, member("p_app", "p_vpn"))

    def keep_slot_2(tx: Transaction) -> None:
        service = tx.view.services.find("p_vpn")
        tx.update(replace(service, spec=replace(service.spec, mode=member("p_vpn").mode)))
        tx.update(replace(wanted(hosts, "p_vpn")[0], desired_state=TaskState.REMOVE, stop_reason=SCALED_DOWN))

    await hosts.store.update(keep_slot_2)
    await hosts.clock.advance(30)
    assert len(pairs(hosts)) == 1
    assert wanted(hosts, "p_app")[0].slot == 2


async def test_a_job_joins_any_task(hosts: Hosts) -> None:
    await up(hosts, member("p_vpn", mode=GLOBAL), member("p_app", "p_vpn", mode=JOB))
    (job,) = wanted(hosts, "p_app")
    assert (job.node_id, job.network_container) in [(t.node_id, t.container_name) for t in wanted(hosts, "p_vpn")]


async def test_a_sidecar_neither_joins_another_stack_nor_outlives_its_owner(hosts: Hosts) -> None:
    await up(hosts, member("p_spy", "p_eu_vpn"), member("p_eu_vpn"), member("p_vpn"), member("p_app", "p_vpn"))
    await ServiceChanges(hosts.store, hosts.clock).remove("p_vpn")
    await hosts.clock.advance(30)
    for name, owner in (("p_spy", "p_eu_vpn"), ("p_app", "p_vpn")):
        (task,) = wanted(hosts, name)
        assert (task.node_id, task.status.err) == ("", f"its stack has no service {owner}, whose network it uses")


def _with(spec: ServiceSpec, **template: Any) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, **template))


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (member("q_app", "p_vpn"), "only services of one stack"),
        (replace(member("p_new", "p_vpn"), labels={}), "only services of one stack"),
        (member("p_new", "p_new"), "p_new uses the network of p_new itself"),
        (member("p_new", "p_app"), "p_app uses the network of p_vpn itself"),
        (member("p_new", "p_job"), "p_job is a job"),
        (member("p_new", "p_vpn", mode=GLOBAL), "only one of p_vpn and p_new is global"),
        (_with(member("p_new", "p_vpn"), networks=()), "its own network must be none"),
        (
            replace(member("p_new", "p_vpn"), labels={STACK_LABEL: "p", DOMAIN_LABEL: "a.example.com"}),
            "give the domains to that service",
        ),
    ],
)
async def test_what_could_never_join_is_refused(hosts: Hosts, spec: ServiceSpec, expected: str) -> None:
    await up(hosts, member("p_vpn"), member("p_app", "p_vpn"), member("p_job", mode=JOB))
    with pytest.raises(InvalidArgument, match=expected):
        await up(hosts, spec)


def test_a_stored_sidecar_stays_readable() -> None:
    spec = TaskSpec(pyswarm=HostOptions(network_service="shop_vpn"))
    task = Task(id="t", spec=spec, network_container="shop_vpn.1.o")
    assert msgspec.msgpack.decode(bytes.fromhex(GOLDEN.read_text()), type=Task) == task
    assert task.network_task_id == "o"
