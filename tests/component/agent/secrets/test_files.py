"""Secrets and configs on a node: ready before the task needs them, gone when it has ended, and never on disk."""

import asyncio
from pathlib import Path

import msgspec
from support.agents import a_config, a_secret, a_task, an_agent, until, using
from support.dispatcher import FakeDispatcher, gone
from support.fake_engine import BlockedEngine, FakeEngine
from support.fake_folders import FakeFolders
from support.pki import Pki
from support.readable import content_of
from support.worker_bench import NODE, S, bench, wanted

from pyswarm.agent.agent import DATABASE
from pyswarm.agent.engine import FileMount
from pyswarm.agent.secrets.files import TaskFiles
from pyswarm.agent.tasks.assignments import RemovedObject
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.types import Config, ConfigSpec, FileTarget, NodeDescription
from pyswarm.common.types.container import Driver

PAYLOAD = b"hunter2\x00\xff"


async def test_files_are_in_place_before_the_container_and_gone_after_it(tmp_path: Path) -> None:
    secret, config = a_secret("tok", PAYLOAD), a_config("conf", b"x=1")
    files = using((secret, FileTarget(name="tok", uid="7", mode=0o400)), (config, FileTarget(name="/etc/conf")))
    task = a_task(NODE, **files)
    async with bench(tmp_path, assigned=[secret, config, task]) as b:
        await b.reaches(task, S.RUNNING)
        folder = f"/run/lab/files/{task.id}"
        assert b.engine.mounts[task.container_name] == [
            FileMount(f"{folder}/secrets/tok", "/run/secrets/tok"),
            FileMount(f"{folder}/single/1", "/etc/conf"),
        ]
        made = b.folders.found[task.id]
        assert {path: file.data for path, file in made.items()} == {"secrets/tok": PAYLOAD, "single/1": b"x=1"}
        assert (made["secrets/tok"].uid, made["secrets/tok"].gid, made["secrets/tok"].mode) == (7, 0, 0o400)
        assert b"hunter2" not in content_of(tmp_path)
        await b.worker.incremental([wanted(task, S.SHUTDOWN)])
        await b.reaches(task, S.SHUTDOWN)
        await until(lambda: not b.folders.found, "the folder to go, although its container stays")
        assert task.container_name in b.engine.found
    assert (tmp_path / DATABASE).exists()
    assert b"hunter2" not in content_of(tmp_path)


async def test_a_stopped_container_has_placeholders_until_it_is_removed(tmp_path: Path) -> None:
    secret, engine = a_secret(), FakeEngine()
    task = a_task(NODE, **using((secret, FileTarget(name="tok"))))
    ended, expected = wanted(task, S.SHUTDOWN), {task.id: ["secrets/tok"]}
    async with bench(tmp_path, engine, assigned=[secret, task]) as b:
        await b.reaches(task, S.RUNNING)
        await b.worker.incremental([ended])
        await until(lambda: b.folders.placeholders == expected, "the placeholders")
        await b.worker.audit()
        assert b.folders.placeholders == expected
    async with bench(tmp_path, engine, assigned=[ended]) as b:
        await until(lambda: b.folders.placeholders == expected, "the placeholders after a reboot")
        await b.worker.incremental([RemovedObject("task", task.id)])
        await until(lambda: not b.folders.names(), "the placeholders to go with the container")


async def test_tasks_without_files_get_no_folder(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[a_secret(), task]) as b:
        await b.reaches(task, S.RUNNING)
        assert b.folders.found == {}
        assert b.engine.mounts[task.container_name] == ()


async def test_a_missing_secret_rejects_the_task(tmp_path: Path) -> None:
    secret = a_secret("tok", PAYLOAD)
    task = a_task(NODE, **using((secret, FileTarget(name="tok"))))
    async with bench(tmp_path, assigned=[task]) as b:
        await b.reaches(task, S.REJECTED)
        assert b.err(task) == "secret tok is not available on this node"
        assert b.engine.count("create") == 0
        assert b.folders.found == {}


