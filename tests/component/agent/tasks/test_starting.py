"""Health checks, templates, mounts and registries in the agent's task managers, with a fake engine."""

import threading
from pathlib import Path

import msgspec
import pytest
from support.agents import RememberingOverlay, a_network, a_secret, a_task, until, using
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, bench, wanted

from pyswarm.agent.tasks import binds
from pyswarm.agent.tasks.manager import DEFER_S
from pyswarm.common.types import FileTarget, PortConfig, RegistryAuth
from pyswarm.common.types.container import BindOptions, DNSConfig, Mount


def engine_of(health: str) -> FakeEngine:
    engine = FakeEngine()
    engine.health["web.1"] = health
    return engine


async def test_a_task_runs_once_it_is_healthy(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("starting"), assigned=[task]) as b:
        await b.reaches(task, S.STARTING)
        await until(lambda: b.engine.found[task.container_name].running, "the container to run")
        await b.clock.advance(60)
        assert b.state(task) is S.STARTING
        assert b.engine.count("start") == 1
        b.engine.becomes(task.container_name, "healthy")
        await b.reaches(task, S.RUNNING, passing=False)


async def test_a_task_gets_no_connections_before_it_is_healthy(tmp_path: Path) -> None:
    ingress = a_network("ingress", ingress=True)
    port = PortConfig(target_port=80, published_port=8080)
    task = msgspec.structs.replace(
        a_task(NODE, networks=[(ingress, 5)]), ports=(port,), mesh_network_id=ingress.id
    )
    engine, overlay = engine_of("starting"), RememberingOverlay()
    engine.egress_addr = "172.18.0.2"
    async with bench(tmp_path, engine, overlay=overlay, assigned=[ingress, task]) as b:
        await until(lambda: task.id in overlay.clients and b.state(task) is S.STARTING, "the task to start")
        await b.clock.advance(20)
        assert not overlay.ways_in
        overlay.on_let_in = lambda: states.append(b.state(task))
        states: list[S | None] = []
        b.engine.becomes(task.container_name, "healthy")
        await b.reaches(task, S.RUNNING)
        assert overlay.ways_in == {task.id: "172.18.0.2"}
        assert states == [S.STARTING]


async def test_a_container_that_became_healthy_is_noticed_even_without_an_event(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("starting"), assigned=[task]) as b:
        await until(lambda: b.engine.count("start") == 1, "the start")
        await b.clock.advance(1)
        name = task.container_name
        b.engine.found[name] = msgspec.structs.replace(b.engine.found[name], health="healthy")
        await b.reaches(task, S.RUNNING)


async def test_a_restarted_agent_still_waits_for_a_task_to_become_healthy(tmp_path: Path) -> None:
    task = a_task(NODE)
    engine = engine_of("starting")
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.STARTING)
        await until(lambda: engine.found[task.container_name].running, "the container to run")
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.clock.advance(20)
        assert b.state(task) is S.STARTING
        assert engine.count("start") == 1
        engine.becomes(task.container_name, "healthy")
        await b.reaches(task, S.RUNNING)


