"""What agents report of their tasks, over real gRPC, and who may report on what."""

import asyncio
import time
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support import bare_agent
from support.agents import a_network, a_task
from support.bare_agent import BareAgent, new_task, put, state_of
from support.managers import TestCluster

from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    PermissionDenied,
    PyswarmError,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    ContainerSpec,
    ContainerStatus,
    Mount,
    NodeDescription,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.consensus.state import ChangeTooLarge
from pyswarm.manager.resources.volume_records import keep
from pyswarm.manager.tasks.dispatcher.batching import URGENT_BATCH_S
from pyswarm.proto.errors import SessionInvalid
from pyswarm.proto.v1 import dispatcher_pb2 as pb

cluster, agent = bare_agent.long_timeout, bare_agent.agent


async def test_tasks_of_other_nodes_are_neither_seen_nor_reported_on(
    cluster: TestCluster, agent: BareAgent
) -> None:
    other = BareAgent(cluster, await cluster.add_worker("w2"))
    await other.open("w2")
    await agent.open()
    own, foreign = new_task(agent), new_task(other)
    await put(cluster, own, foreign)
    stream = agent.assignments()
    await agent.follow(stream)
    assert set(agent.known) == {("task", own.id)}
    with pytest.raises(PermissionDenied, match="does not run on node"):
        await agent.report(foreign.id, TaskState.FAILED)
    assert state_of(cluster, foreign) is TaskState.ASSIGNED
    # Another node's session does not help either.
    agent.session_id = other.session_id
    for call in (agent.heartbeat(), agent.report(own.id, TaskState.RUNNING), agent.follow(agent.assignments())):
        with pytest.raises(SessionInvalid):
            await call
    await other.channel.close(grace=None)


