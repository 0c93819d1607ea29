"""Copies that are set aside outlast the prune of a real engine, and stay usable under their names."""

import itertools
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.dockerd import Dockerd, real_engine
from support.sized_volumes import sized_spec
from support.trash_host import TrashHost, trash_host
from support.worker_bench import NOBODY

from pyswarm.agent.volumes.conversion import Conversions
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local.deletion_plan import Why
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.agent.volumes.moves.mover import Mover, staging_name
from pyswarm.agent.volumes.replacement import Replacements
from pyswarm.common.docker.labels import RESTORE_LABEL, VOLUME_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system.programs import run_program
from pyswarm.common.types import Task, VolumePrune
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.move import MovedVolume
from pyswarm.common.types.operation import JobOrder
from pyswarm.common.types.replacement import Swap
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import MIB

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]

both_kinds = pytest.mark.parametrize("size_bytes", [0, 256 * MIB], ids=["plain", "sized"])
UNSENT = SetAside(reason=SetAsideReason.UNSENT, operation_id="failover", uid="u", name="data")
REPLACED = SetAside(reason=SetAsideReason.REPLACED, operation_id="restore", uid="u", name="data")


@pytest.fixture(scope="module")
def dockerd() -> Iterator[Dockerd]:
    with real_engine() as dockerd:
        yield dockerd


@pytest.fixture
async def host(dockerd: Dockerd, tmp_path: Path) -> AsyncIterator[TrashHost]:
    async with trash_host(dockerd, tmp_path) as made:
        yield made


async def _job(host: TrashHost, action: str, body: object) -> Any:
    """Runs a job that has to succeed, and returns its result."""
    jobs = Jobs(SystemClock(), lambda: NOBODY)
    Replacements(host.engine, host.volumes).register(jobs)
    Mover(host.engine, host.volumes, SystemClock()).register(jobs)
    Conversions(host.engine, host.volumes, jobs)
    order = JobOrder(key="op", action=action, body=msgspec.msgpack.encode(body))
    while not (status := await jobs.run(order)).ended:
        pass
    await jobs.stop()
    assert status.error == ""
    return msgspec.msgpack.decode(status.result) if status.result else None


async def _swap(host: TrashHost, swap: Swap) -> None:
    await _job(host, "replacement.swap", replace(swap, inode=await _job(host, "replacement.check", swap)))


def _remove_all_on_engine(host: TrashHost) -> None:
    """Does more than any prune: it removes every volume of the engine."""
    if names := host.docker("volume", "ls", "-q").split():
        host.docker("volume", "rm", *names)


async def _set_aside(host: TrashHost, size_bytes: int = 0) -> None:
    await host.make("data", "unsent", size_bytes)
    assert await host.set_aside("data", UNSENT) == "data-unsent"


@both_kinds
async def test_only_a_command_that_names_the_copy_deletes_it(host: TrashHost, size_bytes: int) -> None:
    await _set_aside(host, size_bytes)
    _remove_all_on_engine(host)
    assert await host.volumes.prune(VolumePrune()) == []
    with pytest.raises(FailedPrecondition, match="volume data-unsent is set aside"):
        await host.volumes.remove("data-unsent", why=Why.REDUNDANT)
    assert (await host.rows(), await host.marks()) == ({"data-unsent": "unsent"}, {"data-unsent": UNSENT})

    await host.volumes.remove("data-unsent")
    assert await host.rows() == {}
    await host.undelete()
    assert (host.row_in_container("data-unsent"), await host.marks()) == ("unsent", {"data-unsent": UNSENT})
    await host.volumes.remove("data-unsent", why=Why.PURGED)
    assert (await host.rows(), await host.deleted(), list(host.volumes.shelter.home.rglob("row"))) == ({}, [], [])


async def test_a_pointer_is_shown_as_an_ordinary_volume_and_made_again(host: TrashHost) -> None:
    await _set_aside(host)
    (volume,) = await host.volumes.all()
    assert (volume.options, host.row_in_container("data-unsent")) == ({}, "unsent")
    _remove_all_on_engine(host)
    host.docker("volume", "create", "data-unsent")
    await host.volumes.upkeep.check()
    assert host.row_in_container("data-unsent") == "unsent"

    _remove_all_on_engine(host)
    task = Task(id="t", spec=sized_spec("db", source="data-unsent").task_template)
    async with TaskVolumes(host.engine, host.volumes).provided(task):
        assert host.row_in_container("data-unsent") == "unsent"


async def test_a_volume_with_files_that_has_taken_the_pointers_name_stays(host: TrashHost) -> None:
    await _set_aside(host)
    _remove_all_on_engine(host)
    host.docker("volume", "create", "data-unsent")
    Path(host.engine.root_dir, "volumes/data-unsent/_data/row").write_text("other")
    await host.volumes.upkeep.check()
    assert host.row_in_container("data-unsent") == "other"
    (listed,) = await host.volumes.all()
    assert (listed.is_name_taken, VOLUME_LABEL in listed.labels) == (True, True)
    with pytest.raises(FailedPrecondition, match="'docker volume rm data-unsent' on the engine's own socket"):
        await host.volumes.remove("data-unsent")
    _remove_all_on_engine(host)
    await host.volumes.upkeep.check()
    assert (host.row_in_container("data-unsent"), await host.deleted()) == ("unsent", [])


