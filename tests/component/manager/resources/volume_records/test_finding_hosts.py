"""Which nodes fit a placement and have a path, through real managers and agents, and who may ask."""

from pathlib import Path

import msgspec
from msgspec.structs import replace
from support.stack_world import MINE, stack_world
from support.swarm import service_spec
from support.volume_hosts import running

from pyswarm.common.docker.recorded_paths import PathUse, encode_paths
from pyswarm.common.types import (
    HostRoute,
    NetworkSpec,
    ResourceRequirements,
    Resources,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.hosts import HostAnswer, HostsQuery
from pyswarm.common.types.service import Placement
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def test_each_node_says_what_it_has_or_why_it_cannot(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "file").touch()
    paths = tuple(str(tmp_path / name) for name in ("", "empty", "file", "none"))
    query = HostsQuery(placements=(Placement(), Placement(constraints=("node.hostname==h2",))), paths=paths)
    async with running(2) as (cluster, _):
        await cluster.add_worker("silent")
        request = pb.FindHostsRequest(query=msgspec.msgpack.encode(query))
        reply = await cluster.client(0).call(calls.FIND_HOSTS, request)
    one, two, silent = (msgspec.msgpack.decode(host, type=HostAnswer) for host in reply.objects)
    assert (one.hostname, one.state, one.fits, two.fits) == ("h1", "", (True, False), (True, True))
    assert [state.value for state in two.paths] == ["data", "empty", "data", "missing"]
    assert (silent.paths, bool(silent.state), bool(silent.error)) == ((), True, True)


async def test_an_operator_learns_of_no_path_and_labels_no_volume_for_another_stack(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()
        assert (await world.operator("POST", "/pyswarm/stacks/hosts", {"Placements": [{}]})).status == 200
        refused = await world.operator("POST", "/pyswarm/stacks/hosts", {"Paths": [str(tmp_path)]})
        assert (refused.status, "--allow bind" in refused.text) == (403, True)
        path = f'/pyswarm/volumes/{MINE}_new/restore?labels={{"com.docker.stack.namespace":"blog"}}'
        assert (await world.operator("POST", path)).status == 403


async def test_a_node_has_room_for_a_group_only_if_it_has_for_the_sum() -> None:
    def grow(tx: Transaction) -> None:
        for node in list(tx.view.nodes.values()):
            tx.update(replace(node, description=replace(node.description, resources=Resources(memory_bytes=3))))

    one = service_spec("one", resources=ResourceRequirements(reservations=Resources(memory_bytes=2)))
    async with running(1) as (cluster, _):
        await cluster.store.update(grow)
        request = pb.FindHostsRequest(query=msgspec.msgpack.encode(HostsQuery(groups=((one,), (one, one)))))
        reply = await cluster.client(0).call(calls.FIND_HOSTS, request)
    (host,) = (msgspec.msgpack.decode(host, type=HostAnswer) for host in reply.objects)
    assert host.has_room == (True, False)


async def test_a_node_has_no_room_for_a_group_whose_network_overlaps_its_route() -> None:
    groups = tuple((service_spec("db", networks=[name]),) for name in ("app", "not_yet_created"))
    async with running(1) as (cluster, _):
        routes = (HostRoute((await cluster.client(0).create_network(NetworkSpec(name="app"))).subnet, "vpn0"),)

        def add_route(tx: Transaction) -> None:
            (node,) = tx.view.nodes.values()
            tx.update(replace(node, description=replace(node.description, routes=routes)))

        await cluster.store.update(add_route)
        request = pb.FindHostsRequest(query=msgspec.msgpack.encode(HostsQuery(groups=groups)))
        reply = await cluster.client(0).call(calls.FIND_HOSTS, request)
    (host,) = (msgspec.msgpack.decode(host, type=HostAnswer) for host in reply.objects)
    assert host.has_room == (False, True)


async def test_an_operator_gains_no_access_to_a_path_of_its_stack(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()
        (node,), claims = world.store.view.nodes.values(), (VolumeClaim(service_name=f"{MINE}_db", slot=1),)
        spec = VolumeSpec(name="/srv/both")
        volume = Volume(id=volume_id(node.id, spec.name), spec=spec, node_id=node.id, claims=claims, uid="u")
        await world.store.update(lambda tx: tx.create(volume))
        assert "/srv/both" in (await world.admin("GET", "/pyswarm/volumes")).text
        assert "/srv/both" not in (await world.operator("GET", "/pyswarm/volumes")).text
        for action, status in (("backup", 404), ("restore?replace=1", 403), ("move?to=h2", 403)):
            assert (await world.operator("POST", f"/pyswarm/volumes/%2Fsrv%2Fboth/{action}")).status == status
        record = {"NodeID": node.id, "Services": {f"{MINE}_db": encode_paths({"/srv/new": PathUse()})}}
        refused = await world.operator("POST", "/pyswarm/volumes/paths", record)
        assert (refused.status, "--allow bind" in refused.text) == (403, True)