async def test_a_task_that_is_rejected_leaves_no_claim_on_a_volume(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    mounts = (Mount(type="volume", source="data", target="/data"),)
    rejected, failed = (
        replace(
            new_task(agent),
            service_id="s1",
            slot=slot,
            spec=TaskSpec(container_spec=ContainerSpec(image="busybox", mounts=mounts)),
        )
        for slot in (1, 2)
    )
    await put(cluster, rejected, failed)
    for task in (rejected, failed):
        await cluster.store.update(lambda tx, task=task: keep(tx, task, agent.node_id))  # type: ignore[misc]
    await agent.report(rejected.id, TaskState.REJECTED, err="No such image: busybox")
    await agent.report(failed.id, TaskState.FAILED, err="exit 3")
    (volume,) = cluster.store.view.volumes.values()
    assert [claim.slot for claim in volume.claims] == [2]


async def test_states_only_move_forward(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    task = new_task(agent)
    await put(cluster, task)
    await agent.report(task.id, TaskState.RUNNING, container_status=ContainerStatus(container_id="c"))
    assert state_of(cluster, task) is TaskState.RUNNING
    await agent.report(task.id, TaskState.STARTING)
    assert state_of(cluster, task) is TaskState.RUNNING
    await agent.report(task.id, TaskState.FAILED, err="exit 3", container_status=ContainerStatus(exit_code=3))
    await agent.report(task.id, TaskState.REJECTED)
    assert state_of(cluster, task) is TaskState.FAILED
    await agent.report(new_id(), TaskState.RUNNING)  # a report of a task that no longer exists
    for state in (TaskState.NEW, TaskState.ORPHANED, TaskState.REMOVE):
        with pytest.raises(InvalidArgument, match="an agent cannot observe the state"):
            await agent.report(task.id, state)


async def test_reports_are_written_in_batches(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    tasks = [new_task(agent) for _ in range(50)]
    await put(cluster, *tasks)
    before, began_s = cluster.raft.index, time.monotonic()
    await asyncio.gather(*(agent.report(task.id, TaskState.RUNNING) for task in tasks))
    assert all(state_of(cluster, task) is TaskState.RUNNING for task in tasks)
    # On a busy machine they arrive over some time.
    assert cluster.raft.index - before <= 1 + (time.monotonic() - began_s) / URGENT_BATCH_S


async def test_a_report_that_was_not_stored_is_not_acknowledged(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    task = new_task(agent)
    await put(cluster, task)
    cluster.raft.broken = True
    with pytest.raises(PyswarmError, match="no quorum"):
        await agent.report(task.id, TaskState.RUNNING)
    cluster.raft.broken = False
    await agent.report(task.id, TaskState.RUNNING)
    assert state_of(cluster, task) is TaskState.RUNNING


async def test_a_reported_mac_address_is_that_of_the_task(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    network = a_network()
    (attached,) = a_task(agent.node_id, networks=[(network, 5)]).networks
    task = replace(new_task(agent), networks=(attached,))
    await put(cluster, network, task)

    async def say(mac: str) -> str:
        status = msgspec.msgpack.encode(TaskStatus(state=TaskState.RUNNING))
        update = pb.TaskStatusUpdate(task_id=task.id, status=status, macs={network.id: mac})
        request = pb.UpdateTaskStatusRequest(session_id=agent.session_id, updates=[update])
        await agent.call(agent.stub.UpdateTaskStatus(request))
        stored = cluster.store.view.tasks.get(task.id)
        assert stored is not None
        assert stored.status.state is TaskState.RUNNING
        return stored.networks[0].mac

    assert await say("6e:1f:00:12:34:56") == "6e:1f:00:12:34:56"
    assert await say("6e:1f:00:12:34:57") == "6e:1f:00:12:34:57", "though nothing else changed"
    for impossible in (
        "",
        "x",
        "01:00:5e:00:00:01",
        "00:00:00:00:00:00",
        "6e:1f:00:12:34:56\n",
        "6E:1F:00:12:34:56",
    ):
        with pytest.raises(InvalidArgument, match="impossible MAC address"):
            await say(impossible)


async def test_one_bad_status_does_not_keep_the_others_from_being_stored(
    cluster: TestCluster, agent: BareAgent
) -> None:
    await agent.open()
    tasks = [new_task(agent) for _ in range(3)]
    await put(cluster, *tasks)
    good = msgspec.msgpack.encode(TaskStatus(state=TaskState.RUNNING))
    bad = msgspec.msgpack.encode(
        TaskStatus(state=TaskState.RUNNING, container_status=ContainerStatus(container_id="c" * 2000))
    )
    updates = [
        pb.TaskStatusUpdate(task_id=task.id, status=data)
        for task, data in zip(tasks, (good, bad, good), strict=True)
    ]
    with pytest.raises(InvalidArgument, match="no valid container"):
        await agent.call(
            agent.stub.UpdateTaskStatus(pb.UpdateTaskStatusRequest(session_id=agent.session_id, updates=updates))
        )
    states = [state_of(cluster, task) for task in tasks]
    assert states == [TaskState.RUNNING, TaskState.ASSIGNED, TaskState.RUNNING]


async def test_a_status_that_cannot_be_stored_fails_its_own_node_only(
    cluster: TestCluster, agent: BareAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = BareAgent(cluster, await cluster.add_worker("w2"))
    await other.open("w2")
    await agent.open()
    mine, foreign = new_task(agent), new_task(other)
    await put(cluster, mine, foreign)
    update = cluster.store.update

    async def refuse(build: Any, *, reason: str = "") -> Any:
        def checked(tx: Any) -> Any:
            result = build(tx)
            if tx.view.tasks.get(foreign.id).status.err == "too large":
                raise ChangeTooLarge("this change is too large")
            return result

        return await update(checked, reason=reason)

    monkeypatch.setattr(cluster.store, "update", refuse)
    results = await asyncio.gather(
        other.report(foreign.id, TaskState.FAILED, err="too large"),
        agent.report(mine.id, TaskState.RUNNING),
        return_exceptions=True,
    )
    assert isinstance(results[0], FailedPrecondition)
    assert results[1] is None
    assert state_of(cluster, mine) is TaskState.RUNNING
    assert state_of(cluster, foreign) is TaskState.ASSIGNED
    await other.channel.close(grace=None)


async def test_a_status_with_an_invalid_time_gets_the_managers_time(
    cluster: TestCluster, agent: BareAgent
) -> None:
    await agent.open()
    task = new_task(agent)
    await put(cluster, task)
    status = msgspec.msgpack.encode({"State": "running", "Timestamp": "2024-01-01T00:00:00"})
    update = pb.TaskStatusUpdate(task_id=task.id, status=status)
    await agent.call(
        agent.stub.UpdateTaskStatus(pb.UpdateTaskStatusRequest(session_id=agent.session_id, updates=[update]))
    )
    stored = cluster.store.view.tasks.get(task.id)
    assert stored is not None
    assert abs((datetime.now(UTC) - stored.status.timestamp).total_seconds()) < 60


async def test_the_addresses_of_a_nodes_ports_are_stored_once_all_managers_read_them(
    cluster: TestCluster, agent: BareAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = NodeDescription(hostname="w1", listening=("udp/53",), listening_addrs={"udp/53": ("127.0.0.53",)})
    await agent.open()
    with monkeypatch.context() as upgrade:
        upgrade.setattr(cluster.store, "can_store", lambda number: number < NEW_FORMAT)
        await agent.heartbeat(with_format(given, NEW_FORMAT))
    node = cluster.store.view.nodes.get(agent.node_id)
    assert node is not None
    assert (node.description.listening, node.description.listening_addrs) == (given.listening, {})
    await agent.heartbeat()
    node = cluster.store.view.nodes.get(agent.node_id)
    assert node is not None
    assert node.description.listening_addrs == given.listening_addrs
