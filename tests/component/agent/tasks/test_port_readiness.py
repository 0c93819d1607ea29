"""A task is ready once it listens on its port. This process stands for its container."""

import asyncio
import os
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.deadline import Deadline
from support.fake_engine import FakeEngine
from support.virtual_clock import VirtualClock
from support.worker_bench import NODE, S, WorkerBench, bench

from pyswarm.agent.tasks.watches.port_readiness import OPTIONAL_TIMEOUT_S, AwaitedPorts, PortReadiness
from pyswarm.common.docker.labels import EXPOSE_LABEL, PROJECT_LABEL
from pyswarm.common.services.start_times import LISTEN_TIMEOUT_S
from pyswarm.common.types import DomainTarget, Task


def required(port: int) -> AwaitedPorts:
    return AwaitedPorts(required=frozenset({("tcp", port)}))


async def test_a_task_is_ready_once_it_listens() -> None:
    readiness = PortReadiness(Mock(), VirtualClock())
    with socket.socket() as server:
        server.bind(("", 0))
        port = server.getsockname()[1]
        assert await readiness.missing(os.getpid(), required(port)) == {("tcp", port)}
        server.listen()
        assert not await readiness.missing(os.getpid(), required(port))


async def test_a_task_that_listens_on_loopback_only_is_ready_after_the_timeout() -> None:
    clock = VirtualClock()
    readiness = PortReadiness(Mock(), clock)
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        assert await readiness.missing(os.getpid(), required(port)) == {("tcp", port)}
        await clock.advance(LISTEN_TIMEOUT_S)
        assert not await readiness.missing(os.getpid(), required(port))


async def test_the_wait_of_a_release_that_must_listen_has_no_timeout() -> None:
    clock = VirtualClock()
    readiness = PortReadiness(Mock(), clock)
    with socket.create_server(("127.0.0.1", 0)) as server:
        ports = AwaitedPorts(any_of=frozenset({("tcp", server.getsockname()[1])}))
        assert await readiness.missing(os.getpid(), ports) == ports.any_of
        await clock.advance(LISTEN_TIMEOUT_S)
        assert await readiness.missing(os.getpid(), ports) == ports.any_of


async def test_a_task_waits_for_the_port_of_each_domain(tmp_path: Path) -> None:
    with socket.create_server(("", 0)) as first, socket.socket() as second:
        second.bind(("", 0))
        early, late = first.getsockname()[1], second.getsockname()[1]
        task = replace(
            a_task(NODE), domain_port=early, domain_target=DomainTarget(ports={"a.test": early, "b.test": late})
        )
        engine = FakeEngine()
        engine.pids = iter([os.getpid()])
        async with bench(tmp_path, engine, assigned=[task]) as b:
            await b.reaches(task, S.STARTING)
            await until(
                lambda: f"listen on port {late}" in dict(b.reports.batch())[task.id].status.message, "it waits"
            )
            second.listen()
            await b.reaches(task, S.RUNNING)


async def test_an_unused_port_is_waited_for_briefly_once_another_one_is_open() -> None:
    clock = VirtualClock()
    readiness = PortReadiness(Mock(), clock)
    with socket.socket() as unused, socket.socket(type=socket.SOCK_DGRAM) as server:
        unused.bind(("", 0))
        number = unused.getsockname()[1]
        ports = AwaitedPorts(optional=frozenset({("tcp", number), ("udp", number)}))
        assert await readiness.missing(os.getpid(), ports) == ports.optional
        await clock.advance(2 * OPTIONAL_TIMEOUT_S)
        server.bind(("", number))
        assert await readiness.missing(os.getpid(), ports) == {("tcp", number)}
        await clock.advance(OPTIONAL_TIMEOUT_S)
        assert not await readiness.missing(os.getpid(), ports)