async def test_an_unhealthy_task_is_stopped_when_the_managers_say_so_and_has_dockers_error(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("healthy"), assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.becomes(task.container_name, "unhealthy")
        await until(lambda: b.worker.statuses[task.id].is_out_of_service, "the report")
        await b.clock.advance(DEFER_S - 1)
        assert b.engine.found[task.container_name].running
        await b.worker.incremental([wanted(task, S.SHUTDOWN)])
        await b.reaches(task, S.FAILED, passing=False)
        assert b.err(task) == "task: non-zero exit (143): dockerexec: unhealthy container"
        assert not b.engine.found[task.container_name].running


async def test_an_unhealthy_task_fails_with_what_the_check_printed_before_the_stop(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("healthy"), assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.becomes(task.container_name, "unhealthy", "HTTP 500")
        await until(lambda: b.worker.statuses[task.id].is_out_of_service, "the report")
        await b.worker.incremental([wanted(task, S.SHUTDOWN)])
        await b.reaches(task, S.FAILED, passing=False)
        assert b.err(task).endswith('dockerexec: unhealthy container: the health check printed "HTTP 500"')


async def test_an_unhealthy_task_is_stopped_after_a_while_even_without_managers(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("healthy"), assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.becomes(task.container_name, "unhealthy")
        await until(lambda: b.worker.statuses[task.id].is_out_of_service, "the report")
        await b.clock.advance(DEFER_S / 2)
        b.engine.becomes(task.container_name, "healthy")
        await b.worker.incremental([task])
        await b.clock.advance(DEFER_S / 2 - 1)
        assert b.state(task) is S.RUNNING
        await b.clock.advance(1)
        await b.reaches(task, S.FAILED, passing=False)
        assert b.err(task).endswith("dockerexec: unhealthy container")


async def test_a_task_that_never_becomes_healthy_fails(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("starting"), assigned=[task]) as b:
        await until(lambda: b.engine.count("start") == 1, "the start")
        b.engine.becomes(task.container_name, "unhealthy")
        await b.reaches(task, S.FAILED)
        assert "dockerexec: unhealthy container" in b.err(task)


async def test_a_task_told_to_end_while_it_starts_is_shut_down(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, engine_of("starting"), assigned=[task]) as b:
        await until(lambda: b.engine.count("start") == 1, "the start")
        await b.worker.incremental([wanted(task, S.SHUTDOWN)])
        await b.reaches(task, S.SHUTDOWN)
        assert not b.engine.found[task.container_name].running


async def test_a_job_is_complete_and_its_container_stays(tmp_path: Path) -> None:
    task = a_task(NODE, desired=S.COMPLETE)
    async with bench(tmp_path, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.exit(task.container_name)
        await b.reaches(task, S.COMPLETE)
        await b.clock.advance(60)
        assert b.state(task) is S.COMPLETE
        assert task.container_name in b.engine.found


async def test_templates_are_filled_in_before_the_container_is_made(tmp_path: Path) -> None:
    task = a_task(NODE, hostname="{{.Service.Name}}-{{.Task.Slot}}", env=("H={{.Node.Hostname}}",))
    broken = a_task(NODE, hostname="{{.Nope}}", slot=2)
    async with bench(tmp_path, assigned=[task, broken]) as b:
        await b.reaches(task, S.RUNNING)
        made = b.engine.created[task.container_name].spec.container_spec
        assert (made.hostname, made.env) == ("web-1", ("H=h1",))
        await b.reaches(broken, S.REJECTED)
        said = b.err(broken)
        assert said.startswith("invalid template {{.Nope}} in the host name: can't evaluate field Nope")
        assert "there are .Service.ID" in said


async def test_a_bind_mount_needs_its_source_or_has_it_made(tmp_path: Path) -> None:
    there, made = tmp_path / "there", tmp_path / "made" / "deep"
    there.touch()
    mounts = (
        Mount(type="bind", source=str(there), target="/a"),
        Mount(type="bind", source=str(made), target="/b", bind_options=BindOptions(create_mountpoint=True)),
        Mount(type="volume", source="v", target="/c"),
    )
    task = a_task(NODE, mounts=mounts)
    missing = a_task(NODE, slot=2, mounts=(Mount(type="bind", source="/no/such", target="/a"),))
    below = str(there / "x")
    impossible = a_task(
        NODE,
        slot=3,
        mounts=(Mount(type="bind", source=below, target="/b", bind_options=BindOptions(create_mountpoint=True)),),
    )
    async with bench(tmp_path / "agent", assigned=[task, missing, impossible]) as b:
        await b.reaches(task, S.RUNNING)
        assert made.is_dir()
        await b.reaches(missing, S.REJECTED)
        assert b.err(missing) == "invalid bind mount source, source path not found: /no/such"
        await b.reaches(impossible, S.REJECTED)
        assert b.err(impossible) == f"cannot make the bind mount source {below}: Not a directory"


async def test_a_bind_mount_source_that_does_not_answer_keeps_no_other_task_waiting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on a network file system whose server is gone."""
    back = threading.Event()
    monkeypatch.setattr(binds, "_exists", lambda _path: back.wait())
    monkeypatch.setattr(binds, "STAT_TIMEOUT_S", 0.1)
    mounts = (Mount(type="bind", source="/shared", target="/a"),)
    # More than there are threads for other work.
    waiting = [a_task(NODE, slot=slot, mounts=mounts) for slot in range(1, 40)]
    secret = a_secret()
    other = a_task(NODE, slot=40, **using((secret, FileTarget(name="tok"))))
    async with bench(tmp_path, assigned=[secret, *waiting, other]) as b:
        try:
            await b.reaches(other, S.RUNNING)
            for task in waiting:
                await b.reaches(task, S.REJECTED)
                assert b.err(task) == "the bind mount source /shared does not answer"
            assert [thread.name for thread in threading.enumerate()].count("bind-source") == 1
        finally:
            back.set()


async def test_an_image_is_pulled_with_the_credentials_that_came_with_the_task(tmp_path: Path) -> None:
    auth = RegistryAuth(value="c2VjcmV0")
    task = msgspec.structs.replace(a_task(NODE), pull_auth=auth)
    engine = FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
    assert engine.shown_to_registry == [auth]


async def test_a_containers_own_name_servers_are_passed_to_the_overlay(tmp_path: Path) -> None:
    network = a_network()
    task = a_task(NODE, networks=[(network, 5)], dns_config=DNSConfig(nameservers=("9.9.9.9",)))
    overlay = RememberingOverlay()
    async with bench(tmp_path, overlay=overlay, assigned=[network, task]) as b:
        await b.reaches(task, S.RUNNING)
        assert overlay.upstreams == {task.id: ("9.9.9.9",)}
