"""The control service over real gRPC: what is created, shown and refused, and who may ask."""

from typing import Any

import grpc
import grpc.aio
import msgspec
import pytest
from msgspec.structs import replace
from support.control import put_task, service_spec, with_replicas
from support.managers import TestCluster
from support.pki import Pki

from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotAManager,
    NotFound,
    PermissionDenied,
    PyswarmError,
    Unavailable,
    UpdateOutOfSequence,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    SECOND_NS,
    ConfigSpec,
    Dependency,
    Node,
    NodeAvailability,
    NodeState,
    NodeStatus,
    ReplicatedMode,
    ServiceExtras,
    ServiceMode,
    Task,
    TaskSpec,
    TaskState,
)
from pyswarm.manager.consensus.state import Transaction
from pyswarm.proto.control import calls
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import control_pb2


async def test_a_service_is_created_read_updated_rolled_back_and_removed(cluster: TestCluster) -> None:
    client = cluster.client()
    created = await client.create_service(service_spec())
    assert created.version.index > 0
    assert created.spec.mode == ServiceMode(replicated=ReplicatedMode(replicas=1))
    assert await client.get_service("web") == created
    assert await client.get_service(created.id[:10]) == created
    assert await client.list_services({"name": ["we"], "mode": ["replicated"]}) == [created]

    scaled = await client.update_service("web", created.version.index, with_replicas(created.spec, 3))
    assert (scaled.spec.replicas, scaled.previous_spec) == (3, created.spec)
    with pytest.raises(UpdateOutOfSequence, match="update out of sequence"):
        await client.update_service("web", created.version.index, created.spec)

    back = await client.update_service("web", scaled.version.index, rollback=True)
    assert (back.spec, back.previous_spec) == (created.spec, scaled.spec)
    assert back.update_status is not None
    assert back.update_status.state in ("rollback_started", "rollback_completed")
    assert back.spec_version == scaled.version.index, "by which the tasks it makes are known"
    forth = await client.update_service("web", back.version.index, rollback=True)
    assert forth.spec == scaled.spec

    await client.remove_service("web")
    with pytest.raises(NotFound, match=r"^service web not found$"):
        await client.get_service("web")


async def test_a_service_that_could_never_start_is_refused(cluster: TestCluster) -> None:
    client = cluster.client()

    def after(name: str, other: str) -> Any:
        return service_spec(name, pyswarm=ServiceExtras(depends_on=(Dependency(service=other),)))

    await client.create_service(after("web", "db"))
    with pytest.raises(InvalidArgument, match=r"^depends-on forms a cycle: db -> web -> db$"):
        await client.create_service(after("db", "web"))
    created = await client.create_service(service_spec("db"))
    with pytest.raises(InvalidArgument, match=r"^depends-on forms a cycle: db -> web -> db$"):
        await client.update_service("db", created.version.index, after("db", "web"))
    await client.create_service(after("api", "web"))
    for other, text in (
        ("api", "depends-on forms a cycle: db -> api -> web -> db"),
        ("db", "depends-on: service db cannot depend on itself"),
    ):
        with pytest.raises(InvalidArgument, match=f"^{text}$"):
            await client.update_service("db", created.version.index, after("db", other))
    assert await client.get_service("db") == created
    web = await client.get_service("web")
    free = await client.update_service("web", web.version.index, service_spec("web"))
    await client.update_service("db", created.version.index, after("db", "web"))
    with pytest.raises(InvalidArgument, match=r"^depends-on forms a cycle: web -> db -> web$"):
        await client.update_service("web", free.version.index, rollback=True)


async def test_a_service_without_a_name_gets_one(cluster: TestCluster) -> None:
    created = await cluster.client().create_service(service_spec(""))
    assert created.spec.name


async def test_refusals_keep_their_kind_and_text(cluster: TestCluster) -> None:
    client = cluster.client()
    created = await client.create_service(service_spec())
    refusals: list[tuple[Any, type[PyswarmError], str]] = [
        (
            client.create_service(service_spec()),
            AlreadyExists,
            "rpc error: code = AlreadyExists desc = name conflicts with an existing object: "
            "service web already exists",
        ),
        (client.create_service(service_spec("b", "nowhere")), NotFound, "network nowhere not found"),
        (client.create_service(service_spec("b!")), InvalidArgument, "name must be valid as a DNS name component"),
        (
            client.update_service("web", created.version.index, service_spec("other")),
            InvalidArgument,
            "renaming services is not supported",
        ),
        (
            client.update_service("web", created.version.index, rollback=True),
            FailedPrecondition,
            "service web does not have a previous spec",
        ),
        (client.remove_service("other"), NotFound, "service other not found"),
        (client.list_services({"colour": ["red"]}), InvalidArgument, "invalid filter 'colour'"),
        (client.get_service(""), NotFound, "service  not found"),
    ]
    for call, kind, text in refusals:
        with pytest.raises(PyswarmError) as caught:
            await call
        assert (type(caught.value), str(caught.value)) == (kind, text)


