"""Who gets which status from a manager, also when the leader gives none."""

import asyncio
import json
from functools import partial
from pathlib import Path
from unittest import mock

import grpc.aio
import msgspec
import pytest
from support.managers import RaftSeat, Seat, TestCluster, running_cluster
from support.state_objects import add
from support.status_world import node, running, service, titles
from support.user_api import serving_users

from pyswarm.common.errors import Leaderless
from pyswarm.common.types import Service, UpdateStatus
from pyswarm.common.types.base import EPOCH
from pyswarm.common.types.status import SwarmStatus
from pyswarm.manager.consensus.leading.forward import NO_LEADER, LeaderCalls
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


def paused(name: str) -> Service:
    template = service(name, stack=name, update_status=UpdateStatus(state="paused", started_at=EPOCH))
    task_spec = msgspec.structs.replace(template.spec.task_template, networks=())
    return msgspec.structs.replace(template, spec=msgspec.structs.replace(template.spec, task_template=task_spec))


async def status_from(cluster: TestCluster, manager: int) -> SwarmStatus:
    reply = await cluster.client(manager).call(calls.GET_STATUS, pb.Empty())
    return msgspec.msgpack.decode(reply.object, type=SwarmStatus)


async def test_a_limited_user_does_not_get_the_status_that_was_kept_for_an_admin(tmp_path: Path) -> None:
    async with serving_users(tmp_path) as api:
        await add(api.cluster.store, paused("shop"), paused("blog"))
        admin, limited = await api.new_user("a", "admin"), await api.new_user("v", "viewer", "--stack=blog")
        for user, names in ((admin, {"shop", "blog"}), (limited, {"blog"})):
            with api.client(user) as client:
                answer = await asyncio.to_thread(client.get, f"{client.base_url}/pyswarm/status")
            assert {each["Name"] for each in answer.json()["Problems"]} == names
        code, printed, _ = await api.pyswarm("status", "--format=json")
        assert (code, json.loads(printed)["Healthy"]) == (1, False)


async def test_a_limited_user_gets_only_their_part_of_the_plan_for_a_host(tmp_path: Path) -> None:
    async with serving_users(tmp_path) as api:
        shop, blog = paused("shop"), paused("blog")
        await add(
            api.cluster.store, node("spare"), shop, blog, running(shop, on="spare"), running(blog, on="spare")
        )
        admin, limited = await api.new_user("a", "admin"), await api.new_user("v", "viewer", "--stack=blog")
        for user, names in ((admin, ["blog", "shop"]), (limited, ["blog"])):
            with api.client(user) as client:
                answer = await asyncio.to_thread(client.get, f"{client.base_url}/pyswarm/host-loss?node=spare")
            assert [each["Name"] for each in answer.json()[0]["Services"]] == names
        assert "shop" not in answer.text


async def test_a_follower_answers_itself_if_the_leader_refuses_the_call() -> None:
    async with running_cluster(managers=2) as cluster:
        await add(cluster.store, paused("shop"))
        assert not (await status_from(cluster, 1)).stale

        leader, empty = cluster.managers[0], grpc.aio.server()
        port = empty.add_secure_port("127.0.0.1:0", leader.identity.server_credentials())
        await empty.start()
        cluster.raft.leader = Seat(leader.seat.node_id, f"127.0.0.1:{port}")
        try:
            status = await status_from(cluster, 1)
        finally:
            await empty.stop(None)
        assert status.stale
        assert [*titles(status)] == ["The leader does not answer in time", "Service shop has a paused update"]


async def test_a_follower_does_not_wait_for_a_leader_that_it_cannot_reach() -> None:
    async with running_cluster(managers=3) as cluster:
        cluster.dead = {each.seat.node_id for each in cluster.managers[:2]}
        (problem,) = (await status_from(cluster, 2)).problems
        assert problem.title == "Manager m3 cannot reach the other managers"
        assert "m1, m2" in problem.remedy


async def test_a_follower_waits_for_a_stalling_leader_while_the_election_timeout_is_lengthened(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("pyswarm.manager.control.status._LEADER_TIMEOUT_S", 0.0)
    monkeypatch.setattr("support.managers.RaftSeat", partial(RaftSeat, timeout_extension_s=9.0))
    async with running_cluster(managers=3) as cluster:
        leader, cluster.raft.leader = cluster.raft.leader, None
        asyncio.get_running_loop().call_later(0.2, setattr, cluster.raft, "leader", leader)
        assert not (await status_from(cluster, 1)).stale


async def test_a_follower_whose_leader_takes_no_calls_suspects_a_disk_and_not_missing_managers() -> None:
    async with running_cluster(managers=3) as cluster:
        with mock.patch.object(LeaderCalls, "call", side_effect=Leaderless(NO_LEADER)):
            (problem,) = (await status_from(cluster, 1)).problems
        assert problem.title == "The leader does not answer in time"
        assert ("online" in problem.cause, "disk" in problem.remedy) == (False, True)
