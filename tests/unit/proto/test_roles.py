"""The table of roles names every method of the services on the cluster's port, and nothing else."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.security.tls import PeerIdentity
from pyswarm.overlay.etcd import relay
from pyswarm.proto.roles import ROLES, RoleInterceptor
from pyswarm.proto.v1 import (
    backup_pb2,
    ca_pb2,
    control_pb2,
    dispatcher_pb2,
    enginelink_pb2,
    events_pb2,
    images_pb2,
    logs_pb2,
    nodequery_pb2,
    raft_pb2,
    synchronous_pb2,
)

FOR_AGENTS = (
    "pyswarm.v1.Dispatcher",
    "pyswarm.v1.LogBroker",
    "pyswarm.v1.NodeQueries",
    "pyswarm.v1.EngineLinks",
    "pyswarm.v1.Images",
    "pyswarm.v1.SynchronousVolumes",
    "pyswarm.v1.CA",
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
)
FILES = (
    backup_pb2,
    ca_pb2,
    control_pb2,
    dispatcher_pb2,
    enginelink_pb2,
    events_pb2,
    images_pb2,
    logs_pb2,
    nodequery_pb2,
    raft_pb2,
    synchronous_pb2,
)


def methods() -> set[str]:
    return {relay.RANGE, relay.WATCH} | {
        f"/{service.full_name}/{method.name}"
        for module in FILES
        for service in module.DESCRIPTOR.services_by_name.values()
        for method in service.methods
    }


def test_every_rpc_method_has_roles() -> None:
    assert methods() - ROLES.keys() == set()


def test_no_roles_are_listed_for_missing_rpc_methods() -> None:
    assert ROLES.keys() - methods() == set()


@pytest.mark.parametrize("method", sorted(ROLES))
def test_workers_may_call_only_the_methods_that_agents_need(method: str) -> None:
    assert ROLES[method]
    assert ROLES[method] <= {"manager", "worker"}
    service = method.split("/")[1]
    assert ("worker" in ROLES[method]) == (service in FOR_AGENTS)


@pytest.mark.parametrize("method", sorted(ROLES))
def test_an_unknown_manager_may_call_only_raft_and_the_methods_of_agents(method: str) -> None:
    interceptor = RoleInterceptor("c1", is_removed=lambda _node_id: False, role_of=lambda _node_id: None)
    let_in = method.split("/")[1] in (*FOR_AGENTS, "pyswarm.v1.Raft")
    with nullcontext() if let_in else pytest.raises(Unavailable, match="does not know node m1"):
        interceptor.check(method, PeerIdentity("m1", "manager", "c1"), {})


@pytest.mark.parametrize(("certified", "known_as"), [("manager", "worker"), ("worker", "manager")])
def test_who_was_a_manager_or_only_just_became_one_has_no_managers_rights(certified: str, known_as: str) -> None:
    interceptor = RoleInterceptor("c1", is_removed=lambda _node_id: False, role_of=lambda _node_id: known_as)
    peer = PeerIdentity("m1", certified, "c1")
    with pytest.raises(PermissionDenied, match="worker"):
        interceptor.check("/pyswarm.v1.Control/CreateService", peer, {})
    interceptor.check("/pyswarm.v1.Dispatcher/Heartbeat", peer, {})


@pytest.mark.parametrize(("has_replayed", "has_leader"), [(False, False), (False, True), (True, False)])
def test_a_manager_that_may_have_missed_a_removal_serves_only_its_own_host(
    has_replayed: bool, has_leader: bool
) -> None:
    progress = SimpleNamespace(node_id="m1", has_replayed=has_replayed, hears_leader=has_leader)
    interceptor = RoleInterceptor("c1", is_removed=lambda _node_id: False, progress=progress)
    served = {"Raft", "Dispatcher", "SynchronousVolumes", "LogBroker", "NodeQueries"}
    served |= {"KV", "Watch"} if has_replayed else set()
    for method in ROLES:
        interceptor.check(method, PeerIdentity("m1", "manager", "c1"), {})
        is_served = method.split("/")[1].rpartition(".")[2] in served
        with nullcontext() if is_served else pytest.raises(Unavailable, match="until it has heard from a leader"):
            interceptor.check(method, PeerIdentity("m2", "manager", "c1"), {})


def test_a_manager_that_replays_the_time_before_a_promotion_calls_no_manager_a_worker() -> None:
    progress = SimpleNamespace(node_id="m1", has_replayed=False, hears_leader=True)
    interceptor = RoleInterceptor("c1", lambda _node_id: False, lambda _node_id: "worker", progress=progress)
    method, own_host = "/pyswarm.v1.Control/CreateService", PeerIdentity("m1", "manager", "c1")
    interceptor.check(method, own_host, {})
    with pytest.raises(Unavailable, match="does not know node m2"):
        interceptor.check(method, PeerIdentity("m2", "manager", "c1"), {})
    with pytest.raises(PermissionDenied, match="worker"):
        interceptor.check(method, PeerIdentity("w1", "worker", "c1"), {})
    progress.has_replayed = True
    with pytest.raises(PermissionDenied, match="worker"):
        interceptor.check(method, own_host, {})
