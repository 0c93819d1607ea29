"""Each filter: which nodes it rules out, and with which text."""

from typing import Annotated, Any

import pytest
from msgspec.structs import replace
from support.plans import planned

from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.types import (
    ContainerSpec,
    Driver,
    EngineDescription,
    GenericResource,
    Mount,
    NetworkAttachmentConfig,
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    Platform,
    PluginDescription,
    ResourceRequirements,
    Resources,
    Since,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    VolumeOptions,
)
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.node import DiscreteGenericResource, NamedGenericResource
from pyswarm.manager.resources.volume_records.index import VolumeIndex
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot


def node(name: str, **spec: Any) -> Node:
    labels = spec.pop("labels", {})
    platform = Platform(architecture="x86_64", os="linux")
    return Node(
        id=name,
        spec=NodeSpec(labels=labels),
        description=NodeDescription(hostname=name, **{"platform": platform, **spec}),
        status=NodeStatus(state=NodeState.READY),
    )


def task(task_id: str = "t", node_id: str = "", state: str = "pending", **spec: Any) -> Task:
    return Task(
        id=task_id,
        service_id="s",
        service_name="web",
        slot=1,
        node_id=node_id,
        spec=TaskSpec(**spec),
        status=TaskStatus(state=TaskState(state)),
    )


def outcome(nodes: list[Node], *tasks: Task, policy: Policy | None = None) -> list[str]:
    snapshot = SchedulerSnapshot(ClusterLoad(nodes), policy or Policy())
    return [p.node_id or p.err for p in planned(tasks, snapshot)]


def discrete(kind: str, value: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteGenericResource(kind=kind, value=value))


def named(kind: str, value: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedGenericResource(kind=kind, value=value))


def needing(*generic: GenericResource, **more: int) -> ResourceRequirements:
    return ResourceRequirements(reservations=Resources(generic_resources=generic, **more))


def test_constraints_of_the_tasks_own_spec_rule_out_nodes() -> None:
    nodes = [node("n1", labels={"zone": "a"}), node("n2", labels={"zone": "b"})]
    wanted = task(placement=Placement(constraints=("node.labels.zone == b",)))
    assert outcome(nodes, wanted) == ["n2"]
    nowhere = task(placement=Placement(constraints=("node.labels.zone == c",)))
    assert outcome(nodes, nowhere) == ["no suitable node (scheduling constraints not satisfied on 2 nodes)"]
    later = task(placement=Placement(constraints=("node.moon == full",)))
    assert outcome(nodes[:1], later) == ["no suitable node (scheduling constraints not satisfied on 1 node)"]


def test_a_platform_is_known_by_all_its_names() -> None:
    nodes = [node("arm", platform=Platform(architecture="aarch64", os="linux")), node("intel")]
    arm = task(placement=Placement(platforms=(Platform(architecture="arm64", os="linux"),)))
    intel = task(placement=Placement(platforms=(Platform(architecture="amd64", os="linux"),)))
    anything = task(placement=Placement(platforms=(Platform(),)))
    windows = task(placement=Placement(platforms=(Platform(os="windows"),)))
    assert [outcome(nodes, wanted) for wanted in (arm, intel, anything)] == [["arm"], ["intel"], ["arm"]]
    assert outcome(nodes[:1], windows) == ["no suitable node (unsupported platform on 1 node)"]


def test_a_task_is_placed_only_on_nodes_whose_release_can_read_it() -> None:
    class NewAttachment(NetworkAttachmentConfig, frozen=True, kw_only=True):
        option: Annotated[bool, Since(11)] = False

    nodes = [node(f"reads-{n}", engine=with_format(NodeDescription(), n).engine) for n in (10, 11)]
    plain = task(networks=(NewAttachment(target="app"),))
    options = task(networks=(NewAttachment(target="app", option=True),))
    assert outcome(nodes[:1], plain) == ["reads-10"]
    assert outcome(nodes[1:], options) == ["reads-11"]
    assert outcome(nodes[:1], options) == ["no suitable node (pyswarm too old on 1 node)"]