async def test_only_a_task_that_takes_over_waits_for_an_exposed_port(tmp_path: Path) -> None:
    with socket.socket() as server:
        server.bind(("", 0))
        port = server.getsockname()[1]
        labels = {PROJECT_LABEL: "shop", EXPOSE_LABEL: str(port)}
        first = replace(a_task(NODE), service_labels=labels)
        second = replace(first, id="second", slot=2, reason="update")
        engine = FakeEngine()
        engine.pids = iter([os.getpid()] * 2)
        async with bench(tmp_path, engine, assigned=[first, second]) as b:
            await b.reaches(first, S.RUNNING)
            await b.reaches(second, S.STARTING)
            await until(lambda: f"port {port}" in dict(b.reports.batch())[second.id].status.message, "it waits")
            assert dict(b.reports.batch())[second.id].status.has_process
            server.listen()
            await b.reaches(second, S.RUNNING)


@pytest.mark.parametrize("health", ["", "healthy"])
async def test_a_task_that_must_listen_waits_beyond_the_timeout(tmp_path: Path, health: str) -> None:
    engine = FakeEngine()
    engine.pids, engine.health["web.1"] = iter([os.getpid()]), health
    with socket.create_server(("127.0.0.1", 0)) as on_loopback:
        port = on_loopback.getsockname()[1]
        labels = {PROJECT_LABEL: "shop", EXPOSE_LABEL: str(port)}
        task = replace(a_task(NODE), service_labels=labels, must_listen=True)
        async with bench(tmp_path, engine, assigned=[task]) as b:
            await b.reaches(task, S.STARTING)
            await until(lambda: "only on loopback" in b.worker.statuses[task.id].message, "it waits")
            await b.clock.advance(LISTEN_TIMEOUT_S)
            await b.worker.audit()
            await until(lambda: "does not listen" in b.worker.statuses[task.id].err, "it is overdue")
            on_loopback.close()
            with socket.create_server(("", port)):
                await b.reaches(task, S.RUNNING)
            assert dict(b.reports.batch())[task.id].status.has_listened


def exposing(*ports: int) -> Task:
    return replace(a_task(NODE), service_labels={PROJECT_LABEL: "shop", EXPOSE_LABEL: ",".join(map(str, ports))})


async def until_reported(b: WorkerBench, task: Task, *ports: int) -> None:
    """Waits until the agent reports exactly these open ports, while time passes."""
    deadline = Deadline(10)
    while (report := dict(b.reports.batch()).get(task.id)) is None or report.status.open_ports != tuple(
        sorted(ports)
    ):
        assert not deadline.is_over, f"the ports {ports} are not reported: {report}"
        await b.clock.advance(5)
        await asyncio.sleep(0.01)


async def test_a_task_reports_the_ports_that_it_opens_and_closes(tmp_path: Path) -> None:
    engine = FakeEngine()
    engine.pids = iter([os.getpid()])
    with socket.create_server(("", 0)) as first, socket.socket() as second:
        second.bind(("", 0))
        early, late = first.getsockname()[1], second.getsockname()[1]
        task = exposing(early, late)
        async with bench(tmp_path, engine, assigned=[task]) as b:
            await b.reaches(task, S.RUNNING)
            await until_reported(b, task, early)
            second.listen()
            await until_reported(b, task, early, late)
            first.close()
            await until_reported(b, task, late)


@pytest.mark.parametrize("health", ["", "healthy"])
@pytest.mark.parametrize("ending", ["it listens", "the old task stops"])
async def test_a_task_waits_for_each_inherited_port(tmp_path: Path, health: str, ending: str) -> None:
    engine = FakeEngine()
    engine.pids, engine.health["web.1"] = iter([os.getpid()]), health
    with socket.create_server(("", 0)) as metrics, socket.socket() as site:
        site.bind(("", 0))
        ports, no_longer_declared = (metrics.getsockname()[1], site.getsockname()[1]), 1
        task = replace(exposing(*ports), must_listen=True, inherited_ports=(no_longer_declared, *ports))
        async with bench(tmp_path, engine, assigned=[task]) as b:
            await b.reaches(task, S.STARTING)
            await until(lambda: f"port {ports[1]}" in b.worker.statuses[task.id].message, "it waits")
            await b.clock.advance(LISTEN_TIMEOUT_S)
            await b.worker.audit()
            await until(lambda: f"not listen on port {ports[1]}" in b.worker.statuses[task.id].err, "overdue")
            if ending == "it listens":
                site.listen()
            else:
                await b.worker.complete([replace(task, inherited_ports=())])
            await b.reaches(task, S.RUNNING)
