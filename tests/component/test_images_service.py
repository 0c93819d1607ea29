"""Images that no registry gives, through real managers and agents over loopback."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.control import put_task, service_spec
from support.fake_engine import FakeEngine
from support.fake_images import a_configuration, digest_of
from support.managers import TestCluster, eventually, running_cluster

from pyswarm.agent.engine import EngineError, NoSuchImage
from pyswarm.agent.images import SwarmImages
from pyswarm.agent.queries import QueryFeed
from pyswarm.common.clock import SystemClock
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError, Unavailable
from pyswarm.common.imagecontent import content_configured
from pyswarm.common.tls import TLSIdentity
from pyswarm.common.types import ImageCopy, NodeState, NodeStatus, Service, Task
from pyswarm.manager.images import ShelfLimits
from pyswarm.manager.images.shelf import ShelvedImage
from pyswarm.manager.images.supply import _Order
from pyswarm.manager.nodequery import broker
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc

APP = "app:1"
BASE, TOP, OTHER = (bytes([number]) * 1_500_000 for number in (1, 2, 3))
REFUSED = NoSuchImage(APP, "denied")


class Host:
    """A node whose agent exchanges images."""

    def __init__(self, cluster: TestCluster, identity: TLSIdentity, folder: Path) -> None:
        self.cluster = cluster
        self.identity = identity
        self.engine = FakeEngine()
        self.version = 0
        self.store = self.engine.image_store
        self.managers = [manager.addr for manager in cluster.managers]
        self.images = SwarmImages(
            self.store, SystemClock(), lambda: identity, lambda _name: self.managers, folder / identity.node_id
        )
        self.feed = QueryFeed(self.engine, SystemClock(), images=self.images)
        self.connect()

    def connect(self) -> None:
        self.serving = asyncio.ensure_future(self.feed.serve(self.identity, self.cluster.managers[0].addr))

    async def task(self, service: Service) -> Task:
        """A task of the service on this host."""
        image = service.spec.task_template.container_spec.image
        # Each is of another version, as a node does not ask again at once for what was absent.
        self.version += 1
        made = a_task(self.identity.node_id, image=image)
        task = replace(made, service_id=service.id, spec_version=self.version)
        await put_task(self.cluster, task)
        return task

    async def bring(self, service: Service) -> str:
        """Starts a task there whose image no registry gives. Returns the host that had it."""
        return (await self.images.bring(await self.task(service), REFUSED)).giver


class Hosts:
    """Workers w1, w2, ..., and the managers' hosts m1, ..."""

    def __init__(self, cluster: TestCluster, hosts: dict[str, Host]) -> None:
        self.cluster = cluster
        self._hosts = hosts

    def __getitem__(self, name: str) -> Host:
        return self._hosts[name]

    async def service(self, image: str = APP, **changes: Any) -> tuple[Service, list[str]]:
        """A new service, and the warnings about it."""
        made, warnings = service_spec(**changes), list[str]()
        container = replace(made.task_template.container_spec, image=image)
        spec = replace(made, task_template=replace(made.task_template, container_spec=container))
        await self.cluster.client().create_service(spec, warn=warnings.append)
        service = self.cluster.store.view.services.by_name(spec.name)
        assert service is not None
        return service, warnings


@asynccontextmanager
async def running(
    folder: Path, workers: int = 2, managers: int = 1, limits: ShelfLimits | None = None
) -> AsyncIterator[Hosts]:
    async with running_cluster(managers, shelf_limits=limits) as cluster, asyncio.timeout(60.0):
        leading = asyncio.ensure_future(cluster.managers[0].queries.run())
        identities = {f"m{number}": manager.identity for number, manager in enumerate(cluster.managers, 1)}
        for number in range(1, workers + 1):
            identities[f"w{number}"] = await cluster.add_worker(f"w{number}")

        def ready(tx: Any) -> None:
            for node in list(tx.view.nodes.values()):
                tx.update(replace(node, status=NodeStatus(state=NodeState.READY)))

        await cluster.store.update(ready)
        hosts = {name: Host(cluster, identity, folder) for name, identity in identities.items()}
        listening = cluster.managers[0].queries.listening
        await eventually(lambda: len(listening()) == len(hosts), "all hosts listen")
        try:
            yield Hosts(cluster, hosts)
        finally:
            leading.cancel()
            for host in hosts.values():
                host.serving.cancel()
                await host.images.stop()


