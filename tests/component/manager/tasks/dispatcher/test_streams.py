"""What the dispatcher sends to agents, over real gRPC: assignments, and the files and networks they need."""

import grpc.aio
from msgspec.structs import replace
from support import bare_agent
from support.bare_agent import BareAgent, change, new_task, put
from support.managers import TestCluster

from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    Config,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    FileTarget,
    Network,
    NetworkSpec,
    Secret,
    SecretReference,
    SecretSpec,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.proto.v1 import dispatcher_pb2 as pb

cluster, agent = bare_agent.long_timeout, bare_agent.agent


async def test_agents_get_assignments_as_the_store_changes(cluster: TestCluster, agent: BareAgent) -> None:
    network = Network(
        id=new_id(), spec=NetworkSpec(name="app"), subnet="10.0.1.0/24", gateway="10.0.1.1", vni=4096
    )
    first = new_task(agent, networks=(TaskNetwork(network_id=network.id, addr="10.0.1.2/24"),))
    unassigned = replace(new_task(agent, TaskState.PENDING), node_id="")
    await put(cluster, network, first, unassigned)
    await agent.open()
    stream = agent.assignments()
    message = await agent.follow(stream)
    assert message.type == pb.AssignmentsMessage.COMPLETE
    assert agent.order == [("+", "network", network.id), ("+", "task", first.id)]

    # A change of the status alone is not sent back, so the next message is about something else.
    await agent.report(first.id, TaskState.RUNNING)
    other = Network(id=new_id(), spec=NetworkSpec(name="b"), subnet="10.0.2.0/24", vni=4097)
    second = new_task(agent, networks=(TaskNetwork(network_id=other.id, addr="10.0.2.2/24"),))
    await put(cluster, other, second)
    agent.order.clear()
    await agent.follow(stream)
    assert agent.order == [("+", "network", other.id), ("+", "task", second.id)]

    await change(cluster, unassigned, node_id=agent.node_id, status=TaskStatus(state=TaskState.ASSIGNED))
    await agent.follow(stream)
    assert ("task", unassigned.id) in agent.known

    await change(cluster, first, desired_state=TaskState.SHUTDOWN)
    await agent.follow(stream)
    assert agent.known["task", first.id].desired_state is TaskState.SHUTDOWN

    await change(cluster, first, status=TaskStatus(state=TaskState.SHUTDOWN))
    await cluster.store.update(lambda tx: tx.delete(first))
    agent.order.clear()
    await agent.follow(stream)
    assert agent.order == [("-", "task", first.id), ("-", "network", network.id)]
    assert set(agent.known) == {("task", second.id), ("network", other.id), ("task", unassigned.id)}


async def test_an_agent_that_reports_an_unhealthy_task_is_told_to_stop_it(
    cluster: TestCluster, agent: BareAgent
) -> None:
    network = Network(id=new_id(), spec=NetworkSpec(name="app"), subnet="10.0.1.0/24", vni=4096)
    task = new_task(agent, networks=(TaskNetwork(network_id=network.id, addr="10.0.1.2/24"),))
    await put(cluster, network, task)
    await agent.open()
    stream = agent.assignments()
    await agent.follow(stream)
    await agent.report(task.id, TaskState.RUNNING)
    await agent.report(task.id, TaskState.RUNNING, is_out_of_service=True)
    await agent.follow(stream)
    assert agent.known["task", task.id].desired_state is TaskState.SHUTDOWN
    stored = cluster.store.view.tasks.find(task.id)
    assert stored.desired_state is TaskState.RUNNING, "its end is a failure, for the restart policy"


async def test_a_second_stream_starts_with_a_complete_set(cluster: TestCluster, agent: BareAgent) -> None:
    task = new_task(agent)
    await put(cluster, task)
    await agent.open()
    first = agent.assignments()
    await agent.follow(first)
    second = agent.assignments()
    message = await agent.follow(second)
    assert message.type == pb.AssignmentsMessage.COMPLETE
    assert set(agent.known) == {("task", task.id)}
    assert await first.read() is grpc.aio.EOF


