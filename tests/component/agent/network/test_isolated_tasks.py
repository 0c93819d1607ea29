"""What the agent tells the overlay about isolated networks, and that no container starts without their filter."""

import asyncio
from pathlib import Path

from msgspec.structs import replace
from support.agents import RememberingOverlay, a_network, a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, bench

from pyswarm.agent.tasks.assignments import RemovedObject
from pyswarm.agent.tasks.attachments import RETRY_S
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types import NetworkAttachmentSpec, TaskSpec
from pyswarm.common.types.network import NetworkIsolation

OPEN = a_network()
ISOLATED = replace(OPEN, isolation=NetworkIsolation(IsolationMode.ON))


async def test_running_tasks_become_members_and_stay_so_while_the_engine_is_silent(tmp_path: Path) -> None:
    task, engine = replace(a_task(NODE, networks=[(OPEN, 5)]), service_labels={STACK_LABEL: "shop"}), FakeEngine()
    async with bench(tmp_path, engine, assigned=[OPEN, task]) as node:
        await node.reaches(task, S.RUNNING)
        assert not node.overlay.isolation[OPEN.id].members
        await node.worker.incremental([ISOLATED])
        (member,) = node.overlay.isolation[OPEN.id].members
        assert (member.task_id, member.addr, member.stack) == (task.id, "10.77.1.5", "shop")
        assert member.pid == engine.found[task.container_name].pid != 0
    async with bench(tmp_path, engine) as node:
        assert [restored.pid for restored in node.overlay.isolation[OPEN.id].members] == [member.pid]


async def test_a_network_is_filtered_until_its_last_container_has_ended(tmp_path: Path) -> None:
    task = a_task(NODE, networks=[(OPEN, 5)])
    async with bench(tmp_path, assigned=[ISOLATED, task]) as node:
        await node.reaches(task, S.RUNNING)
        await node.worker.incremental([RemovedObject("network", OPEN.id)])
        assert node.overlay.isolation[OPEN.id].members
        await node.worker.incremental([RemovedObject("task", task.id)])
        await node.reaches(task, None)
        assert not node.overlay.isolation


async def test_no_container_starts_before_its_network_is_filtered(tmp_path: Path) -> None:
    task, overlay = a_task(NODE, networks=[(OPEN, 5)]), RememberingOverlay()
    spec = TaskSpec(network_attachment_spec=NetworkAttachmentSpec(names=("mine",)))
    place = replace(a_task(NODE, networks=[(OPEN, 9)]), service_id="", service_name="", slot=0, spec=spec)
    overlay.isolation_error = "nftables refused"
    async with bench(tmp_path, overlay=overlay, assigned=[ISOLATED, task, place]) as node:
        attaching = asyncio.ensure_future(node.worker.attached(place.id))
        await until(lambda: len(overlay.isolation[OPEN.id].members) == 2, "both are about to start")
        await node.clock.advance(RETRY_S)
        assert (node.engine.count("start"), attaching.done()) == (0, False)
        overlay.isolation_error = ""
        await node.reaches(task, S.RUNNING)
        await node.clock.advance(RETRY_S)
        await attaching