def test_a_task_needs_a_node_with_its_volume_and_log_drivers() -> None:
    has = EngineDescription(
        plugins=(PluginDescription(type="Volume", name="rex:latest"), PluginDescription(type="Log", name="gelf"))
    )
    nodes = [node("bare"), node("rich", engine=has)]

    def mounting(driver: str) -> Task:
        options = VolumeOptions(driver_config=Driver(name=driver))
        mount = Mount(type="volume", source="v", target="/v", volume_options=options)
        return task(container_spec=ContainerSpec(mounts=(mount,)))

    assert outcome(nodes, mounting("rex")) == ["rich"]
    assert outcome(nodes, mounting("local")) == ["bare"]
    assert outcome(nodes, mounting("other")) == ["no suitable node (missing plugin on 2 nodes)"]
    assert outcome(nodes[1:], task(log_driver=Driver(name="gelf"))) == ["rich"]
    assert outcome(nodes[1:], task(log_driver=Driver(name="none"))) == ["rich"]
    assert outcome(nodes[1:], task(log_driver=Driver(name="splunk"))) == [
        "no suitable node (missing plugin on 1 node)"
    ]
    assert outcome(nodes[:1], task(log_driver=Driver(name="splunk"))) == ["bare"], "it does not say what it has"
    spec = task().spec
    of_swarm = [
        replace(task(f"t{n}"), spec=spec, log_driver=Driver(name=name))
        for n, name in enumerate(("gelf", "splunk"))
    ]
    assert outcome(nodes[1:], *of_swarm) == ["rich", "no suitable node (missing plugin on 1 node)"]
    own = replace(task(log_driver=Driver(name="gelf")), log_driver=Driver(name="splunk"))
    assert outcome(nodes[1:], own) == ["rich"], "its own comes first"


def test_a_node_takes_at_most_the_maximum_of_a_services_tasks() -> None:
    wanted = [task(f"t{n}", placement=Placement(max_replicas=2)) for n in range(5)]
    spec = wanted[0].spec
    placed = outcome([node("n1"), node("n2")], *(replace(t, spec=spec) for t in wanted))
    assert sorted(placed[:4]) == ["n1", "n1", "n2", "n2"]
    assert placed[4] == "no suitable node (max replicas per node limit exceed)"


def test_counted_resources_are_reserved_until_the_task_ended() -> None:
    cluster = ClusterLoad([node("n1", resources=Resources(generic_resources=(discrete("ssd", 3),)))])
    wanted = [task(f"t{n}", resources=needing(discrete("ssd", 2))) for n in range(2)]
    first, second = planned(wanted, SchedulerSnapshot(cluster))
    assert (first.node_id, first.claimed) == ("n1", (discrete("ssd", 2),))
    assert second.err == "no suitable node (insufficient resources on 1 node)"
    running = replace(wanted[0], node_id="n1", generic_resources=first.claimed)
    ran = replace(running, status=TaskStatus(state=TaskState.FAILED))
    cluster.observe_task(running, ran)
    assert next(planned(wanted[1:], SchedulerSnapshot(cluster))).node_id == "n1"


def test_named_resources_are_handed_out_by_name() -> None:
    gpus = tuple(named("gpu", f"GPU-{n}") for n in (3, 1, 2))
    cluster = ClusterLoad([node("n1", resources=Resources(generic_resources=gpus))])
    wanted = [task(f"t{n}", resources=needing(discrete("gpu", n))) for n in (2, 1, 1)]
    wanted = [replace(t, id=f"{n}") for n, t in enumerate(wanted)]
    plan = list(planned(wanted, SchedulerSnapshot(cluster)))
    assert [p.claimed for p in plan[:2]] == [
        (named("gpu", "GPU-1"), named("gpu", "GPU-2")),
        (named("gpu", "GPU-3"),),
    ]
    assert plan[2].err == "no suitable node (insufficient resources on 1 node)"


def test_a_named_resource_can_be_asked_for() -> None:
    gpus = tuple(named("gpu", f"GPU-{n}") for n in (1, 2, 3))
    cluster = ClusterLoad([node("n1", resources=Resources(generic_resources=gpus))])
    wanted = [
        task("t1", resources=needing(discrete("gpu", 1), named("gpu", "GPU-2"))),
        task("t2", resources=needing(named("gpu", "GPU-2"))),
        task("t3", resources=needing(named("gpu", "GPU-3"))),
        task("t4", resources=needing(named("gpu", "GPU-9"))),
    ]
    first, second, third, fourth = planned(wanted, SchedulerSnapshot(cluster))
    assert first.claimed == (named("gpu", "GPU-2"), named("gpu", "GPU-1"))
    assert second.err == "no suitable node (insufficient resources on 1 node)", "another task has it"
    assert third.claimed == (named("gpu", "GPU-3"),)
    assert fourth.err == "no suitable node (insufficient resources on 1 node)", "there is none of that name"


