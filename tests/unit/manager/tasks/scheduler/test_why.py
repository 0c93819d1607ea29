"""Why tasks wait, with the names of nodes and with hints."""

from typing import Any

import pytest
from msgspec.structs import replace

from pyswarm.common.causes import NodeCause
from pyswarm.common.types import (
    ContainerSpec,
    DiscreteGenericResource,
    GenericResource,
    Mount,
    NetworkAttachmentConfig,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    Platform,
    PortConfig,
    ResourceRequirements,
    Resources,
    Task,
    TaskDiagnosis,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.cluster import Policy
from pyswarm.manager.resources.volume_records.index import VolumeIndex
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.tasks.scheduler.why import waits, why_task

GIB = 1 << 30


def node(name: str, *, state: str = "ready", availability: str = "active", **described: Any) -> Node:
    labels = described.pop("labels", {})
    return Node(
        id=f"id-{name}",
        spec=NodeSpec(availability=NodeAvailability(availability), labels=labels),
        description=NodeDescription(hostname=name, **described),
        status=NodeStatus(state=NodeState(state)),
    )


def task(state: str = "pending", **spec: Any) -> Task:
    status = TaskStatus(state=TaskState(state))
    return Task(id="t", service_id="s", service_name="web", slot=3, spec=TaskSpec(**spec), status=status)


def ask(wanted: Task, *nodes: Node, tasks: tuple[Task, ...] = (), policy: Policy | None = None) -> TaskDiagnosis:
    return why_task(wanted, SchedulerSnapshot(ClusterLoad(nodes, tasks), policy or Policy()))


def needing(**reserved: Any) -> ResourceRequirements:
    return ResourceRequirements(reservations=Resources(**reserved))


def test_why_names_missing_resources_and_nodes_that_are_not_ready() -> None:
    nodes = [
        *(
            node("h1", resources=Resources(memory_bytes=2 * GIB)),
            node("h2", resources=Resources(memory_bytes=GIB)),
        ),
        *(node("h3", resources=Resources(memory_bytes=GIB)), node("h4", state="down")),
    ]
    busy = Task(
        id="b",
        service_id="x",
        node_id="id-h1",
        spec=TaskSpec(resources=needing(memory_bytes=4 * GIB // 5)),
        status=TaskStatus(state=TaskState.RUNNING),
    )
    why = ask(task(resources=needing(memory_bytes=2 * GIB)), *nodes, tasks=(busy,))
    assert (why.name, why.text) == (
        "web.3",
        "no suitable node (insufficient resources on 3 nodes; 1 node not available for new tasks)",
    )
    short, ready = why.rejections
    assert (short.filter, short.nodes) == ("resources", 3)
    assert short.names[0] == "h1 (1.2GiB of 2GiB memory free)"
    assert short.hint == "lower --reserve-memory to 1.2GiB, or free 819.1MiB on h1"
    assert (ready.filter, ready.names) == ("ready", ("h4 (down)",))


def test_why_proposes_to_free_only_what_a_node_has() -> None:
    slots = (GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="slots", value=2)),)
    h1 = node("h1", resources=Resources(memory_bytes=2 * GIB, nano_cpus=2 * 10**9, generic_resources=slots))

    def hint(*tasks: Task, **reserved: Any) -> str:
        return ask(task(resources=needing(**reserved)), h1, tasks=tasks).rejections[0].hint

    assert hint(memory_bytes=400 * GIB) == "lower --reserve-memory: h1 has 2GiB in all"
    four = GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="slots", value=4))
    assert hint(generic_resources=(four,)) == "h1 has 2 slots in all"
    busy = Task(
        id="b",
        service_id="x",
        node_id="id-h1",
        spec=TaskSpec(resources=needing(nano_cpus=10**9)),
        status=TaskStatus(state=TaskState.RUNNING),
    )
    assert hint(busy, nano_cpus=2 * 10**9) == "lower --reserve-cpu to 1, or free 1 CPUs on h1"