async def test_a_template_that_is_not_utf8_rejects_its_task_and_no_other(tmp_path: Path) -> None:
    spec = ConfigSpec(name="conf", data=b'{{ config "caf\xe9" }}', templating=Driver(name="golang"))
    config = msgspec.structs.replace(a_config(), spec=spec)
    task, later = a_task(NODE, **using((config, FileTarget(name="conf")))), a_task(NODE, slot=2)
    async with bench(tmp_path, assigned=[config, task]) as b:
        await b.reaches(task, S.REJECTED)
        assert "config target caf" in b.err(task)
        async with asyncio.timeout(5):  # what is assigned is stored first
            await b.worker.incremental([later])
        await b.reaches(later, S.RUNNING)


async def test_a_withdrawn_secret_is_not_available_to_later_tasks(tmp_path: Path) -> None:
    secret = a_secret("tok", PAYLOAD)
    first, second = (a_task(NODE, slot=slot, **using((secret, FileTarget(name="tok")))) for slot in (1, 2))
    async with bench(tmp_path, assigned=[secret, first]) as b:
        await b.reaches(first, S.RUNNING)
        await b.worker.incremental([RemovedObject("secret", secret.id)])
        assert first.id in b.folders.found, "what runs keeps its files"
        await b.worker.incremental([second])
        await b.reaches(second, S.REJECTED)


async def test_secrets_missing_from_a_full_set_of_assignments_are_forgotten(tmp_path: Path) -> None:
    secret, config = a_secret(), a_config()
    task = a_task(NODE, **using((secret, FileTarget(name="a")), (config, FileTarget(name="b"))))
    async with bench(tmp_path, assigned=[secret, config]) as b:
        await b.worker.complete([config, task])
        await b.reaches(task, S.REJECTED)
        assert b.err(task) == "secret tok is not available on this node"


async def test_a_task_with_secrets_is_rejected_if_its_host_cannot_mount_them(tmp_path: Path) -> None:
    secret = a_secret()
    task = a_task(NODE, **using((secret, FileTarget(name="tok"))))
    folders = FakeFolders()
    folders.failure = OSError(1, "Operation not permitted")
    async with bench(tmp_path, folders=folders, assigned=[secret, task]) as b:
        await b.reaches(task, S.REJECTED)
        assert b.err(task) == "cannot write secrets and configs: Operation not permitted"


async def test_after_a_restart_running_tasks_go_on_and_new_ones_wait_for_the_full_set(tmp_path: Path) -> None:
    secret = a_secret("tok", PAYLOAD)
    running, waiting = (a_task(NODE, slot=slot, **using((secret, FileTarget(name="tok")))) for slot in (1, 2))
    engine, folders = BlockedEngine(), FakeFolders()
    async with bench(tmp_path, engine, folders=folders, assigned=[secret, running]) as b:
        await b.reaches(running, S.RUNNING)
        engine.blocked.add("image")
        await b.worker.incremental([waiting])
        await b.reaches(waiting, S.PREPARING)
    engine.release()
    folders.found["left"] = {}
    async with bench(tmp_path, engine, folders=folders) as b:
        await until(lambda: b.health.up, "the engine to be seen")
        await b.clock.advance(60)
        assert (b.state(running), b.state(waiting)) == (S.RUNNING, S.PREPARING)
        assert set(folders.found) == {running.id, "left"}
        await b.worker.complete([secret, running, waiting])
        await b.reaches(waiting, S.RUNNING)
        assert set(folders.found) == {running.id, waiting.id}, "and what is nobody's was swept away"
        assert folders.builds == 2, "what was in place is not made again"


async def test_files_lost_before_the_start_are_made_again(tmp_path: Path) -> None:
    secret = a_secret("tok", PAYLOAD)
    task = a_task(NODE, desired=S.READY, **using((secret, FileTarget(name="tok"))))
    async with bench(tmp_path, assigned=[secret, task]) as b:
        await b.reaches(task, S.READY)
        b.folders.found.clear()  # as after a restart of the host
        await b.worker.incremental([wanted(task, S.RUNNING)])
        await b.reaches(task, S.RUNNING)
        assert b.folders.found[task.id]["secrets/tok"].data == PAYLOAD