def test_the_present_policy_decides() -> None:
    mount = Mount(type="bind", source="/etc", target="/etc")
    wanted = task(container_spec=ContainerSpec(mounts=(mount,)))
    nodes = [node("n1"), node("n2", labels={"trusted": "yes"})]
    assert outcome(nodes, wanted) == ["n1"]
    limited = Policy(nodes={"bind": ("node.labels.trusted == yes",)})
    assert outcome(nodes, wanted, policy=limited) == ["n2"]
    assert outcome(nodes, wanted, policy=Policy(allowed=())) == [
        "no suitable node (not allowed by the swarm's policy on 2 nodes)"
    ]
    snapshot = SchedulerSnapshot(ClusterLoad(nodes))
    assert next(planned([wanted], snapshot)).node_id == "n1"
    snapshot.unplace(wanted, "n1")
    assert snapshot.use_policy(limited)
    assert not snapshot.use_policy(limited)
    assert next(planned([wanted], snapshot)).node_id == "n2"


class Data(VolumeIndex):
    """The data of slot 1 is on the nodes ``held``; the nodes ``kept`` have an unclaimed volume."""

    def __init__(self, held: tuple[str, ...] | None = None, kept: tuple[str, ...] = (), reason: str = "") -> None:
        super().__init__()
        self._on, self._kept, self._reason = held, kept, reason

    def nodes_for(self, task: Task) -> frozenset[str] | None:
        return None if self._on is None else frozenset(self._on)

    def preferred(self, task: Task) -> frozenset[str]:
        return frozenset(self._kept)

    def reason(self, task: Task, find: object, fitting: object = ()) -> str:
        return self._reason


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (Data(), "n1"),
        (Data(("n2",)), "n2"),
        (Data(kept=("n2",)), "n2"),
        (Data(kept=("n9",)), "n1"),
        (Data(()), "no suitable node (the volume data is on another node on 2 nodes)"),
        (Data(("n9",), reason="the data is on n9"), "no suitable node (the data is on n9)"),
        (Data(("n3",)), "no suitable node (the volume data is on another node on 2 nodes; "),
    ],
)
def test_a_task_is_placed_on_the_node_with_its_data(data: Data, expected: str) -> None:
    nodes = [node("n1"), node("n2")]
    snapshot = SchedulerSnapshot(ClusterLoad(nodes), volumes=data)
    (placement,) = planned([task()], snapshot)
    assert (placement.node_id or placement.err).startswith(expected.removesuffix("; "))


def test_an_unclaimed_volume_on_an_unfit_node_attracts_no_task() -> None:
    nodes = [node("n1"), node("n2", engine_error="gone"), node("n3", engine_error="gone")]
    snapshot = SchedulerSnapshot(ClusterLoad(nodes), volumes=Data(kept=("n3", "n2")))
    assert [p.node_id for p in planned([task("t1"), task("t2")], snapshot)] == ["n1", "n1"]
    snapshot.cluster.observe_node("n3", node("n3"))
    assert [p.node_id for p in planned([task("t3")], snapshot)] == ["n3"]


def test_the_error_says_that_the_node_with_the_data_is_full() -> None:
    volumes = Data(("n1",), reason="the data of volume db (slot 1) is on n1")
    snapshot = SchedulerSnapshot(ClusterLoad([node("n1"), node("n2")]), volumes=volumes)
    (placement,) = planned([task(resources=needing(memory_bytes=1))], snapshot)
    assert placement.err == (
        "no suitable node (the data of volume db (slot 1) is on n1; insufficient resources on 1 node)"
    )


def test_a_preassigned_task_is_confirmed_or_gets_an_error() -> None:
    cluster = ClusterLoad([node("n1"), node("n2", engine_error="gone")])
    snapshot = SchedulerSnapshot(cluster)
    assert cluster.loads["n1"].tasks == 0
    tasks = [replace(task(f"t{n}", node_id=f"n{n}"), slot=0) for n in (1, 2, 3)]
    placed = [p.node_id or p.err for p in planned(tasks, snapshot)]
    assert placed == ["n1", "no suitable node (Docker Engine not available on 1 node)", "no suitable node"]
    assert cluster.loads["n1"].tasks == 1


def test_placements_that_are_taken_back_leave_no_trace() -> None:
    cluster = ClusterLoad([node("n1"), node("n2")])
    snapshot = SchedulerSnapshot(cluster)
    tasks = [task(f"t{n}") for n in range(4)]
    tried = list(planned(tasks, snapshot))
    for placement in tried:
        snapshot.unplace(placement.task, placement.node_id)
    assert [cluster.loads[name].tasks for name in ("n1", "n2")] == [0, 0]
    assert list(planned(tasks, snapshot)) == tried


def test_a_placement_says_why_that_node() -> None:
    cluster = ClusterLoad([node("n1"), node("n2", engine_error="gone")], [task("old", "n1", "running")])
    (placement,) = planned([task()], SchedulerSnapshot(cluster))
    assert placement.why == "1 of 2 nodes fit (Docker Engine not available on 1 node)"
    assert placement.detail == "it had 1 task of the service and 1 task in all"