@pytest.mark.parametrize("is_own_mount", [False, True], ids=["sheltered", "no-shelter"])
async def test_a_kill_at_any_step_keeps_one_marked_copy(host: TrashHost, is_own_mount: bool) -> None:
    await host.volumes.all()
    volumes_dir = Path(host.engine.root_dir, "volumes")
    if is_own_mount:
        await run_program("mount", "--bind", volumes_dir, volumes_dir)
    try:
        for step in itertools.count():
            await host.make("data", "unsent")
            is_killed = await host.is_killed_at(step, lambda: host.set_aside("data", UNSENT))
            await host.set_aside("data", UNSENT)
            assert (await host.rows(), await host.marks()) == ({"data-unsent": "unsent"}, {"data-unsent": UNSENT})
            assert (await host.deleted(), host.volumes.shelter.has("data-unsent")) == ([], not is_own_mount)
            assert [volume.is_unsheltered for volume in await host.volumes.all()] == [is_own_mount]
            await host.clear()
            if not is_killed:
                break
    finally:
        if is_own_mount:
            await run_program("umount", volumes_dir)
    assert step >= 4


@both_kinds
async def test_a_swap_marks_the_data_that_it_replaces(host: TrashHost, size_bytes: int) -> None:
    await _set_aside(host, size_bytes)
    await host.make("data", "current", size_bytes)
    swap = Swap(name="data", is_sized=bool(size_bytes), set_aside=REPLACED)
    await _swap(host, replace(swap, incoming="data-unsent", kept="data-unsent"))
    assert await host.marks() == {"data": None, "data-unsent": REPLACED}

    files = await host.volumes.create("new", VolumeSettings(size_bytes=size_bytes), {}, is_incoming=True)
    (files / "row").write_text("restored")
    if size_bytes:
        await host.volumes.store.set_complete("new")
    assert await host.volumes.prune(VolumePrune(keep=("data",))) == []
    await _swap(host, replace(swap, incoming="new", kept="old"))
    assert host.row_in_container("data") == "restored"
    await host.volumes.remove("data")
    _remove_all_on_engine(host)
    assert await host.rows() == {"data-unsent": "current", "old": "unsent"}
    assert await host.marks() == {"data-unsent": REPLACED, "old": REPLACED}


async def test_a_copy_keeps_its_mark_when_it_moves_or_gets_a_size(host: TrashHost) -> None:
    await _set_aside(host)
    (measured,) = await _job(host, "move.measure", [MovedVolume(name="data-unsent")])
    await _job(host, "move.remove", [measured])
    assert (await host.rows(), await host.deleted()) == ({}, ["data-unsent"])

    await _job(host, "move.prepare", [measured])
    (await host.volumes.directory(staging_name("data-unsent")) / "row").write_text("moved")
    assert await host.volumes.prune(VolumePrune()) == []
    for action, body in [("move.install", measured)] * 2 + [("move.discard", [measured])]:
        await _job(host, action, body)
    _remove_all_on_engine(host)
    for step in ("prepare", "copy", "switch"):
        await _job(host, f"conversion.{step}", VolumeConversion(name="data-unsent", size_bytes=256 * MIB))
    assert (host.row_in_container("data-unsent"), await host.marks()) == ("moved", {"data-unsent": UNSENT})


async def test_what_an_earlier_release_has_left_is_marked_and_sheltered(host: TrashHost) -> None:
    labels_by_name = {
        "a-unsent": {"com.pyswarm.unsent": "u/2"},
        "b-unsent-2": {"com.pyswarm.unsent": "v/1"},
        "a-replaced-20250131-235959": {RESTORE_LABEL: "op"},
        "a.pyswarm-restore": {RESTORE_LABEL: "op"},
        "mail-unsent": {},
        "mine-replaced-20250131-235959": {},
    }
    for name, labels in labels_by_name.items():
        Path((await host.engine.create_volume(name, {}, labels)).mountpoint, "row").write_text(name)
    await host.make("c-standby", "c-standby", 256 * MIB)
    record = host.volumes.store.paths("c-standby").record
    record.write_text(json.dumps(json.loads(record.read_text()) | {"is_salvaged": True}))
    user = host.docker("run", "-d", "--network=none", "-v", "b-unsent-2:/d", "busybox:latest", "sleep", "600")
    host.restart()

    gone = await host.volumes.prune(VolumePrune())
    assert sorted(volume.name for volume in gone) == ["mail-unsent", "mine-replaced-20250131-235959"]
    marks = {
        name: mark and (mark.reason.value, mark.name, mark.uid) for name, mark in (await host.marks()).items()
    }
    assert marks == {
        "a-unsent": ("unsent", "a", "u"),
        "b-unsent-2": ("unsent", "b", "v"),
        "a-replaced-20250131-235959": ("replaced", "a", ""),
        "a.pyswarm-restore": None,
        "c-standby": ("standby", "c", ""),
    }
    await host.volumes.upkeep.check()
    assert host.volumes.shelter.names() == ["a-replaced-20250131-235959", "a-unsent"]
    assert host.docker("exec", user, "cat", "/d/row") == "b-unsent-2"
    host.docker("rm", "-f", user)
    await host.volumes.upkeep.check()
    _remove_all_on_engine(host)
    assert await host.rows() == {name: name for name, mark in marks.items() if mark}
