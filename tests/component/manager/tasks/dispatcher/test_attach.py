"""An agent asks for the address of a standalone container, over real gRPC."""

import asyncio

import pytest
from support import bare_agent
from support.agents import until
from support.bare_agent import BareAgent
from support.managers import TestCluster

from pyswarm.common.errors import AlreadyExists
from pyswarm.common.types import NetworkSpec, TaskState
from pyswarm.manager.tasks.dispatcher import dispatcher
from pyswarm.proto.v1 import dispatcher_pb2 as pb

cluster, agent = bare_agent.long_timeout, bare_agent.agent


async def test_a_container_waits_for_the_address_of_one_whose_removal_is_not_reported_yet(
    cluster: TestCluster, agent: BareAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    network = await cluster.client().create_network(NetworkSpec(name="app", attachable=True))
    await agent.open()
    addr = f"{network.subnet.rpartition('.')[0]}.77"
    request = pb.AttachRequest(session_id=agent.session_id, network="app", addr=addr, names=["mine"])
    old = await agent.call(agent.stub.Attach(request))
    with monkeypatch.context() as patch:
        patch.setattr(dispatcher, "ADDRESS_TIMEOUT_S", 0.0)
        with pytest.raises(AlreadyExists, match=f"{addr} is that of mine"):
            await agent.call(agent.stub.Attach(request))

    attempts, attachment = [], dispatcher.attachment
    monkeypatch.setattr(dispatcher, "attachment", lambda *given: attempts.append(given) or attachment(*given))
    asking = asyncio.ensure_future(agent.call(agent.stub.Attach(request)))
    await until(lambda: attempts, "a first attempt")
    await agent.report(old.task_id, TaskState.COMPLETE)

    new = cluster.store.view.tasks.get((await asking).task_id)
    assert new is not None
    assert new.networks[0].addr == f"{addr}/24"
