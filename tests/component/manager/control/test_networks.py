"""Networks and published ports through the control service, over real gRPC."""

import asyncio
from typing import Any

import pytest
from support.control import put_task, service_spec
from support.managers import TestCluster, eventually

from pyswarm.common.errors import (
    AlreadyExists,
    InUse,
    InvalidArgument,
    StillStopping,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    EndpointSpec,
    IPAMConfig,
    Network,
    NetworkAttachmentSpec,
    NetworkSpec,
    PortConfig,
    ServiceSpec,
    Task,
    TaskNetwork,
    TaskState,
    TaskStatus,
    timestamp,
)
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment


async def test_networks_are_allocated_at_once_and_kept_while_used(cluster: TestCluster) -> None:
    client = cluster.client()
    app = await client.create_network(NetworkSpec(name="app"))
    assert app.subnet
    assert app.gateway
    assert app.vni >= 4096
    with pytest.raises(AlreadyExists, match=r"^network with name app already exists$"):
        await client.create_network(NetworkSpec(name="app"))
    service = await client.create_service(service_spec("web", "app"))
    assert service.spec.task_template.networks[0].target == app.id
    with pytest.raises(InvalidArgument, match="network app is given more than once"):
        await client.create_service(service_spec("twice", "app", app.id))
    with pytest.raises(InUse, match=r"^network app is in use by service web$"):
        await client.remove_network("app")
    await client.remove_service("web")
    await client.remove_network("app")
    assert await client.list_networks() == []


@pytest.mark.parametrize(
    ("config", "names"),
    [
        (IPAMConfig(subnet="banana"), "banana"),
        (IPAMConfig(subnet="10.78.0.0/33"), "10.78.0.0/33"),
        (IPAMConfig(subnet="10.1.0.0"), "10.1.0.0"),
        (IPAMConfig(subnet="10.1.0.0/31"), "10.1.0.0/31"),
        (IPAMConfig(subnet="fd00::/64"), "IPv6"),
        (IPAMConfig(subnet="224.0.0.0/24"), "224.0.0.0/24"),
        (IPAMConfig(subnet="10.77.0.0/25"), "overlaps"),
        (IPAMConfig(subnet="10.76.0.0/15"), "overlaps"),
        (IPAMConfig(subnet="10.1.0.0/24", gateway="10.2.0.1"), "10.2.0.1"),
        (IPAMConfig(subnet="10.1.0.0/24", gateway="10.1.0.255"), "10.1.0.255"),
        (IPAMConfig(subnet="10.1.0.0/24", gateway="x"), "invalid gateway x"),
        (IPAMConfig(subnet="10.1.0.0/24", ip_range="10.2.0.0/25"), "10.2.0.0/25"),
        (IPAMConfig(gateway="10.1.0.1"), "subnet"),
    ],
)
async def test_invalid_or_taken_subnets_are_refused(cluster: TestCluster, config: IPAMConfig, names: str) -> None:
    client = cluster.client()
    await client.create_network(NetworkSpec(name="taken", ipam=(IPAMConfig(subnet="10.77.0.0/24"),)))
    with pytest.raises(InvalidArgument) as caught:
        await client.create_network(NetworkSpec(name="app", ipam=(config,)))
    assert names in str(caught.value)
    assert [n.spec.name for n in await client.list_networks()] == ["taken"]


async def test_removing_a_network_waits_for_tasks_that_are_stopping(cluster: TestCluster) -> None:
    client = cluster.client()
    app = await client.create_network(NetworkSpec(name="app"))
    task = Task(
        id=new_id(),
        service_name="web",
        slot=1,
        status=TaskStatus(state=TaskState.RUNNING),
        desired_state=TaskState.REMOVE,
        networks=(TaskNetwork(network_id=app.id, addr=f"{app.subnet.rpartition('.')[0]}.9/24"),),
    )
    await put_task(cluster, task)
    removal = cluster.owner.spawn(client.remove_network("app"), "removal")
    await asyncio.sleep(0.05)
    assert not removal.done()
    await cluster.store.update(lambda tx: tx.delete(task))
    await removal


@pytest.mark.parametrize(
    ("desired", "error"), [([TaskState.REMOVE], StillStopping), ([TaskState.REMOVE, TaskState.RUNNING], InUse)]
)
async def test_the_error_of_a_removal_says_whether_waiting_helps(
    cluster: TestCluster, monkeypatch: pytest.MonkeyPatch, desired: list[TaskState], error: type[InUse]
) -> None:
    monkeypatch.setattr("pyswarm.manager.control.networks.STOPPING_TIMEOUT_S", 0.0)
    client = cluster.client()
    app = await client.create_network(NetworkSpec(name="app"))
    for slot, state in enumerate(desired, start=2):
        network = TaskNetwork(network_id=app.id, addr=f"{app.subnet.rpartition('.')[0]}.{slot}/24")
        status = TaskStatus(state=TaskState.RUNNING)
        task = Task(
            id=new_id(), service_name="web", slot=slot, status=status, desired_state=state, networks=(network,)
        )
        await put_task(cluster, task)
    with pytest.raises(InUse) as caught:
        await client.remove_network("app")
    assert type(caught.value) is error
    await cluster.store.update(lambda tx: [tx.delete(task) for task in list(tx.view.tasks.values())])


