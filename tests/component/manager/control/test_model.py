"""Services through the Control service with a real store: policy, credentials, warnings, counts."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.bad_services import BAD_SERVICES, whole
from support.control import put_task, service_spec, with_replicas
from support.managers import TestCluster
from support.plans import mode_of

from pyswarm.common.errors import InvalidArgument, PermissionDenied, PyswarmError
from pyswarm.common.types import (
    ClusterExtras,
    ContainerSpec,
    HostOptions,
    Mount,
    Node,
    NodeExtras,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    PlacementPreference,
    Policy,
    RegistryAuth,
    ResourceRequirements,
    Resources,
    ServiceSpec,
    ServiceStatus,
    SpreadOver,
    Task,
    TaskState,
    TaskStatus,
)


def template(spec: ServiceSpec, **changes: Any) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, **changes))


async def test_invalid_changes_are_refused_and_store_nothing(cluster: TestCluster) -> None:
    client = cluster.client()
    good = await client.create_service(msgspec.convert(whole({}), ServiceSpec))
    for part, text in BAD_SERVICES:
        spec = msgspec.convert(whole(part), ServiceSpec)
        for call in (client.create_service(spec), client.update_service("bad", good.version.index, spec)):
            with pytest.raises(PyswarmError) as caught:
                await call
            assert str(caught.value) == text
    assert await client.list_services() == [good]


async def test_a_policy_forbids_permissions_on_hosts(cluster: TestCluster) -> None:
    client = cluster.client()
    bold = template(service_spec(), pyswarm=HostOptions(privileged=True))
    text = (
        "--privileged is not allowed by this swarm's policy; 'pyswarm swarm update --allow privileged' allows it"
    )
    with pytest.raises(PermissionDenied) as caught:
        await client.create_service(bold)
    assert str(caught.value) == text
    host = service_spec("bare", "host")
    with pytest.raises(PermissionDenied, match=r"^--network host is not allowed"):
        await client.create_service(host)

    async def allow(*names: str) -> None:
        spec = (await client.get_cluster()).spec
        await client.update_cluster(spec=replace(spec, pyswarm=ClusterExtras(policy=Policy(allowed=names))))

    await allow("privileged", "network-host")
    web = await client.create_service(bold)
    assert (await client.create_service(host)).spec.task_template.networks[0].target == "host"
    # Under a stricter policy a running service may be scaled, but not changed.
    await allow("network-host")
    scaled = await client.update_service("web", web.version.index, with_replicas(web.spec, 2))
    changed = template(scaled.spec, force_update=1)
    with pytest.raises(PermissionDenied):
        await client.update_service("web", scaled.version.index, changed)
    with pytest.raises(PermissionDenied):
        await client.update_service("web", scaled.version.index, rollback=True)
    mount = Mount(type="bind", source="/srv", target="/srv")
    bound = template(service_spec("bound"), container_spec=ContainerSpec(image="b", mounts=(mount,)))
    with pytest.raises(PermissionDenied, match=r"^a bind mount is not allowed"):
        await client.create_service(bound)
    with pytest.raises(InvalidArgument, match=r'^there is no permission "root"'):
        await allow("root")


async def test_each_change_of_the_spec_has_a_version_of_its_own(cluster: TestCluster) -> None:
    client = cluster.client()
    first = await client.create_service(service_spec())
    second = await client.update_service("web", first.version.index, with_replicas(first.spec, 2))
    back = await client.update_service("web", second.version.index, rollback=True)
    assert (first.spec_version, second.spec_version, back.spec_version) == (
        0,
        first.version.index,
        second.version.index,
    )
    assert first.spec_version < second.spec_version < back.spec_version


async def test_credentials_stay_with_their_spec_and_never_leave_the_managers(cluster: TestCluster) -> None:
    client = cluster.client()

    def stored() -> tuple[str, str]:
        service = cluster.store.view.services.find("web")
        return service.pull_auth.value, service.previous_pull_auth.value

    web = await client.create_service(service_spec(), registry_auth="one")
    assert stored() == ("one", "")
    assert web.pull_auth.value == ""
    web = await client.update_service("web", web.version.index, with_replicas(web.spec, 2))
    assert stored() == ("one", "one")
    web = await client.update_service("web", web.version.index, with_replicas(web.spec, 3), registry_auth="two")
    assert stored() == ("two", "one")
    web = await client.update_service("web", web.version.index, rollback=True)
    assert stored() == ("one", "two")
    web = await client.update_service(
        "web", web.version.index, with_replicas(web.spec, 4), registry_auth_from="previous-spec"
    )
    assert stored() == ("two", "one")
    assert (await client.list_services())[0].previous_pull_auth.value == ""
    elsewhere = replace(web.spec.task_template.container_spec, image="registry.example/web")
    moved = replace(web.spec, task_template=replace(web.spec.task_template, container_spec=elsewhere))
    web = await client.update_service("web", web.version.index, moved)
    assert stored() == ("", "two"), "another registry does not get them"
    with pytest.raises(InvalidArgument, match=r"^invalid registryAuthFrom 'x'$"):
        await client.update_service("web", web.version.index, web.spec, registry_auth_from="x")
    with pytest.raises(InvalidArgument, match=r"registry credentials have 70000 characters"):
        await client.update_service("web", web.version.index, web.spec, registry_auth="x" * 70_000)
    await put_task(cluster, Task(id="t", service_id=web.id, pull_auth=RegistryAuth("one", fallback="two")))
    assert (await client.get_task("t")).pull_auth == RegistryAuth()


async def test_a_spec_that_leaves_tasks_waiting_causes_a_warning(cluster: TestCluster) -> None:
    client = cluster.client()
    huge = ResourceRequirements(reservations=Resources(memory_bytes=2**36, nano_cpus=2000 * 10**9))
    warnings: list[str] = []
    web = await client.create_service(template(service_spec(), resources=huge), warn=warnings.append)
    assert warnings == ["no node has 2000 CPUs: tasks will wait", "no node has 64GiB of memory: tasks will wait"]
    warnings.clear()
    await client.update_service("web", web.version.index, service_spec(), warn=warnings.append)
    assert warnings == []


async def test_preferences_without_effect_are_accepted_with_a_warning(cluster: TestCluster) -> None:
    warnings: list[str] = []
    over = [PlacementPreference(spread=SpreadOver(spread_descriptor=name)) for name in ("node.id", "node.role")]
    spec = template(service_spec(), placement=Placement(preferences=tuple(over)))
    await cluster.client().create_service(spec, warn=warnings.append)
    assert warnings == [
        'the placement preference "spread=node.role" changes nothing: tasks are spread over node.labels.NAME or '
        "engine.labels.NAME"
    ]


async def test_the_leader_counts_the_tasks_of_services(cluster: TestCluster) -> None:
    client = cluster.client()
    web = await client.create_service(with_replicas(service_spec(), 3))
    other = await client.create_service(service_spec("other"))
    (node,) = await client.list_nodes()
    down = Node(id="down", status=NodeStatus(state=NodeState.DOWN))
    await cluster.store.update(lambda tx: tx.create(down))
    for number, (state, desired, where) in enumerate(
        (
            (TaskState.RUNNING, TaskState.RUNNING, node.id),
            (TaskState.RUNNING, TaskState.RUNNING, node.id),
            (TaskState.PENDING, TaskState.RUNNING, node.id),
            (TaskState.FAILED, TaskState.SHUTDOWN, node.id),
            (TaskState.RUNNING, TaskState.SHUTDOWN, node.id),
            (TaskState.RUNNING, TaskState.RUNNING, down.id),
        )
    ):
        status = TaskStatus(state=state)
        task = Task(id=f"t{number}", service_id=web.id, slot=number, node_id=where, status=status)
        await put_task(cluster, replace(task, desired_state=desired))
    assert await client.service_statuses() == [
        ServiceStatus(service_id=web.id, running_tasks=2, desired_tasks=3),
        ServiceStatus(service_id=other.id, desired_tasks=1),
    ]
    assert len(await client.service_statuses({"name": ["web"], "runtime": ["container"]})) == 1
    assert await client.service_statuses({"mode": ["global"]}) == []
    with pytest.raises(InvalidArgument, match=r"^invalid filter 'colour'$"):
        await client.service_statuses({"colour": ["red"]})


@pytest.mark.parametrize(("mode", "to_run"), [("global", TaskState.RUNNING), ("global-job", TaskState.COMPLETE)])
async def test_tasks_that_wait_for_their_restart_count_as_wanted_on_their_nodes(
    cluster: TestCluster, mode: str, to_run: TaskState
) -> None:
    client = cluster.client()
    service = await client.create_service(service_spec(mode=mode_of(mode)))
    run = None if service.job_status is None else service.job_status.job_iteration.index

    async def count(*tasks: tuple[str, TaskState, TaskState]) -> int:
        for number, (node_id, state, desired) in enumerate(tasks):
            status = TaskStatus(state=state)
            task = Task(id=f"{node_id}{number}", service_id=service.id, node_id=node_id, status=status)
            await put_task(cluster, replace(task, desired_state=desired, job_iteration=run))
        (found,) = await client.service_statuses()
        return found.desired_tasks

    failed, held = (TaskState.FAILED, TaskState.SHUTDOWN), (TaskState.READY, TaskState.READY)
    assert await count(("n1", *failed), ("n1", *held), ("n2", *failed), ("n2", *held)) == 2
    # An update holds the new task while the old one goes on.
    assert await count(("n3", TaskState.RUNNING, to_run), ("n3", *held)) == 3


async def test_the_mode_of_a_service_cannot_be_changed(cluster: TestCluster) -> None:
    client = cluster.client()
    kinds = ("replicated", "global", "replicated-job", "global-job")
    for kind in kinds:
        made = await client.create_service(service_spec(kind, mode=mode_of(kind)))
        for other in kinds:
            if other == kind:
                continue
            with pytest.raises(InvalidArgument, match=r"^service mode change is not allowed$"):
                await client.update_service(kind, made.version.index, replace(made.spec, mode=mode_of(other)))
        assert await client.get_service(kind) == made, "nor does a job run again for what was refused"


async def test_a_node_is_drained_in_one_of_two_orders(cluster: TestCluster) -> None:
    client = cluster.client()
    node = (await client.list_nodes())[0]
    with pytest.raises(
        InvalidArgument, match=r'^invalid drain order "soon": it must be stop-first or start-first$'
    ):
        await client.update_node(
            node.id, node.version.index, NodeSpec(role=node.spec.role, pyswarm=NodeExtras(drain_order="soon"))
        )