async def test_many_changes_are_sent_in_few_messages(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    stream = agent.assignments()
    await agent.follow(stream)
    tasks = [new_task(agent) for _ in range(300)]
    for start in range(0, 300, 10):
        await put(cluster, *tasks[start : start + 10])
    messages = 0
    while len(agent.known) < 300:
        await agent.follow(stream)
        messages += 1
    assert messages <= 10


def spec_with(*files: Secret | Config) -> TaskSpec:
    """The spec of a task that needs these files."""
    container = ContainerSpec(
        secrets=tuple(
            SecretReference(file=FileTarget(name=f.id), secret_id=f.id, secret_name=f.spec.name)
            for f in files
            if isinstance(f, Secret)
        ),
        configs=tuple(
            ConfigReference(file=FileTarget(name=f.id), config_id=f.id, config_name=f.spec.name)
            for f in files
            if isinstance(f, Config)
        ),
    )
    return TaskSpec(container_spec=container)


async def test_secrets_and_configs_go_to_nodes_whose_tasks_use_them(
    cluster: TestCluster, agent: BareAgent
) -> None:
    other = BareAgent(cluster, await cluster.add_worker("w2"))
    secret = Secret(id=new_id(), spec=SecretSpec(name="tok", data=b"hunter2"))
    config = Config(id=new_id(), spec=ConfigSpec(name="conf", data=b"x=1"))
    unused = Secret(id=new_id(), spec=SecretSpec(name="unused", data=b"x"))
    await put(cluster, secret, config, unused)
    mine = new_task(agent, spec=spec_with(secret, config))
    await put(cluster, mine, new_task(other))
    await agent.open()
    await other.open("w2")
    stream, others = agent.assignments(), other.assignments()
    await agent.follow(stream)
    await other.follow(others)
    assert agent.order == [("+", "config", config.id), ("+", "secret", secret.id), ("+", "task", mine.id)]
    assert agent.known["secret", secret.id].spec.data == b"hunter2"
    assert agent.known["config", config.id].spec.data == b"x=1"
    assert {kind for kind, _ in other.known} == {"task"}

    theirs = new_task(other, spec=spec_with(secret))
    await put(cluster, theirs)
    await other.follow(others)
    assert ("secret", secret.id) in other.known

    await agent.report(mine.id, TaskState.RUNNING)
    agent.order.clear()
    await agent.report(mine.id, TaskState.FAILED)
    await agent.follow(stream)
    assert agent.order == [("-", "config", config.id), ("-", "secret", secret.id)]
    await cluster.store.update(lambda tx: tx.delete(secret))
    await other.follow(others)
    assert ("secret", secret.id) not in other.known, "a secret that was removed stays nowhere"
    await other.channel.close(grace=None)


async def test_secrets_that_exceed_one_message_are_sent_in_parts(cluster: TestCluster, agent: BareAgent) -> None:
    secrets = [Secret(id=new_id(), spec=SecretSpec(name=f"s{n}", data=bytes([n]) * 511_999)) for n in range(160)]
    for secret in secrets:
        await put(cluster, secret)
    task = new_task(agent, spec=spec_with(*secrets))
    await put(cluster, task)
    await agent.open()
    stream = agent.assignments()
    messages = [await agent.follow(stream)]
    while messages[-1].more:
        messages.append(await agent.follow(stream))
    assert len(messages) > 20
    assert {m.type for m in messages} == {pb.AssignmentsMessage.COMPLETE}
    assert max(m.ByteSize() for m in messages) < 4 * 1024 * 1024
    assert agent.order[-1] == ("+", "task", task.id)
    assert all(agent.known["secret", s.id].spec.data == s.spec.data for s in secrets)
    await put(cluster, follower := new_task(agent))
    message = await agent.follow(stream)
    assert (message.type, message.more) == (pb.AssignmentsMessage.INCREMENTAL, False)
    assert ("task", follower.id) in agent.known