async def test_a_container_that_should_not_run_keeps_its_files_while_it_does(tmp_path: Path) -> None:
    engine, folders = FakeEngine(), FakeFolders()
    engine.add("web.9.stray", "stray", NODE, running=True, started=True)
    folders.found["stray"] = {}
    engine_blocked = BlockedEngine("stop")
    engine_blocked.found, engine_blocked.node_of = engine.found, engine.node_of
    async with bench(tmp_path, engine_blocked, folders=folders, assigned=[]) as b:
        await asyncio.wait_for(engine_blocked.waiting.wait(), 5)
        assert "stray" in folders.found
        engine_blocked.release()
        await until(lambda: not engine_blocked.found, "the container to be removed")
        await b.worker.audit()
        assert folders.found == {}


async def test_the_files_of_a_task_that_is_not_started_yet_are_not_swept_away() -> None:
    folders, owner, secret = FakeFolders(), TaskGroupOwner("test"), a_secret()
    task = a_task(NODE, **using((secret, FileTarget(name="tok"))))
    files = TaskFiles(folders, owner)
    files.know(secret)
    files.use(task)
    await files.place(task, NodeDescription())
    await files.sweep()
    assert list(folders.found) == [task.id]
    files.release(task)
    await until(lambda: not folders.found, "the folder to go with its task")
    await owner.stop()


async def test_leaving_removes_files_whatever_uses_them(tmp_path: Path) -> None:
    secret = a_secret()
    task = a_task(NODE, **using((secret, FileTarget(name="tok"))))
    async with bench(tmp_path, assigned=[secret, task]) as b:
        await b.reaches(task, S.RUNNING)
        b.folders.found["left"] = {}
        await b.worker.remove_files()
        assert b.folders.found == {}


async def test_a_full_set_in_parts_takes_effect_once_all_parts_have_arrived(tmp_path: Path) -> None:
    secrets = [a_secret(f"s{n}", bytes([n])) for n in range(5)]
    task = a_task(NODE, **using(*((s, FileTarget(name=s.spec.name)) for s in secrets)))
    folders = FakeFolders()
    pki = Pki()
    async with FakeDispatcher(pki) as leader:
        leader.part_size, leader.parts_to_lose = 2, 1
        identity = pki.identity("worker")
        task = msgspec.structs.replace(task, node_id=identity.node_id)
        leader.objects = {item.id: item for item in (*secrets, task)}
        agent = an_agent(identity, [leader.addr], FakeEngine(), tmp_path, folders=folders)
        await agent.start()
        try:
            await leader.until((task, S.RUNNING))
            assert {path: f.data for path, f in folders.found[task.id].items()} == {
                f"secrets/s{n}": bytes([n]) for n in range(5)
            }
            assert leader.parts_to_lose == 0
            assert S.REJECTED not in {status.state for status in leader.statuses[task.id]}
            second = a_task(identity.node_id, slot=2, **using((secrets[0], FileTarget(name="x"))))
            leader.assign(gone(secrets[0]), items=[second])
            await leader.until((second, S.REJECTED))
        finally:
            await agent.leave([])
    assert folders.found == {}
    assert b"hunter2" not in content_of(tmp_path)


async def test_a_template_is_filled_in_for_each_task_which_is_rejected_if_that_fails(tmp_path: Path) -> None:
    def templated(text: bytes) -> Config:
        return msgspec.convert(
            {"ID": f"c{len(text)}", "Spec": {"Name": "conf", "Data": text, "Templating": {"Name": "golang"}}},
            Config,
        )

    right, wrong = templated(b"{{.Task.Slot}}"), templated(b"{{.Nope}}")
    first, second = (a_task(NODE, slot=slot, **using((right, FileTarget(name="/c")))) for slot in (1, 2))
    third = a_task(NODE, slot=3, **using((wrong, FileTarget(name="/c"))))
    async with bench(tmp_path, assigned=[right, wrong, first, second, third]) as b:
        await b.reaches(first, S.RUNNING)
        await b.reaches(second, S.RUNNING)
        made = [b.folders.found[task.id]["single/0"].data for task in (first, second)]
        assert made == [b"1", b"2"]
        await b.reaches(third, S.REJECTED)
        assert b.err(third).startswith(
            "the template in config conf cannot be filled in: can't evaluate field Nope"
        )
