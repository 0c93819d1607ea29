"""Places on networks that agents reserve for users' own containers, with a fake engine."""

import asyncio
from pathlib import Path

import msgspec
from support.agents import a_network, a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, WorkerBench, bench

from pyswarm.agent.engine import ContainerInfo, EngineError, EngineEvent
from pyswarm.agent.tasks.assignments import RemovedObject
from pyswarm.agent.tasks.attachments import RECHECK_DELAYS_S, RETRY_S, UNUSED_S
from pyswarm.agent.tasks.worker import UnremovedObjects
from pyswarm.common.nodes.control import CREATE_OR_CONNECT_TIMEOUT_S
from pyswarm.common.types import Network, NetworkAttachmentSpec, Task, TaskSpec
from pyswarm.overlay.api import RESOLVER_ADDR

NET = a_network()
ADDR = "10.77.1.9"


def an_attachment(*nameservers: str, network: Network = NET) -> Task:
    task = a_task(NODE, networks=[(network, 9)])
    spec = TaskSpec(network_attachment_spec=NetworkAttachmentSpec(names=("mine",), nameservers=nameservers))
    return msgspec.structs.replace(task, service_id="", service_name="", slot=0, spec=spec)


def make(b: WorkerBench, network: Network = NET, addr: str = ADDR) -> None:
    """Creates the container, as the user's client does once there is a place."""
    if "mine" not in b.engine.found:
        b.engine.add("mine", "", "")
    b.engine.places[network.spec.name, addr] = "mine"
    b.worker.engine_event(EngineEvent("", "create", b.engine.found["mine"].id))


async def test_a_place_on_a_network_exists_before_its_container_and_until_it_disconnects(tmp_path: Path) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        attachment = await b.worker.attached(place.id)
        assert (attachment.network.name, attachment.addr) == (NET.spec.name, ADDR)
        assert NET.id in b.engine.networks
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        await b.clock.advance(UNUSED_S * 2)
        assert b.state(place) is S.RUNNING, "stopped or not, it is the container's"
        assert b.engine.count("start") == 0
        id_ = b.engine.found["mine"].id
        del b.engine.places[NET.spec.name, ADDR]
        b.worker.engine_event(EngineEvent("", "disconnect", id_))
        await b.reaches(place, S.COMPLETE)
        await b.worker.incremental([RemovedObject("task", place.id), RemovedObject("network", NET.id)])
        await until(lambda: NET.id not in b.engine.networks, "the network to go")
        assert "mine" in b.engine.found, "it is the user's"


async def test_a_container_that_soon_disconnects_gives_its_place_back_at_once(tmp_path: Path) -> None:
    """The engine's event arrives before its list shows the container, and a new container is waited for."""
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        asked = b.engine.count("attached")
        b.engine.add("mine", "", "")
        b.worker.engine_event(EngineEvent("", "connect", b.engine.found["mine"].id))
        await until(lambda: b.engine.count("attached") > asked, "a first look, too early")
        b.engine.places[NET.spec.name, ADDR] = "mine"
        await b.clock.advance(0.05)
        await b.reaches(place, S.RUNNING, passing=False)
        del b.engine.places[NET.spec.name, ADDR]
        b.worker.engine_event(EngineEvent("", "disconnect", b.engine.found["mine"].id))
        await b.reaches(place, S.COMPLETE, passing=False)


async def test_other_inspections_do_not_use_up_the_checks_that_follow_an_event(tmp_path: Path) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        b.engine.add("mine", "", "")
        b.worker.engine_event(EngineEvent("", "connect", b.engine.found["mine"].id))
        for _ in RECHECK_DELAYS_S:
            await b.clock.settle()
            b.worker.check_address(ADDR)
        await b.clock.settle()
        b.engine.places[NET.spec.name, ADDR] = "mine"
        await b.clock.advance(RECHECK_DELAYS_S[0])
        assert b.state(place) is S.RUNNING


async def test_a_container_whose_place_was_given_up_as_lost_is_disconnected(tmp_path: Path) -> None:
    """Its address may belong to another container by now, even if the managers never told it to stop."""
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        lost = msgspec.structs.replace(place, status=msgspec.structs.replace(place.status, state=S.ORPHANED))
        await b.worker.incremental([lost])
        await b.reaches(place, S.SHUTDOWN, passing=False)
        assert not b.engine.places
        assert "mine" in b.engine.found, "it is the user's"


class RefusingEngine(FakeEngine):
    """Refuses to look for containers on a network, ``refusals`` times."""

    refusals = 0

    async def attached(self, network: str, addr: str) -> ContainerInfo | None:
        if self.refusals:
            self.refusals -= 1
            raise EngineError("the engine has an internal error")
        return await super().attached(network, addr)


async def test_a_container_keeps_its_place_if_the_engine_refuses_to_show_it_after_a_restart(
    tmp_path: Path,
) -> None:
    """Its address must not be given to another container."""
    place, engine = an_attachment(), RefusingEngine()
    async with bench(tmp_path, engine, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
    engine.refusals = 2
    async with bench(tmp_path, engine, assigned=[NET, place]) as b:
        await b.clock.advance(RETRY_S * 3)
        assert not engine.refusals
        assert b.state(place) is S.RUNNING
        engine.places.clear()
        await b.reaches(place, S.COMPLETE)


async def test_an_unused_place_on_a_network_is_given_back(tmp_path: Path) -> None:
    place, other = an_attachment(), an_attachment()
    async with bench(tmp_path, assigned=[NET, place, other]) as b:
        await b.worker.attached(place.id)
        await b.worker.attached(other.id)
        b.worker.detach(other.id)
        await b.reaches(other, S.COMPLETE, passing=False)
        assert b.state(place) is S.ASSIGNED
        await b.clock.advance(UNUSED_S)
        await b.reaches(place, S.COMPLETE)


async def test_an_address_stays_reserved_while_the_engine_may_still_create_the_container(tmp_path: Path) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        await b.clock.advance(CREATE_OR_CONNECT_TIMEOUT_S)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)