async def test_only_managers_may_call(cluster: TestCluster) -> None:
    worker = await cluster.add_worker()
    async with worker.channel(cluster.managers[0].addr) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await calls.GET.stub(channel)(control_pb2.GetRequest(kind="cluster"))
    error = error_from_rpc(caught.value)
    assert isinstance(error, PermissionDenied)
    assert str(error) == "a worker may not call Get"


async def test_a_demoted_manager_is_told_that_it_is_a_worker(cluster: TestCluster) -> None:
    """Its own daemon may not know of the demotion yet."""
    client = cluster.client(identity=await cluster.add_worker())
    for call in (client.get_cluster(), client.create_config(ConfigSpec(name="a", data=b"x"))):
        with pytest.raises(NotAManager, match=r"^This node is not a swarm manager\. Worker nodes can't"):
            await call


async def test_certificates_of_another_cluster_are_refused(cluster: TestCluster) -> None:
    addr = cluster.managers[0].addr
    stranger = Pki(cluster.pki.cluster_id).identity("manager")
    with pytest.raises(Unavailable, match=addr):
        await cluster.client(identity=stranger).get_cluster()
    # It is signed by the right authority, but the cluster's name in it is wrong.
    forged = cluster.pki.identity("manager", cluster_id="another")
    credentials = grpc.ssl_channel_credentials(forged.ca_pem, forged.key_pem, forged.cert_pem)
    options = (("grpc.ssl_target_name_override", f"swarm-manager.{cluster.pki.cluster_id}"),)
    async with grpc.aio.secure_channel(addr, credentials, options=options) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await calls.GET.stub(channel)(control_pb2.GetRequest(kind="cluster"))
    assert str(error_from_rpc(caught.value)) == "the certificate is of another swarm"


async def test_the_ca_key_is_never_returned(cluster: TestCluster) -> None:
    client = cluster.client()
    assert cluster.store.view.cluster is not None
    assert cluster.store.view.cluster.root_ca_key
    for shown in (await client.get_cluster(), await client.update_cluster(rotate_worker_token=True)):
        assert shown.root_ca_key == b""
    assert cluster.store.view.cluster.root_ca_key


async def test_tokens_rotate_one_by_one(cluster: TestCluster) -> None:
    client = cluster.client()
    first = (await client.update_cluster(rotate_worker_token=True, rotate_manager_token=True)).join_tokens
    second = (await client.update_cluster(rotate_worker_token=True)).join_tokens
    assert first.worker.startswith("SWMTKN-1-")
    assert second.worker != first.worker
    assert second.manager == first.manager
    shown = await client.get_cluster()
    changed = await client.update_cluster(shown.version.index, replace(shown.spec, task_history_limit=2))
    assert changed.spec.task_history_limit == 2
    with pytest.raises(UpdateOutOfSequence):
        await client.update_cluster(shown.version.index, shown.spec)


async def test_the_longest_life_of_certificates_is_remembered_when_it_is_lowered(cluster: TestCluster) -> None:
    client = cluster.client()
    spec, hour_ns = (await client.get_cluster()).spec, 3600 * SECOND_NS
    for hours in (24 * 365, 1, 2):
        changed = await client.update_cluster(spec=replace(spec, node_cert_expiry_ns=hours * hour_ns))
    assert changed.longest_cert_expiry_ns == 24 * 365 * hour_ns


async def test_an_update_is_not_refused_because_managers_changed_the_objects_state(cluster: TestCluster) -> None:
    client = cluster.client()
    service, node = await client.create_service(service_spec()), await client.get_node("m1")

    def meanwhile(tx: Transaction) -> None:
        tx.update(replace(tx.view.services.find("web"), dependencies_met=tx.now))
        tx.update(replace(tx.view.nodes.find("m1"), mesh_index=7))

    await cluster.store.update(meanwhile, reason="test")
    scaled = await client.update_service("web", service.version.index, with_replicas(service.spec, 3))
    labelled = await client.update_node("m1", node.version.index, replace(node.spec, labels={"a": "b"}))
    assert (scaled.spec.replicas, labelled.mesh_index) == (3, 7)
    for version in (service.version.index, scaled.version.index + 1000):
        with pytest.raises(UpdateOutOfSequence):
            await client.update_service("web", version, service.spec)
    with pytest.raises(UpdateOutOfSequence):
        await client.update_node("m1", node.version.index, node.spec)