@pytest.mark.parametrize(
    ("wanted", "filter_name", "hint"),
    [
        (
            task(placement=Placement(constraints=("node.labels.zone == c", "node.labels.disk != hdd"))),
            "constraints",
            "'node.labels.zone == c' keeps out 2 nodes; existing values of node.labels.zone: a, b",
        ),
        (
            task(placement=Placement(platforms=(Platform(os="windows", architecture="amd64"),))),
            "platform",
            "use an image for linux/x86_64, or a node for windows/amd64",
        ),
        (
            task(resources=needing(nano_cpus=4_000_000_000)),
            "resources",
            "lower --reserve-cpu: h1 has 2 CPUs in all",
        ),
        (task(placement=Placement(max_replicas=1)), "max replicas", "raise --replicas-max-per-node above 1"),
        (
            replace(task(), ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),)),
            "host ports",
            "web has it itself on 1 node, where a port of mode host is there once: scale it down, add nodes, or "
            "publish the port in mode ingress; h2 itself listens on 80/tcp",
        ),
        (
            replace(
                task(),
                service_id="other",
                ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),),
            ),
            "host ports",
            "web.1 has 80/tcp on h1, h2 itself listens on 80/tcp",
        ),
        (
            task(container_spec=ContainerSpec(mounts=(Mount(type="bind", source="/a", target="/a"),))),
            "policy",
            "'pyswarm swarm update --allow bind' allows it",
        ),
    ],
)
def test_why_gives_a_hint_for_each_obstacle(wanted: Task, filter_name: str, hint: str) -> None:
    described: dict[str, Any] = {
        "platform": Platform(architecture="x86_64", os="linux"),
        "resources": Resources(nano_cpus=2_000_000_000),
    }
    nodes = [
        node("h1", labels={"zone": "a"}, **described),
        node("h2", labels={"zone": "b"}, listening=("tcp/80",), **described),
    ]
    port = (PortConfig(target_port=80, published_port=80, publish_mode="host"),)
    running = TaskStatus(state=TaskState.RUNNING)
    tasks = tuple(
        Task(id=f"r{n}", service_id="s", service_name="web", slot=n, node_id=f"id-h{n}", status=running)
        for n in (1, 2)
    )
    why = ask(wanted, *nodes, tasks=(replace(tasks[0], ports=port), tasks[1]), policy=Policy(allowed=()))
    (rejection,) = why.rejections
    assert (rejection.filter, rejection.nodes) == (filter_name, 2)
    assert rejection.hint.startswith(hint)


def test_the_hint_for_drained_nodes_is_to_activate_them() -> None:
    why = ask(task(), node("h1", availability="drain"), node("h2", availability="pause"))
    assert why.rejections[0].names == ("h1 (drained)", "h2 (paused)")
    assert why.rejections[0].hint == "run 'pyswarm node update --availability active h1'"


def test_no_more_than_five_nodes_are_named() -> None:
    why = ask(task(), *(node(f"h{n}", engine_error="cannot connect") for n in range(9)))
    assert why.rejections[0].nodes == 9
    assert why.rejections[0].names == ("h0", "h1", "h2", "h3", "h4")
    assert why.rejections[0].hint == "h0: cannot connect"


def test_why_names_the_node_with_the_data_of_a_volume() -> None:
    class Data(VolumeIndex):
        def nodes_for(self, task: Task) -> frozenset[str] | None:
            return frozenset({"id-h3"})

        def reason(self, task: Task, find: object, fitting: object = ()) -> str:
            return "the data of volume db (slot 3) is on h3, which is down"

    snapshot = SchedulerSnapshot(ClusterLoad([node("h1"), node("h3", state="down")]), volumes=Data())
    why = why_task(task(), snapshot)
    assert why.text == "the data of volume db (slot 3) is on h3, which is down"
    assert {r.filter: r.hint for r in why.rejections}["volumes"] == "the data is on h3 (down)"