async def test_a_new_service_waits_for_the_name_of_a_container_that_is_being_removed(
    cluster: TestCluster,
) -> None:
    client = cluster.client()
    await client.create_network(NetworkSpec(name="app", attachable=True))
    request = AttachmentRequest(network="app", spec=NetworkAttachmentSpec(names=("web",)))
    task = attachment(cluster.store.view, "n1", new_id(), request, timestamp(0))
    await put_task(cluster, task)
    with pytest.raises(AlreadyExists, match="the name web is that of container web on n1, on network app"):
        await client.create_service(service_spec("web", "app"))
    creation = cluster.owner.spawn(client.create_service(service_spec("web", "app")), "creation")
    await asyncio.sleep(0.05)
    assert not creation.done()
    await cluster.store.update(lambda tx: tx.delete(task))
    await creation


async def test_networks_are_found_by_any_part_of_the_name(cluster: TestCluster) -> None:
    client = cluster.client()
    made = [await client.create_network(NetworkSpec(name=name, labels={"k": name})) for name in ("app", "myapp")]

    async def names(**filters: list[str]) -> list[str]:
        found: list[Network] = await client.list_networks(filters)
        return [n.spec.name for n in found]

    assert await names(name=["app"]) == ["app", "myapp"]
    assert await names(name=["^app$"]) == ["app"]
    assert await names(id=[made[1].id]) == ["myapp"]
    assert await names(label=["k=app"], driver=["overlay"], scope=["swarm"], type=["custom"]) == ["app"]
    assert await names(driver=["bridge"]) == []
    assert await eventually(lambda: names(type=["custom"]), "both") == ["app", "myapp"]


def published(name: str, *ports: PortConfig, networks: tuple[str, ...] = ()) -> ServiceSpec:
    return service_spec(name, *networks, endpoint_spec=EndpointSpec(ports=ports))


def port(published_port: int, **fields: Any) -> PortConfig:
    return PortConfig(target_port=80, published_port=published_port, **fields)


async def test_the_ingress_network_comes_with_the_first_service_and_stays_while_used(cluster: TestCluster) -> None:
    client = cluster.client()
    await client.create_service(service_spec("plain"))
    assert await client.list_networks() == []
    web = await client.create_service(published("web", port(8080)))
    (ingress,) = await client.list_networks()
    assert (ingress.spec.name, ingress.spec.ingress, ingress.subnet, ingress.vni) == (
        "ingress", True, "10.213.0.0/24", 4096,
    )  # fmt: skip
    assert web.endpoint.mesh_network_id == ingress.id
    assert web.spec.task_template.networks == ()
    with pytest.raises(InvalidArgument, match='cannot be explicitly attached to the ingress network "ingress"'):
        await client.create_service(service_spec("b", "ingress"))
    with pytest.raises(AlreadyExists, match=f"ingress network \\({ingress.id}\\) is already present"):
        await client.create_network(NetworkSpec(name="mine", ingress=True))
    with pytest.raises(InUse, match="network ingress is in use by service web"):
        await client.remove_network("ingress")
    await client.remove_service("web")
    await client.remove_network("ingress")
    custom = NetworkSpec(name="mine", ingress=True, ipam=(IPAMConfig(subnet="172.21.0.0/24"),))
    mine = await client.create_network(custom)
    again = await client.create_service(published("web", port(8080)))
    assert again.endpoint.mesh_network_id == mine.id


async def test_published_ports_follow_updates_and_rollbacks(cluster: TestCluster) -> None:
    client = cluster.client()
    app = await client.create_network(NetworkSpec(name="app"))
    web = await client.create_service(published("web", port(8080), networks=("app",)))
    assert (web.endpoint.ports, web.endpoint.mesh_network_id) == ((port(8080),), app.id)
    bare = await client.update_service("web", web.version.index, published("web", networks=("app",)))
    assert (bare.endpoint.ports, bare.endpoint.mesh_network_id) == ((), "")
    other = await client.create_service(published("other", port(8080)))
    with pytest.raises(InvalidArgument, match=f"already in use by service 'other' \\({other.id}\\)"):
        await client.update_service("web", bare.version.index, rollback=True)
    assert (await client.get_service("web")).version == bare.version, "a refused roll-back changes nothing"
    await client.remove_service("other")
    back = await client.update_service("web", bare.version.index, rollback=True)
    assert back.endpoint == web.endpoint


async def test_one_of_two_services_created_at_once_with_the_same_port_is_refused(cluster: TestCluster) -> None:
    client = cluster.client()
    await client.create_service(published("first", port(80)))  # the ingress network exists from here on
    outcomes = await asyncio.gather(
        *(client.create_service(published(f"s{number}", port(8080))) for number in range(8)),
        return_exceptions=True,
    )
    refused = [outcome for outcome in outcomes if isinstance(outcome, InvalidArgument)]
    assert len(refused) == 7, outcomes
    assert all("port '8080' is already in use by service" in str(error) for error in refused)


async def test_tasks_with_other_published_ports_are_not_up_to_date(cluster: TestCluster) -> None:
    client = cluster.client()
    service = await client.create_service(published("web", port(8080)))
    fields: dict[str, Any] = {"service_id": service.id, "spec": service.spec.task_template}
    network_id = service.endpoint.mesh_network_id
    new = Task(id=new_id(), slot=1, ports=service.endpoint.ports, mesh_network_id=network_id, **fields)
    await put_task(cluster, new)
    await put_task(cluster, Task(id=new_id(), slot=2, **fields))
    assert [t.id for t in await client.list_tasks({"_up-to-date": ["true"]})] == [new.id]