async def test_nodes_are_shown_updated_and_removed(cluster: TestCluster) -> None:
    client = cluster.client()
    worker = await cluster.add_worker("w1")
    manager, node = await client.get_node("m1"), await client.get_node("w1")
    assert manager.manager_status is not None
    assert manager.manager_status.leader
    assert manager.manager_status.reachability == "reachable"
    assert node.manager_status is None
    drained = await client.update_node(
        "w1", node.version.index, replace(node.spec, availability=NodeAvailability.DRAIN, labels={"a": "b"})
    )
    assert drained.spec.availability is NodeAvailability.DRAIN
    assert await client.list_nodes({"node.label": ["a=b"], "role": ["worker"]}) == [drained]

    with pytest.raises(FailedPrecondition, match="is not down and can't be removed"):
        await client.remove_node("w1")
    with pytest.raises(FailedPrecondition, match="is a cluster manager and is a member of the raft cluster"):
        await client.remove_node("m1", force=True)
    await client.remove_node("w1", force=True)
    assert [n.id for n in await client.list_nodes()] == [manager.id]

    with pytest.raises(PermissionDenied, match="was removed from the swarm"):
        await cluster.client(identity=worker).get_cluster()


async def test_malformed_requests_get_an_error_of_one_line(cluster: TestCluster) -> None:
    manager = cluster.managers[0]
    async with manager.identity.channel(manager.addr) as channel:
        for call in (
            calls.CREATE_SERVICE.stub(channel)(control_pb2.CreateRequest(spec=b"\xff")),
            calls.CREATE_SERVICE.stub(channel)(
                control_pb2.CreateRequest(spec=msgspec.msgpack.encode({"Name": 5}))
            ),
            calls.GET.stub(channel)(control_pb2.GetRequest(kind="spell", ref="x")),
            calls.LIST.stub(channel)(control_pb2.ListRequest(kind="spell")),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await call
            error = error_from_rpc(caught.value)
            assert isinstance(error, InvalidArgument)
            assert "\n" not in str(error)


async def test_up_to_date_and_label_filters_of_tasks(cluster: TestCluster) -> None:
    client = cluster.client()
    service = await client.create_service(service_spec("web", labels={"stack": "s"}))
    fields: dict[str, Any] = {"service_id": service.id, "service_name": "web", "service_labels": {"stack": "s"}}
    new = Task(id=new_id(), slot=1, spec=service.spec.task_template, **fields)
    old = Task(id=new_id(), slot=2, spec=TaskSpec(force_update=1), desired_state=TaskState.SHUTDOWN, **fields)
    await put_task(cluster, new)
    await put_task(cluster, old)

    async def ids(**filters: list[str]) -> set[str]:
        return {t.id for t in await client.list_tasks({k.replace("__", "-"): v for k, v in filters.items()})}

    both = {new.id, old.id}
    assert await ids(service=["web"]) == await ids(service=[service.id]) == both
    assert await ids(service=["web"], **{"_up-to-date": ["true"]}) == {new.id}
    assert await ids(label=["stack=s"]) == both
    assert await ids(label=["stack=t"]) == set()
    assert await ids(desired__state=["running"]) == {new.id}
    assert await ids(name=["web.1"]) == {new.id}
    assert await ids(id=[old.id[:12]]) == {old.id}
    assert await ids(node=["m1"]) == set()
    with pytest.raises(NotFound, match="service gone not found"):
        await ids(service=["gone"])
    with pytest.raises(InvalidArgument, match="invalid desired-state filter: 'asleep'"):
        await ids(desired__state=["asleep"])


async def test_reads_show_which_nodes_are_unreachable(three: TestCluster) -> None:
    node = three.store.view.nodes.find("m3")
    down: Node = replace(node, status=NodeStatus(state=NodeState.DOWN))
    await three.store.update(lambda tx: tx.update(down))
    shown = await three.client(manager=1).get_node("m3")
    assert shown.manager_status is not None
    assert shown.manager_status.reachability == "unreachable"
    assert not shown.manager_status.leader
