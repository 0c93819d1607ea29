"""Volumes through real managers and agents over loopback: listed, removed and pruned on every host."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.managers import TestCluster, eventually
from support.volume_hosts import SERVICE, Host, running

from pyswarm.agent.engine import EngineUnavailable
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    Unavailable,
    VolumeInUse,
)
from pyswarm.common.types import (
    ContainerSpec,
    NodeState,
    NodeStatus,
    ServiceExtras,
    ServiceSpec,
    Task,
    TaskSpec,
    VolumeClaim,
)
from pyswarm.common.types.container import Driver, Mount, VolumeOptions
from pyswarm.common.types.service import Placement
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records import keep, volume_id
from pyswarm.manager.resources.volume_records.losses import slots_of_node

ANONYMOUS = "a" * 64


def a_task(slot: int, name: str) -> Task:
    mounts = (Mount(type="volume", source=name, target="/data"),)
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", mounts=mounts))
    return Task(id=f"t{slot}", service_id=SERVICE, service_name="db", slot=slot, spec=template)


async def claim(cluster: TestCluster, host: Host, name: str, slot: int = 1) -> None:
    await cluster.store.update(lambda tx: keep(tx, a_task(slot, name), host.identity.node_id))


def stored(cluster: TestCluster, host: Host, name: str) -> bool:
    return volume_id(host.identity.node_id, name) in cluster.store.view.volumes


async def listed(cluster: TestCluster, manager: int = 0, **asked: Any) -> list[str]:
    found = await cluster.client(manager).list_volumes(**asked)
    return [f"{volume.hostname}/{volume.name}" for volume in found]


async def test_volumes_of_all_nodes_are_listed_with_their_claims() -> None:
    async with running(2, managers=2) as (cluster, (one, two)):
        one.has("data", "logs")
        two.has("data", used_by=("c1",), labels={"tier": "db"}, node_id="forged", hostname="forged")
        await claim(cluster, one, "data")
        # The second manager forwards the call to the leader.
        found = await cluster.client(1).list_volumes()
        assert [(v.hostname, v.name, v.used_by) for v in found] == [
            ("h1", "data", ()), ("h1", "logs", ()), ("h2", "data", ("c1",)),
        ]  # fmt: skip
        assert [v.node_id for v in found] == [one.identity.node_id] * 2 + [two.identity.node_id]
        assert found[0].claims == (VolumeClaim(SERVICE, "db", 1, "t1"),)
        for asked, expected in (
            ({"node": "h2"}, ["h2/data"]),
            ({"name": "logs"}, ["h1/logs"]),
            ({"filters": {"name": ["og"]}}, ["h1/logs"]),
            ({"filters": {"label": ["tier=db"]}}, ["h2/data"]),
            ({"filters": {"driver": ["nope"]}}, []),
            ({"filters": {"dangling": ["true"]}}, ["h1/logs"]),
            ({"filters": {"dangling": ["false"]}}, ["h1/data", "h2/data"]),
            ({"filters": {"node": ["h1"]}}, ["h1/data", "h1/logs"]),
            ({"filters": {"service": ["db"]}}, ["h1/data"]),
        ):
            assert await listed(cluster, **asked) == expected, asked  # type: ignore[arg-type]


async def test_an_unknown_filter_is_refused() -> None:
    async with running(0) as (cluster, _):
        with pytest.raises(InvalidArgument, match="invalid filter 'colour'"):
            await listed(cluster, filters={"colour": ["red"]})
        with pytest.raises(InvalidArgument, match="invalid filter 'dangling=maybe'"):
            await listed(cluster, filters={"dangling": ["maybe"]})
        with pytest.raises(NotFound, match="node h9 not found"):
            await listed(cluster, node="h9")


async def test_a_node_that_does_not_answer_is_named_and_its_known_volumes_are_listed() -> None:
    async with running(2) as (cluster, (one, two)):
        one.has("logs")
        two.disconnect()
        await claim(cluster, two, "data")
        warnings: list[str] = []
        found = await cluster.client().list_volumes(warn=warnings.append)
        assert [f"{v.hostname}/{v.name}" for v in found] == ["h1/logs", "h2/data"]
        assert warnings == ["node h2 is left out: the node does not answer"]


async def test_a_node_that_is_down_is_not_waited_for() -> None:
    async with running(1) as (cluster, (one,)):
        node = cluster.store.view.nodes.find("h1")
        down = replace(node, status=NodeStatus(state=NodeState.DOWN))
        await cluster.store.update(lambda tx: tx.update(down))
        warnings: list[str] = []
        assert await cluster.client().list_volumes(warn=warnings.append) == []
        assert warnings == ["node h1 is left out: the node is down"]
        assert one.engine.count("volumes") == 0


async def test_an_engine_that_is_away_is_a_warning() -> None:
    async with running(1) as (cluster, (one,)):
        one.engine.go_down()
        warnings: list[str] = []
        assert await cluster.client().list_volumes(warn=warnings.append) == []
        assert warnings == ["node h1 is left out: cannot connect to the Docker Engine"]


async def test_a_removed_volume_frees_its_slot() -> None:
    async with running(2) as (cluster, (one, two)):
        one.has("data")
        await claim(cluster, one, "data")
        await cluster.client().remove_volume("data")
        assert "data" not in one.engine.stored
        assert not stored(cluster, one, "data")
        with pytest.raises(NotFound, match=r"^get data: no such volume$"):
            await cluster.client().remove_volume("data")
        await cluster.client().remove_volume("data", force=True)
        assert two.engine.count("remove_volume") == 0


async def test_removing_a_volume_that_is_on_several_nodes_needs_a_node() -> None:
    async with running(3) as (cluster, hosts):
        for host in hosts:
            host.has("data")
        with pytest.raises(InvalidArgument) as refused:
            await cluster.client().remove_volume("data")
        assert str(refused.value) == (
            "volume data is on 3 nodes (h1, h2, h3): name one as h1/data, or say --all-nodes"
        )
        await cluster.client().remove_volume("data", node="h2")
        assert await listed(cluster) == ["h1/data", "h3/data"]
        await cluster.client().remove_volume("data", all_nodes=True)
        assert await listed(cluster) == []


async def test_claims_stay_if_the_engine_refuses_to_remove_the_volume() -> None:
    async with running(1) as (cluster, (one,)):
        one.has("data", used_by=("c1",))
        await claim(cluster, one, "data")
        with pytest.raises(VolumeInUse, match=r"^remove data: volume is in use - \[c1\]$"):
            await cluster.client().remove_volume("data")
        assert stored(cluster, one, "data")


async def test_data_on_a_lost_node_is_given_up_only_by_force() -> None:
    async with running(1) as (cluster, (one,)):
        await claim(cluster, one, "data")
        one.disconnect()
        with pytest.raises(Unavailable, match="h1 does not answer"):
            await cluster.client().remove_volume("data")
        assert stored(cluster, one, "data")
        await cluster.client().remove_volume("data", force=True)
        assert not stored(cluster, one, "data")


async def test_a_node_with_data_of_services_is_removed_only_by_force() -> None:
    async with running(2) as (cluster, (one, two)):
        for slot, name in ((1, "data"), (1, "logs"), (12, "data"), (0, "each")):
            await claim(cluster, one, name, slot)
        await claim(cluster, two, "each", 0)

        def lose(tx: Transaction) -> None:
            for host in (one, two):
                node = tx.view.nodes.find(host.identity.node_id)
                tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN)))

        await cluster.store.update(lose)
        client = cluster.client()
        with pytest.raises(FailedPrecondition) as caught:
            await client.remove_node(one.identity.node_id)
        assert str(caught.value) == (
            f"node {one.identity.node_id} has the data of db.1 (volume data, logs), db.12 (volume data). "
            "After --force, these slots wait until its host joins again"
        ) + "".join(
            f"; volume {name}: it has no standby or backup; start empty with "
            f"'pyswarm volume rm --force {one.identity.node_id}/{name}'"
            for name in ("data", "logs")
        )
        # A global service has its data on each node, so none of its tasks has to wait.
        await client.remove_node(two.identity.node_id)
        assert len(await client.remove_node(one.identity.node_id, force=True)) == 3
        assert await listed(cluster) == ["h1/data", "h1/logs"]
        await client.remove_volume("data", one.identity.node_id, force=True)
        assert not stored(cluster, one, "data")


async def test_a_copy_that_why_names_is_adopted_through_any_manager() -> None:
    async with running(2, managers=2) as (cluster, (one, two)):
        for host in (one, two):
            host.has("data")
        await claim(cluster, one, "data")
        client = cluster.client(1)
        assert [(c.slot, c.hostname, c.text) for c in (await client.why("db")).copies] == [
            ("db.1", "h1", "current"), ("db.1", "h2", "not in use"),
        ]  # fmt: skip
        assert len(await client.adopt_volume("data", "h2", "db.1")) == 1
        assert (stored(cluster, one, "data"), stored(cluster, two, "data")) == (False, True)
        assert "data" in one.engine.stored


async def test_data_that_no_service_follows_does_not_prevent_the_removal_of_a_node() -> None:
    async with running(1) as (cluster, (one,)):
        await claim(cluster, one, "data")

        def change(tx: Transaction) -> None:
            node = tx.view.nodes.find(one.identity.node_id)
            tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN)))
            service = tx.view.services.find(SERVICE)
            free = replace(service.spec, pyswarm=ServiceExtras(volume_placement="free"))
            tx.update(replace(service, spec=free))

        await cluster.store.update(change)
        assert slots_of_node(cluster.store.view, one.identity.node_id) == ""
        await cluster.client().remove_service(SERVICE)
        await cluster.client().remove_node(one.identity.node_id)


async def test_pruning_keeps_volumes_that_are_used_or_claimed() -> None:
    async with running(2) as (cluster, (one, two)):
        one.has("data", "old", ANONYMOUS)
        # Their data is not on the host, and the engine would not prune them either.
        one.has("server", options={"type": "nfs", "device": ":/srv"})
        one.has("disk", driver="cloud")
        two.has("data", used_by=("c1",))
        two.has("junk", labels={"keep": "no"})
        one.engine.sizes = {"old": 4096}
        await claim(cluster, one, "data")
        gone = await cluster.client().prune_volumes({"all": ["false"]})
        assert [v.name for v in gone] == [ANONYMOUS]
        gone = await cluster.client().prune_volumes({"label!": ["keep"]})
        assert [(v.hostname, v.name, v.size_bytes) for v in gone] == [("h1", "old", 4096)]
        gone = await cluster.client().prune_volumes({"label": ["keep=no"]}, node="h1")
        assert gone == []
        gone = await cluster.client().prune_volumes()
        assert [v.name for v in gone] == ["junk"]
        assert await listed(cluster) == ["h1/data", "h1/disk", "h1/server", "h2/data"]
        with pytest.raises(InvalidArgument, match="invalid filter 'name'"):
            await cluster.client().prune_volumes({"name": ["x"]})


async def test_pruning_does_not_depend_on_sizes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def failing() -> Any:
        raise EngineUnavailable("the engine did not answer within 2 s (system_df)")

    async with running(1) as (cluster, (one,)):
        one.has("old")
        monkeypatch.setattr(one.engine, "volume_sizes", failing)
        assert [(v.name, v.size_bytes) for v in await cluster.client().prune_volumes()] == [("old", 0)]


async def test_volumes_of_a_removed_service_are_pruned() -> None:
    async with running(1) as (cluster, (one,)):
        one.has("data")
        await claim(cluster, one, "data")
        await cluster.client().remove_service("db")
        assert (await cluster.client().list_volumes())[0].claims == ()
        assert [v.name for v in await cluster.client().prune_volumes()] == ["data"]
        assert not stored(cluster, one, "data")


async def test_volumes_with_data_of_services_are_listed_without_asking_nodes() -> None:
    async with running(2, managers=2) as (cluster, (one, two)):
        for host, name, slot in ((one, "data", 1), (one, "logs", 2), (two, "data", 3)):
            await claim(cluster, host, name, slot)
        # The change reaches the second manager a moment later.
        knowing = cluster.client(1).reading(stale=True)
        on_one = {"node": [one.identity.node_id]}

        async def names(**wanted: list[str]) -> list[str]:
            return sorted(v.spec.name for v in await knowing.kept_volumes({**on_one, **wanted}))

        await eventually(lambda: len(cluster.managers[1].store.view.volumes) == 3, "it has heard")
        assert await names() == ["data", "logs"]
        assert await names(name=["logs"]) == ["logs"]
        await cluster.client().remove_service(SERVICE)
        await eventually(lambda: not cluster.managers[1].store.view.services, "it has heard")
        assert await names() == []


def a_spec(name: str, device: str, *constraints: str) -> ServiceSpec:
    driver = Driver(options={"type": "nfs", "device": device, "o": "addr=nas,password=x"})
    mount = Mount(type="volume", source="data", target="/data", volume_options=VolumeOptions(driver_config=driver))
    template = TaskSpec(
        container_spec=ContainerSpec(image="busybox", mounts=(mount,)),
        placement=Placement(constraints=constraints),
    )
    return ServiceSpec(name=name, task_template=template)


async def test_a_mount_whose_volume_exists_with_other_options_is_refused() -> None:
    async with running(2) as (cluster, (one, two)):
        one.has("data", options={"type": "nfs", "device": ":/old", "o": "addr=nas,password=y"})
        client = cluster.client()
        refused = (
            "volume data is on h1 with other options: device is :/old instead of :/new, "
            "o is addr=nas,password=*** instead of addr=nas,password=***; "
            "remove it, or give the new one another name"
        )
        with pytest.raises(InvalidArgument) as caught:
            await client.create_service(a_spec("web", ":/new"))
        assert str(caught.value) == refused
        assert await client.check_stack((), (), [a_spec("web", ":/new")]) == ("service", "web", refused)
        await client.create_service(a_spec("each", ":/{{.Node.Hostname}}"))  # which only the nodes know
        # The service may run only on the other node, where the volume does not exist yet.
        web = await client.create_service(a_spec("web", ":/new", "node.hostname==h2"))
        two.has("data", options={"type": "nfs", "device": ":/elsewhere", "o": ""})
        relabelled = replace(web.spec, labels={"a": "b"})
        web = await client.update_service(web.id, web.version.index, relabelled)
        assert web.spec.labels == {"a": "b"}, "a service that has run with it goes on"
        with pytest.raises(
            InvalidArgument, match="on h2 with other options: device is :/elsewhere instead of :/3,"
        ):
            await client.update_service(web.id, web.version.index, a_spec("web", ":/3", "node.hostname==h2"))
