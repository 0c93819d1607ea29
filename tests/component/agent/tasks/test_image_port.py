"""An agent reports the port of a task's image where a domain needs it, with a fake engine."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, WorkerBench, bench

from pyswarm.agent.engine.endpoints import exposed_tcp_ports
from pyswarm.common.types import Task


def reported(b: WorkerBench, task: Task) -> int:
    return dict(b.reports.batch())[task.id].status.image_port


@pytest.mark.parametrize(("exposed", "port"), [([8000], 8000), ([], 80), ([443, 8000], 80)])
async def test_the_only_exposed_port_or_else_80(tmp_path: Path, exposed: list[int], port: int) -> None:
    task, engine = replace(a_task(NODE), domain_port=0, forbidden_image_ports=(22,)), FakeEngine()
    engine.exposed = exposed
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.STARTING)  # it runs only once it listens there
        assert reported(b, task) == port
        assert engine.count("image-ports") == 1


@pytest.mark.parametrize("exposed", [[22], []])
async def test_a_task_whose_port_is_forbidden_never_starts(tmp_path: Path, exposed: list[int]) -> None:
    task, engine = replace(a_task(NODE), domain_port=0, forbidden_image_ports=(22, 80)), FakeEngine()
    engine.exposed = exposed
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.REJECTED)
        status = dict(b.reports.batch())[task.id].status
        assert "127.0.0.1" in status.err
        assert "pyswarm.ports.allow" in status.err
        assert (status.image_port, engine.count("start")) == (0, 0)


async def test_a_running_task_reports_it_once_its_service_gets_a_domain(tmp_path: Path) -> None:
    task, engine = a_task(NODE), FakeEngine()
    engine.exposed = [8000]
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        assert reported(b, task) == 0
        await b.worker.complete([replace(task, domain_port=0)])
        await until(lambda: reported(b, task) == 8000, "the report")


def test_only_valid_tcp_ports_of_an_image_count() -> None:
    exposed = ["8000/tcp", "8000", "81/TCP", "53/udp", "0/tcp", "65536/tcp", "9" * 5000, "http"]
    assert exposed_tcp_ports(exposed) == [81, 8000]
