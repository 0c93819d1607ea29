"""How agents and leader exchange MAC addresses of containers, which engines may choose themselves."""

from pathlib import Path

import msgspec
from support.agents import a_network, a_task
from support.worker_bench import NODE, S, WorkerBench, bench

from pyswarm.agent.engine import EngineEvent
from pyswarm.agent.tasks.reports import TaskReport
from pyswarm.common.types import NetworkAttachmentSpec, Task, TaskSpec

NET = a_network()
PLANNED, RANDOM, OTHER = "02:42:0a:4d:01:05", "6e:1f:00:12:34:56", "6e:1f:00:12:34:57"


def told(b: WorkerBench, task: Task) -> TaskReport | None:
    """Takes the report of a task that waits to be sent."""
    batch = b.reports.batch()
    b.reports.acknowledged(batch)
    return dict(batch).get(task.id)


def stored(task: Task, mac: str) -> Task:
    """The task as the leader sends it once it has stored a MAC address."""
    return msgspec.structs.replace(task, networks=(msgspec.structs.replace(task.networks[0], mac=mac),))


async def test_a_mac_address_that_the_engine_chose_is_reported(tmp_path: Path) -> None:
    task = a_task(NODE, networks=[(NET, 5)])
    async with bench(tmp_path) as b:
        b.engine.macs = {NET.spec.name: RANDOM, "docker_gwbridge": OTHER}
        await b.worker.complete([NET, task])
        await b.reaches(task, S.RUNNING)
        report = told(b, task)
        assert report is not None
        assert (report.status.state, report.macs) == (S.RUNNING, {NET.id: RANDOM})
        await b.worker.incremental([stored(task, RANDOM)])
        again = told(b, task)
        assert again is None or again.macs == {}, "the leader has it"
        # A new leader that never got the address does this too, or one of a release that ignores it.
        await b.worker.complete([NET, task])
        report = told(b, task)
        assert report is not None
        assert report.macs == {NET.id: RANDOM}


async def test_a_mac_address_that_the_leader_planned_is_not_reported(tmp_path: Path) -> None:
    task = a_task(NODE, networks=[(NET, 5)])
    async with bench(tmp_path) as b:
        b.engine.macs = {NET.spec.name: PLANNED}
        await b.worker.complete([NET, task])
        await b.reaches(task, S.RUNNING)
        report = told(b, task)
        assert report is not None
        assert report.macs == {}


async def test_a_new_mac_address_of_a_users_container_is_reported_at_each_start(tmp_path: Path) -> None:
    spec = TaskSpec(network_attachment_spec=NetworkAttachmentSpec(names=("mine",)))
    place = msgspec.structs.replace(a_task(NODE, networks=[(NET, 5)]), service_id="", service_name="", spec=spec)
    async with bench(tmp_path, assigned=[NET, place]) as b:
        await b.worker.attached(place.id)
        b.engine.add("mine", "", "")
        b.engine.places[NET.spec.name, "10.77.1.5"] = "mine"

        async def starts_with(mac: str) -> TaskReport | None:
            b.engine.macs = {NET.spec.name: mac}
            await b.engine.start("mine")
            b.worker.engine_event(EngineEvent("", "start", b.engine.found["mine"].id))
            await b.reaches(place, S.RUNNING)
            await b.clock.advance(1)
            return told(b, place)

        for mac in (RANDOM, OTHER):
            report = await starts_with(mac)
            assert report is not None
            assert report.macs == {NET.id: mac}
            await b.worker.incremental([stored(place, mac)])
            told(b, place)
        report = await starts_with(PLANNED)
        assert report is not None
        assert report.macs == {NET.id: PLANNED}, "an engine that follows the address, after one that did not"
        b.engine.exit("mine")
        await b.clock.advance(1)
        assert told(b, place) is None, "one that is stopped has none"
