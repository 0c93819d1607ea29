"""The agent mounts a single file of a volume for an engine that cannot: on a real engine and real file systems."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.sized_volumes import volume_store

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.single_files import SingleFiles
from pyswarm.common.docker.labels import SOURCE_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Task, TaskSpec
from pyswarm.common.types.container import ContainerSpec, Mount, VolumeOptions
from pyswarm.common.volumes.settings import BTRFS, MIB

pytestmark = pytest.mark.integration_docker

OPTIONS = VolumeOptions(labels={SOURCE_LABEL: "./state"}, subpath="state")
MOUNT = Mount(type="volume", source="data", target="/state", volume_options=OPTIONS)
TASK = Task(id="t", spec=TaskSpec(container_spec=ContainerSpec(mounts=(MOUNT,))))


@pytest.fixture
async def volumes(engine: DockerEngine, tmp_path: Path) -> AsyncIterator[HostVolumes]:
    async with volume_store(tmp_path / "volumes") as store:
        await store.create("data", 256 * MIB, BTRFS, {})
        made = HostVolumes(engine, store)
        yield made
        SingleFiles(made).sweep()


def mount_point(files: SingleFiles) -> Path:
    whole, bound = files.for_older_engine(TASK).spec.container_spec.mounts
    assert (whole.source, whole.volume_options and whole.volume_options.subpath) == ("data", "")
    assert (bound.type, bound.target) == ("bind", "/state")
    return Path(bound.source)


async def test_the_mount_point_is_the_volumes_file_until_the_task_ends(volumes: HostVolumes) -> None:
    files, file = SingleFiles(volumes), await volumes.directory("data") / "state"
    for end in (lambda: files.release(TASK), lambda: files.sweep({"other"})):
        point = mount_point(files)
        await files.provide(TASK)
        files.sweep({TASK.id})
        assert await asyncio.to_thread(point.samefile, file)
        end()
        assert not await asyncio.to_thread(point.exists)
        assert file.exists()


async def test_a_link_in_the_files_place_is_not_followed(volumes: HostVolumes, tmp_path: Path) -> None:
    files, other = SingleFiles(volumes), tmp_path / "other"
    other.write_text("of the host")
    (await volumes.directory("data") / "state").symlink_to(other)
    point = mount_point(files)
    with pytest.raises(FailedPrecondition, match="it is not a regular file"):
        await files.provide(TASK)
    assert await asyncio.to_thread(point.read_text) == ""