async def interrupt(hosts: Hosts, name: str, monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Ends a host's stream, which is then expected back for long. Returns what is set when the leader waits."""
    queries, waits = hosts.cluster.managers[0].queries, asyncio.Event()
    more_listen = queries.more_listen

    async def noticed(known: set[str]) -> bool:
        waits.set()
        return await more_listen(known)

    monkeypatch.setattr(broker, "RETURN_S", 600.0)
    monkeypatch.setattr(queries, "more_listen", noticed)
    hosts[name].serving.cancel()
    await eventually(lambda: hosts[name].identity.node_id not in queries.listening(), "the node listens no more")
    return waits


async def test_an_image_is_found_on_a_node_that_is_between_two_sessions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        hosts["w1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        waits = await interrupt(hosts, "w1", monkeypatch)
        bringing = asyncio.ensure_future(hosts["w2"].bring(service))
        await waits.wait()
        hosts["w1"].connect()
        assert await bringing == "w1"


async def test_a_new_leader_waits_for_the_node_that_has_the_image_of_a_new_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        key, queries = hosts["w1"].store.add(APP, BASE), hosts.cluster.managers[0].queries
        waits = await interrupt(hosts, "w1", monkeypatch)
        queries._expected_s.clear()
        monkeypatch.setattr(broker, "FOLLOW_S", 600.0)
        leading_anew = asyncio.ensure_future(queries.run())
        creating = asyncio.ensure_future(hosts.service())
        await waits.wait()
        hosts["w1"].connect()
        service, _ = await creating
        assert service.spec.pyswarm.image_key == key
        leading_anew.cancel()


async def test_nobody_waits_for_a_node_whose_image_could_not_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        hosts["m1"].store.add(APP, BASE)
        waits = await interrupt(hosts, "w1", monkeypatch)
        service, _ = await hosts.service()
        assert await hosts["w2"].bring(service) == "m1"
        assert not waits.is_set()


async def test_a_node_that_stays_away_is_given_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker, "RETURN_S", 0.3)
    async with running(tmp_path) as hosts:
        hosts["w1"].store.add(APP, BASE)
        hosts["w1"].serving.cancel()
        listening = hosts.cluster.managers[0].queries.listening
        await eventually(lambda: len(listening()) == 2, "the node listens no more")
        service, _ = await hosts.service()
        assert service.spec.pyswarm.image_key == ""


async def test_an_image_of_one_worker_reaches_the_others_by_way_of_a_manager(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3) as hosts:
        key = hosts["w1"].store.add(APP, BASE, TOP, Cmd=["sh"])
        hosts["w3"].store.add("base:1", BASE)
        service, warnings = await hosts.service()
        assert warnings == []
        givers = await asyncio.gather(*(hosts[name].bring(service) for name in ("w2", "w3")))
        assert givers == ["w1", "w1"]
        for name, came in (("w2", {digest_of(BASE), digest_of(TOP)}), ("w3", {digest_of(TOP)})):
            assert (hosts[name].store.key(APP), set(hosts[name].store.loaded)) == (key, came)
        # The manager has it now.
        del hosts["w1"].store.images[APP], hosts["w2"].store.images[APP]
        assert await hosts["w2"].bring(service) == "w1"


async def test_a_host_gets_many_images_at_once_and_what_they_share_only_once(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        names = [f"app:{number}" for number in range(6)]
        for name in names:
            hosts["m1"].store.add(name, BASE, TOP, Cmd=[name])
        services = [(await hosts.service(name, name=f"s{at}"))[0] for at, name in enumerate(names)]
        assert set(await asyncio.gather(*map(hosts["w1"].bring, services))) == {"m1"}
        assert hosts["w1"].store.loaded == [digest_of(BASE), digest_of(TOP)]


async def test_what_may_pass_does_not_end_a_task(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        task = a_task(hosts["w1"].identity.node_id, image=APP)
        with pytest.raises(Unavailable, match="this manager does not know the task yet"):
            await hosts["w1"].images.bring(task, REFUSED)


async def test_a_worker_cannot_put_its_own_image_in_the_place_of_a_known_one(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3) as hosts:
        hosts["w1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        for host in ("w1", "w2"):
            hosts[host].store.add(APP, OTHER)
        with pytest.raises(
            NoSuchImage, match="denied; and not from the swarm: the image app:1 has changed on w1, w2"
        ):
            await hosts["w3"].bring(service)
        # It also cannot send other layers for the image that it is asked for.
        key = hosts["w1"].store.add(APP, BASE)
        configuration, _ = hosts["w1"].store.images[APP]
        hosts["w1"].store.images[APP] = configuration, [OTHER]
        with pytest.raises(NoSuchImage, match="w1 did not send the image: a part of the image is missing"):
            await hosts["w3"].bring(service)
        hosts["w2"].store.images[APP] = configuration, [BASE]
        assert await hosts["w3"].bring(service) == "w2"
        assert hosts["w3"].store.key(APP) == key


async def test_a_node_sends_only_what_it_was_asked_for(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        worker, supply = hosts["w1"].identity.node_id, hosts.cluster.managers[0].supply
        wanted, other = (content_configured(a_configuration(layer)) for layer in (BASE, OTHER))
        layer = wanted.layers[0]

        async def refusal(node_id: str, *messages: pb.GivenData) -> str:
            async def sent() -> AsyncIterator[pb.GivenData]:
                for message in messages:
                    yield message

            supply._orders["o1"] = _Order(ImageCopy(node_id=worker, hostname="w1", key=wanted.key))
            with pytest.raises(PyswarmError) as caught:
                async for _ in supply.receive(node_id, sent()):
                    pass
            return str(caught.value)

        first = pb.GivenData(order_id="o1", content=wanted.text)
        nobody = "nobody is waiting for this image"
        assert await refusal(hosts["m1"].identity.node_id, first) == nobody
        assert await refusal(worker, pb.GivenData(order_id="o2", content=wanted.text)) == nobody
        assert await refusal(worker, pb.GivenData(order_id="o1", content=other.text)) == "this is another image"
        begins = pb.GivenData(layer=other.layers[0])
        assert await refusal(worker, first, begins) == "a layer was sent that is not lacking"
        damaged = pb.GivenData(layer=layer), pb.GivenData(data=OTHER)
        assert (await refusal(worker, first, *damaged)).startswith("a layer has the digest ")
        assert await refusal(worker, first) == "a part of the image is missing"
        assert list(hosts.cluster.managers[0].shelf._folder.iterdir()) == []


async def test_if_hosts_have_different_images_that_of_a_manager_counts_and_the_user_is_told(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, workers=2) as hosts:
        hosts["w1"].store.add(APP, OTHER)
        key = hosts["m1"].store.add(APP, BASE)
        service, warnings = await hosts.service()
        assert [warning.partition(",")[0] for warning in warnings] == ["w1 has another image app:1 than m1"]
        assert await hosts["w2"].bring(service) == "m1"
        assert hosts["w2"].store.key(APP) == key


async def test_an_update_that_is_forced_takes_the_image_that_has_the_name_now(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        hosts["m1"].store.add(APP, OTHER)
        client, view = hosts.cluster.client(), lambda: hosts.cluster.store.view.services.get(service.id)
        spec = replace(service.spec, labels={"a": "b"})
        scaled = await client.update_service(service.id, service.version.index, spec)
        assert view().spec.pyswarm == service.spec.pyswarm
        forced = replace(spec, task_template=replace(spec.task_template, force_update=1))
        updated = await client.update_service(service.id, scaled.version.index, forced)
        await hosts["w1"].bring(view())
        assert hosts["w1"].store.loaded == [digest_of(OTHER)]
        await client.update_service(service.id, updated.version.index, rollback=True)
        assert view().spec.pyswarm == service.spec.pyswarm


async def test_an_image_from_the_swarm_is_replaced_when_it_was_built_again(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3) as hosts:
        hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        own = hosts["w1"].store.add(APP, TOP)
        await hosts["w2"].bring(service)
        new = hosts["m1"].store.add(APP, OTHER)
        client = hosts.cluster.client()
        template, warnings = replace(service.spec.task_template, force_update=1), list[str]()
        spec = replace(service.spec, task_template=template)
        await client.update_service(service.id, service.version.index, spec, warn=warnings.append)
        assert [warning.partition(",")[0] for warning in warnings] == ["w1 has another image app:1 than m1"]
        for _ in range(2):
            for host in ("w1", "w2"):
                await hosts[host].images.renew(replace(await hosts[host].task(service), spec_version=1))
        assert (hosts["w1"].store.key(APP), hosts["w2"].store.key(APP)) == (own, new)
        assert hosts["w2"].store.loaded == [digest_of(BASE), digest_of(OTHER)]
        # What somebody loads here in its place stays.
        loaded = hosts["w2"].store.add(APP, TOP)
        spec = replace(spec, task_template=replace(template, force_update=2))
        hosts["m1"].store.add(APP, BASE)
        (present,) = await client.list_services()
        await client.update_service(service.id, present.version.index, spec)
        await hosts["w2"].images.renew(replace(await hosts["w2"].task(service), spec_version=2))
        assert hosts["w2"].store.key(APP) == loaded


async def test_services_keep_their_images_when_another_one_gets_the_name(tmp_path: Path) -> None:
    limits = ShelfLimits(free_bytes=0, free_share=0.0, unused_s=0.0)
    async with running(tmp_path, workers=1, limits=limits) as hosts:
        host, maker = hosts["w1"], hosts["m1"].store
        old = maker.add(APP, BASE)
        web, _ = await hosts.service(name="web")
        await host.bring(web)
        maker.images["nameless"] = maker.images[APP]
        new = maker.add(APP, OTHER)
        worker, _ = await hosts.service(name="worker")
        for service, key in ((worker, new), (web, old), (worker, new)):
            hosts.cluster.managers[0].shelf.tidy()
            assert (await host.images.renew(await host.task(service)), host.store.key(APP)) == ("", key)
        await asyncio.gather(*[host.images.renew(await host.task(service)) for service in (web, worker)])
        assert host.images.brought.key(APP) == host.store.key(APP) == new
        # Somebody has pruned the old one.
        del maker.images["nameless"]
        hosts.cluster.managers[0].shelf.tidy()
        said = await host.images.renew(await host.task(web))
        assert said == "this is another image app:1 than the service was made with, which no host has any more"
        assert host.store.key(APP) == new


async def test_without_a_record_only_the_images_of_managers_count(tmp_path: Path) -> None:
    async with running(tmp_path, workers=2) as hosts:
        service, _ = await hosts.service()
        hosts["w1"].store.add(APP, OTHER)
        with pytest.raises(NoSuchImage, match="no manager has an image app:1, and no node had one when"):
            await hosts["w2"].bring(service)
        key = hosts["m1"].store.add(APP, BASE)
        await hosts["w2"].bring(service)
        assert hosts["w2"].store.key(APP) == key


async def test_many_tasks_with_a_mistyped_image_ask_the_managers_once(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        host, supply, asked = hosts["w1"], hosts.cluster.managers[0].supply, list[str]()
        look = supply.image

        async def image(name: str, key: str) -> ShelvedImage:
            asked.append(name)
            return await look(name, key)

        supply.image = image  # type: ignore[method-assign]
        service, _ = await hosts.service()
        tasks = [replace(await host.task(service), spec_version=1) for _ in range(5)]
        failures = await asyncio.gather(
            *(host.images.bring(task, REFUSED) for task in tasks), return_exceptions=True
        )
        assert {type(failure) for failure in failures} == {NoSuchImage}
        assert len(set(map(str, failures))) == len(asked) == 1


async def test_an_image_with_a_registrys_digest_comes_only_from_managers(tmp_path: Path) -> None:
    """Their engines have seen that the digest is right, and nobody else can tell."""
    pinned = f"{APP}@sha256:{'a' * 64}"
    async with running(tmp_path, workers=2) as hosts:
        hosts["w1"].store.add(pinned, OTHER)
        service, _ = await hosts.service(pinned)
        with pytest.raises(NoSuchImage, match="denied; and not from the swarm: no manager has an image"):
            await hosts["w2"].bring(service)
        key = hosts["m1"].store.add(pinned, BASE)
        host, task = hosts["w2"], await hosts["w2"].task(service)
        brought = await host.images.bring(task, REFUSED)
        assert (brought.giver, host.store.key(brought.image_id)) == ("m1", key)
        assert list(host.store.images) == ["app:from-swarm-aaaaaaaaaaaa"]
        # After a restart it is found without the managers.
        again = SwarmImages(
            host.store, SystemClock(), lambda: host.identity, lambda _: [], tmp_path / host.identity.node_id
        )
        assert await again.bring(task, REFUSED) == ("the swarm", brought.image_id)


async def test_nodes_get_only_images_that_their_tasks_need(tmp_path: Path) -> None:
    async with running(tmp_path) as hosts:
        hosts["m1"].store.add(APP, BASE)
        hosts["m1"].store.add("secret:1", TOP)
        service, _ = await hosts.service()
        task = await hosts["w1"].task(service)
        with pytest.raises(NoSuchImage, match="no task of node"):
            await hosts["w2"].images.bring(task, REFUSED)
        container = replace(task.spec.container_spec, image="secret:1")
        with pytest.raises(NoSuchImage, match="no task of node"):
            await hosts["w1"].images.bring(
                replace(task, spec=replace(task.spec, container_spec=container)), REFUSED
            )


async def test_a_manager_that_has_not_heard_yet_where_a_task_is_placed_refuses_nothing(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        service, _ = await hosts.service()
        host = hosts["w1"]
        task = replace(a_task(host.identity.node_id, image=APP), service_id=service.id)
        await put_task(hosts.cluster, replace(task, node_id=""))
        with pytest.raises(Unavailable, match="does not know the task yet"):
            await host.images.bring(task, REFUSED)
        await hosts.cluster.store.update(
            lambda tx: tx.update(replace(tx.view.tasks.find(task.id), node_id=task.node_id))
        )
        with pytest.raises(NoSuchImage, match="denied; and not from the swarm: no manager has an image"):
            await host.images.bring(task, REFUSED)


async def test_only_names_of_images_are_passed_on(tmp_path: Path) -> None:
    name = "a/../b"
    async with running(tmp_path, workers=1) as hosts:
        worker, manager = hosts["w1"], hosts.cluster.managers[0]
        key = hosts["m1"].store.add(name, BASE)
        async with worker.identity.channel(manager.addr) as channel:
            stub: Any = images_pb2_grpc.ImagesStub(channel)
            with pytest.raises(grpc.aio.AioRpcError, match="is no name of an image"):
                await stub.Describe(pb.DescribeImageRequest(image=name, key=key))


async def test_another_node_and_another_manager_take_over_when_one_fails(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3, managers=2) as hosts:
        for name in ("w1", "w2"):
            hosts[name].store.add(APP, BASE, TOP)
        service, _ = await hosts.service()
        hosts["w1"].store.failure = EngineError("the disk is broken")
        first, second = hosts.cluster.managers
        read = first.shelf.read

        async def breaks(key: str, digest: str, offset: int) -> AsyncIterator[bytes]:
            async for piece in read(key, digest, offset):
                yield piece
                raise OSError("gone")

        first.shelf.read = breaks  # type: ignore[assignment,method-assign]
        assert await hosts["w3"].bring(service) == "w2"
        assert hosts["w3"].store.key(APP) == hosts["w2"].store.key(APP)
        assert second.shelf.image(hosts["w2"].store.key(APP)) is not None


@pytest.mark.parametrize("pruned", [False, True])
async def test_a_host_keeps_to_its_image_if_it_is_built_again_meanwhile(tmp_path: Path, pruned: bool) -> None:
    async with running(tmp_path, workers=1) as hosts:
        service, _ = await hosts.service()  # without a record of what the name means
        maker, shelf = hosts["m1"].store, hosts.cluster.managers[0].shelf
        key, read = maker.add(APP, BASE, TOP), shelf.read

        async def restarts(key: str, digest: str, offset: int) -> AsyncIterator[bytes]:
            async for piece in read(key, digest, offset):
                yield piece
                break
            shelf.clear()
            shelf.read = read  # type: ignore[method-assign]
            if not pruned:
                maker.images["nameless"] = maker.images[APP]
            maker.add(APP, OTHER)
            raise OSError("gone")

        shelf.read = restarts  # type: ignore[assignment,method-assign]
        if pruned:
            with pytest.raises(NoSuchImage, match="the image app:1 has changed on m1"):
                await hosts["w1"].bring(service)
            # Others are not held up, nor is the next task of this service.
            key = maker.key(APP)
        await hosts["w1"].bring(service)
        assert hosts["w1"].store.key(APP) == key


async def test_hosts_that_waited_for_the_same_image_share_the_managers(tmp_path: Path) -> None:
    async with running(tmp_path, workers=4, managers=2) as hosts:
        key = hosts["m1"].store.add(APP, BASE, TOP)
        service, _ = await hosts.service()
        await asyncio.gather(*(hosts[f"w{number}"].bring(service) for number in range(1, 5)))
        assert hosts.cluster.managers[1].shelf.image(key) is not None


async def test_a_manager_keeps_no_more_than_its_limit(tmp_path: Path) -> None:
    limits = ShelfLimits(most_bytes=len(BASE) + len(TOP), free_bytes=0, free_share=0.0, unused_s=1000.0)
    async with running(tmp_path, workers=1, limits=limits) as hosts:
        shelf, store = hosts.cluster.managers[0].shelf, hosts["m1"].store
        first = store.add(APP, BASE, TOP)
        second = store.add("other:1", OTHER)
        large = store.add("large:1", BASE, TOP, OTHER)
        await hosts["w1"].bring((await hosts.service())[0])
        assert shelf.image(first) is not None
        await hosts["w1"].bring((await hosts.service("other:1", name="other"))[0])
        assert (shelf.image(first), shelf.image(second) is not None) == (None, True)
        service, _ = await hosts.service("large:1", name="large")
        hosts["w1"].store.images.clear()
        with pytest.raises(NoSuchImage, match="m1 did not send the image: this manager's disk has no room"):
            await hosts["w1"].bring(service)
        assert shelf.image(large) is None
        assert sum(file.stat().st_size for file in shelf._folder.iterdir()) <= limits.most_bytes


async def test_a_push_gives_all_nodes_the_image_of_the_users_host(tmp_path: Path) -> None:
    async with running(tmp_path, workers=2, managers=2) as hosts:
        client = hosts.cluster.client(1)
        with pytest.raises(NotFound, match=f"No such image: {APP}"):
            await client.push_image(APP)
        hosts["m1"].store.add(APP, OTHER)
        key = hosts["m2"].store.add(APP, BASE, TOP)
        hosts["w2"].store.failure = EngineError("no space left on device")
        pushed = await client.push_image(APP)
        assert list(pushed.warnings) == ["m1 has another image app:1 than m2; all get that of m2 now"]

        async def ended() -> dict[str, str]:
            now = await client.push_image(APP, key=pushed.key, push_id=pushed.push_id)
            states = {arrival.hostname: arrival.error or arrival.state for arrival in now.arrivals}
            return {} if "coming" in states.values() else states

        found = await eventually(ended, "no image is on its way any more")
        assert found == {"m1": "there", "m2": "there", "w1": "there", "w2": "no space left on device"}
        assert {hosts[name].store.key(APP) for name in ("m1", "m2", "w1")} == {key}
        assert hosts["w2"].store.key(APP) == ""


async def test_the_last_image_of_a_service_is_not_pruned(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["w1"].store.add(APP, BASE)
        hosts["w1"].store.add("old:1", BASE)
        hosts["m1"].store.add("old:1", BASE)
        await hosts.service()
        client = hosts.cluster.client()
        listed = await client.list_images()
        assert sorted((image.hostname, *image.names) for image in listed) == [
            ("m1", "old:1"),
            ("w1", APP),
            ("w1", "old:1"),
        ]
        pruned = await client.prune_images({"dangling": ["false"]}, "w1")
        assert [(one.hostname, *one.removed) for one in pruned] == [("w1", "untagged: old:1")]
        assert list(hosts["w1"].store.images) == [APP]
        with pytest.raises(InvalidArgument, match="invalid filter 'colour'"):
            await client.list_images({"colour": ["red"]})
