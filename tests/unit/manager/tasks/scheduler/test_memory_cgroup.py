"""A memory limit prefers the hosts that can apply it, and the status names the limits that are not in force."""

import msgspec
import pytest
from msgspec.structs import replace
from support import status_world
from support.plans import planned

from pyswarm.cli.commands.status import status_lines
from pyswarm.common.nodes.engine_support import MEMORY_OPTIONS, with_lacking
from pyswarm.common.types import (
    Node,
    Placement,
    PlacementPreference,
    ResourceRequirements,
    Resources,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.service import SpreadOver
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

LIMITED = TaskSpec(
    resources=ResourceRequirements(
        limits=replace(ResourceRequirements().limits, memory_bytes=1),
        reservations=Resources(memory_bytes=1),
        swap_bytes=0,
    )
)
SPREAD = Placement(preferences=(PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone")),))


def node(name: str, room: int, *, has_cgroup: bool) -> Node:
    found = status_world.node(name, resources=Resources(memory_bytes=room))
    described = with_lacking(found.description, () if has_cgroup else MEMORY_OPTIONS)
    spec = replace(found.spec, labels={"zone": name})
    return replace(found, spec=spec, description=described)


def waiting(number: int, spec: TaskSpec = LIMITED) -> Task:
    return Task(id=str(number), service_id="s", spec=spec, status=TaskStatus(state=TaskState.PENDING))


def place(cluster: ClusterLoad, *tasks: Task) -> list[str]:
    return [placement.node_id or placement.err for placement in planned(tasks, SchedulerSnapshot(cluster))]


@pytest.mark.parametrize("spec", [LIMITED, replace(LIMITED, placement=SPREAD)])
def test_a_host_without_the_cgroup_is_taken_when_the_others_are_full(spec: TaskSpec) -> None:
    cluster = ClusterLoad([node("pi", 1, has_cgroup=False), node("server", 2, has_cgroup=True)])
    assert place(cluster, *(waiting(number, spec) for number in range(4))) == [
        *("server", "server", "pi"),
        "no suitable node (insufficient resources on 2 nodes)",
    ]


@pytest.mark.parametrize("host", ["server", "pi"])
def test_an_update_keeps_or_regains_the_limit(host: str) -> None:
    old = replace(waiting(1), node_id=host, status=TaskStatus(state=TaskState.RUNNING))
    new = replace(waiting(2), replaces=old.id)
    cluster = ClusterLoad([node("pi", 1, has_cgroup=False), node("server", 1, has_cgroup=True)], [old])
    cluster.observe_successor(new, old)
    assert place(cluster, new) == ["server"]


def test_the_status_names_the_limits_that_are_not_in_force() -> None:
    db, web, free = map(status_world.service, ("db", "web", "free"))
    status = status_world.status_of(
        *(node("h1", 9, has_cgroup=False), node("h2", 9, has_cgroup=True), db, web, free),
        replace(status_world.running(db), spec=LIMITED),
        replace(status_world.running(web, on="h2"), spec=LIMITED),
        status_world.running(free),
    )
    text = " ".join(" ".join(status_lines(msgspec.json.decode(msgspec.json.encode(status)))).split())
    assert "NOTICE The memory limit of db is not in force on h1," in text
    assert status.healthy