class SlowEngine(FakeEngine):
    """Holds back its answer about a network's containers while ``answers`` is not set."""

    def __init__(self) -> None:
        super().__init__()
        self.answers = asyncio.Event()
        self.answers.set()

    async def attached(self, network: str, addr: str) -> ContainerInfo | None:
        found = await super().attached(network, addr)
        await self.answers.wait()
        return found


async def test_a_place_stays_if_its_container_was_created_while_the_engine_was_asked(tmp_path: Path) -> None:
    place, engine = an_attachment(), SlowEngine()
    async with bench(tmp_path, engine, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        engine.answers.clear()
        asked = engine.count("attached")
        b.worker.check_address(ADDR)
        await until(lambda: engine.count("attached") > asked, "a look before the container exists")
        make(b)
        b.worker.detach(place.id)
        engine.answers.set()
        await b.reaches(place, S.RUNNING, passing=False)


async def test_the_address_of_a_container_that_left_without_an_event_is_given_back_when_it_is_asked_for(
    tmp_path: Path,
) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        await b.clock.advance(1)
        b.engine.places.clear()
        b.worker.check_address(ADDR)
        await b.reaches(place, S.COMPLETE, passing=False)


async def test_a_container_is_disconnected_when_its_place_is_removed_or_its_node_leaves(
    tmp_path: Path,
) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        await b.worker.incremental([RemovedObject("task", place.id), RemovedObject("network", NET.id)])
        await b.reaches(place, None)
        assert not b.engine.places
        assert "mine" in b.engine.found
    place = an_attachment()
    async with bench(tmp_path / "again", assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        assert await b.worker.remove_everything() == UnremovedObjects(containers=[], networks=[])
        assert not b.engine.places
        assert not b.engine.networks


async def test_a_container_on_two_networks_finds_names_and_virtual_ips_of_both(tmp_path: Path) -> None:
    """Otherwise the container would get only the names and virtual IPs of one of its networks."""
    other_net = a_network("other", 4098, "10.78.1.0/24")
    first = an_attachment("192.0.2.53")
    second = an_attachment(NET.gateway, RESOLVER_ADDR, network=other_net)
    both = sorted([NET.id, other_net.id])
    async with bench(tmp_path, assigned=[NET, other_net, first]) as b:
        await b.worker.attached(first.id)
        assert b.overlay.clients == {first.id: ([ADDR], [NET.id])}, "its names wait for it"
        make(b)
        await b.reaches(first, S.RUNNING, passing=False)
        mine = b.engine.found["mine"].id
        await b.worker.incremental([second])
        await b.worker.attached(second.id, mine)
        (client,) = b.overlay.clients.values()
        assert [sorted(each) for each in client] == [[ADDR, "10.78.1.9"], both], "before it is connected"
        (told,) = b.overlay.clients
        assert b.overlay.upstreams[told] == ("192.0.2.53",), "the resolver does not ask itself"
        make(b, other_net, "10.78.1.9")
        await b.reaches(second, S.RUNNING, passing=False)
        assert len(b.overlay.clients) == 1
    # A restarted daemon must know it as a client of both before it has looked at either.
    async with bench(tmp_path, b.engine) as b:
        (client,) = b.overlay.clients.values()
        assert sorted(client[1]) == both
        await b.worker.complete([NET, other_net, first, second])
        assert (b.state(first), b.state(second)) == (S.RUNNING, S.RUNNING)
        del b.engine.places[NET.spec.name, ADDR]
        b.worker.engine_event(EngineEvent("", "disconnect", mine))
        await b.reaches(first, S.COMPLETE)
        assert b.overlay.clients == {second.id: (["10.78.1.9"], [other_net.id])}


async def test_a_services_container_connected_to_another_network_finds_names_of_both(
    tmp_path: Path,
) -> None:
    other_net = a_network("other", 4098, "10.78.1.0/24")
    task, place = a_task(NODE, networks=[(NET, 7)]), an_attachment(network=other_net)
    async with bench(tmp_path, assigned=[NET, other_net, task, place]) as b:
        await b.reaches(task, S.RUNNING)
        await b.worker.attached(place.id, b.engine.found[task.container_name].id)
        assert b.overlay.clients == {task.id: (["10.77.1.7", "10.78.1.9"], [NET.id, other_net.id])}


async def test_a_renamed_container_is_reported_with_its_new_name(tmp_path: Path) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        b.engine.found["mine"] = msgspec.structs.replace(b.engine.found["mine"], name="yours")
        b.worker.engine_event(EngineEvent("", "rename", b.engine.found["mine"].id))

        def told() -> str:
            seen = b.worker.statuses[place.id].container_status
            return seen.name if seen is not None else ""

        await until(lambda: told() == "yours", "the new name to be told")


async def test_a_container_is_reported_as_stopped_until_it_runs_again(tmp_path: Path) -> None:
    place = an_attachment()
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        make(b)
        await b.reaches(place, S.RUNNING, passing=False)
        for action, running in (("die", False), ("start", True)):
            b.engine.found["mine"] = msgspec.structs.replace(b.engine.found["mine"], started=True, running=running)
            b.worker.engine_event(EngineEvent("", action, b.engine.found["mine"].id))
            await until(lambda r=running: b.worker.statuses[place.id].is_stopped != r, f"the report of {action}")
