"""What the leader tells a node so that the node can remove volumes by itself."""

import pytest
from msgspec.structs import replace
from support import bare_agent
from support.bare_agent import BareAgent, node
from support.control import service_spec
from support.managers import TestCluster

from pyswarm.common.types import (
    ContainerSpec,
    Mount,
    NodeDescription,
    ReplicatedMode,
    ServiceMode,
    TaskSpec,
    Volume,
    VolumeClaim,
)
from pyswarm.common.types.node import TrashLoss, VolumeSpace
from pyswarm.common.types.volume import VolumeSpec
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.mounts import volume_id

cluster, agent = bare_agent.long_timeout, bare_agent.agent


async def test_a_node_learns_of_a_new_duration_of_the_trash(cluster: TestCluster, agent: BareAgent) -> None:
    message = await agent.open()
    assert message.volumes.trash_s == 7 * 24 * 3600
    known = cluster.store.view.cluster
    assert known is not None
    spec = replace(known.spec, pyswarm=replace(known.spec.pyswarm, volume_trash_s=0))
    await cluster.store.update(lambda tx: tx.update(replace(known, spec=spec)))
    while message.volumes.trash_s:
        message = await agent.message()
    assert message.HasField("volumes")


async def test_an_only_manager_stores_what_a_trash_has_lost(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    known = cluster.store.view.cluster
    assert known is not None
    await cluster.store.update(lambda tx: tx.update(replace(known, manager_format=7)))
    space = VolumeSpace(trash_losses=(TrashLoss("e", "data"),))
    await agent.heartbeat(NodeDescription(hostname="w1", volume_space=space))
    assert node(cluster, agent).description.volume_space == space


async def test_a_node_learns_which_of_its_unlabelled_volumes_are_recorded(
    cluster: TestCluster, agent: BareAgent
) -> None:
    message = await agent.open()
    node_id = node(cluster, agent).id
    other_id = cluster.store.view.nodes.managers()[0].id

    def record(tx: Transaction) -> None:
        for owner, name in ((node_id, "uploads"), (node_id, "labelled"), (other_id, "elsewhere")):
            volume = Volume(id=volume_id(owner, name), node_id=owner, spec=VolumeSpec(name=name))
            tx.create(replace(volume, is_labelled=name == "labelled"))

    await cluster.store.update(record)
    while not message.volumes.recorded:
        message = await agent.message()
    assert message.volumes.recorded == ["uploads"]
    await cluster.store.update(lambda tx: tx.delete(tx.view.volumes.find(volume_id(node_id, "uploads"))))
    while message.volumes.recorded:
        message = await agent.message()


async def test_a_node_protects_a_volume_until_its_service_is_removed(
    cluster: TestCluster, agent: BareAgent
) -> None:
    message = await agent.open()
    await cluster.client().create_service(service_spec(name="db"))
    (service,) = cluster.store.view.services.values()
    volume = Volume(
        id=volume_id(agent.node_id, "data"),
        node_id=agent.node_id,
        spec=VolumeSpec(name="data"),
        claims=(VolumeClaim(service_id=service.id, service_name="db", slot=1),),
        has_data=True,
        is_labelled=True,
    )
    await cluster.store.update(lambda tx: tx.create(volume))
    while not message.volumes.claimed:
        message = await agent.message()
    assert message.volumes.claimed == ["data"]
    await cluster.client().remove_service(service.id)
    while message.volumes.claimed:
        message = await agent.message()


@pytest.mark.parametrize(("name", "source"), [("renamed", "db-data"), ("db", "{{.Service.Name}}-data")])
async def test_a_node_protects_the_data_of_a_new_service_that_has_no_task(
    cluster: TestCluster, agent: BareAgent, name: str, source: str
) -> None:
    message = await agent.open()
    volume = Volume(
        id=volume_id(agent.node_id, "db-data"),
        node_id=agent.node_id,
        spec=VolumeSpec(name="db-data"),
        claims=(VolumeClaim(service_name="db", slot=1),),
        has_data=True,
    )
    await cluster.store.update(lambda tx: tx.create(volume))
    while not message.volumes.recorded:
        message = await agent.message()
    assert not message.volumes.claimed

    stopped = ServiceMode(replicated=ReplicatedMode(replicas=0))
    container = ContainerSpec(
        image="busybox:latest", mounts=(Mount(type="volume", source=source, target="/data"),)
    )
    spec = service_spec(name=name, mode=stopped, task_template=TaskSpec(container_spec=container))
    await cluster.client().create_service(spec)
    while not message.volumes.claimed:
        message = await agent.message()
    assert message.volumes.claimed == ["db-data"]

    (service,) = cluster.store.view.services.values()
    await cluster.client().remove_service(service.id)
    while message.volumes.claimed:
        message = await agent.message()
