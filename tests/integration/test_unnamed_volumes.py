"""On a real engine: a task outside Compose projects takes over the anonymous volumes of the task before it."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.dockerd import Dockerd
from support.trash_host import TrashHost, trash_host

from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Mount, Task
from pyswarm.common.types.task import UnnamedVolumes

pytestmark = pytest.mark.integration_docker

#: What each image has in its ``VOLUME``.
_CONTENTS = {"empty": "true", "folders": "mkdir -p /data/a/b", "files": "mkdir /data/a; echo code > /data/a/f"}
_APPEND = "echo row >> /data/rows; cat /data/rows"
_INSIDE = Mount(type="bind", source="/etc/passwd", target="/data/conf/users", read_only=True)


@pytest.fixture
async def host(dockerd: Dockerd, tmp_path: Path) -> AsyncIterator[TrashHost]:
    for image, command in _CONTENTS.items():
        dockerd.docker("run", "--network=none", "--name=source", "busybox", "sh", "-c", f"mkdir /data; {command}")
        dockerd.docker("commit", "--change", "VOLUME /data", "source", image)
        dockerd.docker("rm", "source")
    with contextlib.ExitStack() as stack:
        stack.callback(dockerd.docker, "rmi", "--force", *_CONTENTS)
        async with trash_host(dockerd, tmp_path) as host:
            # Earlier tests on the shared engine may have left entries in its trash.
            await host.volumes.purge([entry.id for entry in await host.volumes.deleted()])
            yield host


async def run(host: TrashHost, holder: Task | None, image: str, command: str, *mounts: Mount) -> tuple[Task, int]:
    """Runs a task to its end as the agent does. Returns it as the managers note it, and its lines of output."""
    task = a_task("n" * 25, ("sh", "-c", command), image=f"{image}:latest", mounts=mounts)
    volumes, name = ImageVolumes(host.engine, SystemClock(), task, {}), task.container_name
    await host.engine.create(task, [], egress=False)
    if holder is not None and await volumes.take_over(holder):
        await host.engine.remove(name, with_volumes=True)
        await host.engine.create(await volumes.mounted(task, None), [], egress=False)
        assert not await ImageVolumes(host.engine, SystemClock(), task, {}).take_over(holder), "after a restart"
    await host.engine.start(name)
    host.docker("wait", name)
    await volumes.scan(await host.engine.inspect(name))
    noted = replace(task, unnamed_volumes=UnnamedVolumes(names=volumes.written))
    return noted, len(host.docker("logs", name).split())


async def remove(host: TrashHost, task: Task) -> None:
    volumes = ImageVolumes(host.engine, SystemClock(), task, {})
    await volumes.remove_container(task, TaskVolumes(host.engine, host.volumes))


@pytest.mark.parametrize(
    ("image", "mounts", "is_kept"),
    [
        ("folders", (), True),
        ("files", (), False),
        ("empty", (_INSIDE,), True),
        ("folders", (_INSIDE,), False),
        ("folders", (Mount(type="volume", target="/data"),), True),
    ],
    ids=["new-image", "files", "same-image-around-a-mount", "new-image-around-a-mount", "anonymous-mount"],
)
async def test_a_task_gets_the_former_volume_unless_that_would_hide_files_of_its_image(
    host: TrashHost, image: str, mounts: tuple[Mount, ...], is_kept: bool
) -> None:
    first, _ = await run(host, None, "empty", _APPEND, *mounts)
    second, rows = await run(host, first, image, _APPEND, *mounts)
    assert (rows, first.unnamed_volumes == second.unnamed_volumes) == (1 + is_kept, is_kept)


async def test_a_volume_goes_into_the_trash_with_its_last_container_even_if_that_has_only_read_it(
    host: TrashHost,
) -> None:
    before = {volume.name for volume in await host.engine.volumes()}
    first, _ = await run(host, None, "empty", "echo precious > /data/row")
    second, _ = await run(host, first, "empty", "cat /data/row")
    await remove(host, first)
    assert not await host.deleted()
    await remove(host, second)
    (trashed,) = await host.volumes.deleted()
    assert (trashed.display_name, {volume.name for volume in await host.engine.volumes()}) == (
        "web: /data",
        before,
    )
    await host.undelete()
    assert host.row_in_container(trashed.name) == "precious"