def test_the_place_of_a_volume_does_not_hide_what_rules_its_node_out() -> None:
    class Data(VolumeIndex):
        def nodes_for(self, task: Task) -> frozenset[str] | None:
            return frozenset({"id-h2"})

        def reason(self, task: Task, find: object, fitting: object = ()) -> str:
            return "its data is on h2"

    nodes = [node(name, platform=Platform(os="linux", architecture="x86_64")) for name in ("h1", "h2")]
    snapshot = SchedulerSnapshot(ClusterLoad(nodes), volumes=Data())
    for_arm = task(placement=Placement(platforms=(Platform(os="linux", architecture="arm64"),)))
    assert why_task(for_arm, snapshot).text == (
        "no suitable node (unsupported platform on 2 nodes): the image lacks the platform linux/x86_64"
    )
    too_large = task(resources=needing(nano_cpus=4_000_000_000))
    assert (
        why_task(too_large, snapshot).text
        == "no suitable node (its data is on h2; insufficient resources on 1 node)"
    )
    large = replace(nodes[0].description, resources=Resources(nano_cpus=8_000_000_000))
    arm = replace(nodes[0], description=replace(large, platform=Platform(os="linux", architecture="aarch64")))
    for_amd = Placement(platforms=(Platform(os="linux", architecture="amd64"),))
    too_large = task(resources=needing(nano_cpus=4_000_000_000), placement=for_amd)
    why = why_task(too_large, SchedulerSnapshot(ClusterLoad([arm, nodes[1]]), volumes=Data()))
    assert "platform" in {rejection.filter for rejection in why.rejections}
    assert why.text == "no suitable node (its data is on h2; insufficient resources on 1 node)"


def test_why_names_what_a_task_needs_before_it_can_be_placed() -> None:
    assert ask(replace(task(), waiting_for="waiting for db to be healthy"), node("h1")).text == (
        "waiting for db to be healthy"
    )
    unaddressed = task("new", networks=(NetworkAttachmentConfig(target="net"),))
    assert ask(unaddressed, node("h1")).text == "it has no addresses on its networks yet"
    full = replace(unaddressed, status=replace(unaddressed.status, err="network net is full"))
    assert ask(full, node("h1")).text == "network net is full"
    assert ask(task(), node("h1")).text == "it is about to be placed"


def test_tasks_count_as_waiting_until_they_are_placed_and_may_start() -> None:
    assert waits(task())
    assert waits(replace(task("ready"), node_id="id-h1", waiting_for="waiting for db"))
    assert not waits(replace(task("running"), node_id="id-h1"))
    assert not waits(replace(task(), desired_state=TaskState.SHUTDOWN))
    assert not waits(task("failed"))


def test_why_of_a_global_services_task_names_only_its_node() -> None:
    preassigned = replace(
        task(placement=Placement(constraints=("node.role == manager",))), slot=0, node_id="id-h2"
    )
    why = ask(preassigned, node("h1"), node("h2"))
    assert why.text == "no suitable node (scheduling constraints not satisfied on 1 node)"
    assert why.rejections[0].names == ("h2",)


def test_a_task_that_the_user_does_not_see_is_not_named_as_the_holder_of_a_port() -> None:
    ports = (PortConfig(target_port=80, published_port=80, publish_mode="host"),)
    host = Node(id="n", description=NodeDescription(hostname="h1"), status=NodeStatus(state=NodeState.READY))
    holder = replace(task("running"), id="other", service_id="other", node_id="n", ports=ports)
    why = why_task(replace(task(), ports=ports), SchedulerSnapshot(ClusterLoad([host], [holder]), visible=()))
    assert [rejection.hint for rejection in why.rejections] == ["another stack has 80/tcp on h1"]


def test_the_obstacle_on_the_node_that_the_task_is_meant_for_comes_first() -> None:
    broken = node("h3", engine_error="disk not writable: read-only", engine_cause=NodeCause.DISK_NOT_WRITABLE)
    pinned = task(placement=Placement(constraints=("node.hostname==h3",)))
    why = ask(pinned, node("h1"), node("h2"), broken, node("h4", availability="drain"))
    assert why.text == (
        "no suitable node (disk not writable on 1 node; scheduling constraints not satisfied on 3 nodes)"
    )
    assert [rejection.filter for rejection in why.rejections] == ["disk", "constraints"]
    assert why.rejections[0].hint == "h3: disk not writable: read-only"


def test_the_hint_for_a_node_that_is_not_ready_names_what_would_help() -> None:
    engineless = replace(node("h1", engine_error="no engine"), status=NodeStatus(NodeState.DOWN, engineless=True))
    assert ask(task(), engineless).rejections[0].hint == "h1: no engine"
    off = node("h1", state="down", availability="drain")
    assert ask(task(), off).rejections[0].hint == "bring back and activate h1"
