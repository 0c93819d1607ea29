"""The volumes of a task's image, on a real engine."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.dockerd import Dockerd
from support.sized_volumes import plain_volumes
from support.trash_host import trash_host

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.common.docker.image_volumes import added_volumes, with_volumes
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Mount, Task

pytestmark = pytest.mark.integration_docker


@pytest.fixture
def task(dockerd: Dockerd) -> Iterator[Task]:
    """It writes to one of its image's two volumes, and ends. The image has files in the other one."""
    dockerd.docker("create", "--name", "source", "busybox:latest", "true")
    dockerd.docker("commit", "--change", "VOLUME /data/ /bin", "source", "with-volumes")
    dockerd.docker("rm", "source")
    made = a_task(new_id(), ("sh", "-c", "echo precious > /data/row"), image="with-volumes:latest")
    yield replace(made, service_labels={PROJECT_LABEL: "p", STACK_LABEL: "p"})
    dockerd.docker("rmi", "--force", "with-volumes")


@pytest.mark.parametrize("is_named", [True, False], ids=["named", "anonymous-as-in-0.3"])
async def test_only_the_volume_with_data_outlives_its_container(
    engine: DockerEngine, dockerd: Dockerd, task: Task, is_named: bool
) -> None:
    before = {volume.name for volume in await engine.volumes()}
    mounted = await ImageVolumes(engine, SystemClock(), task, {}).mounted(task, None) if is_named else task
    await engine.create(mounted, [], egress=False)
    await engine.start(task.container_name)
    dockerd.docker("wait", task.container_name)

    # As after a restart of the daemon, which has seen nothing of this.
    volumes = ImageVolumes(engine, SystemClock(), task, {})
    await volumes.remove_container(task, TaskVolumes(engine, plain_volumes(engine)))
    (left,) = (volume for volume in await engine.volumes() if volume.name not in before)
    assert volumes.written == {"/data": left.name}
    assert left.name.startswith("web-data.1.") is is_named
    assert (
        dockerd.docker("run", "--rm", f"--volume={left.name}:/d", "busybox:latest", "cat", "/d/row") == "precious"
    )
    await engine.remove_volume(left.name, force=False)


@pytest.mark.parametrize(
    ("env", "labels", "written", "rows"),
    [
        ((), {}, "/var/lib/mysql", ["precious"]),
        (("PGDATA=/data/pg",), {}, "/data", ["precious"]),  # in a VOLUME of the image
        ((), {}, "/data", ["precious"]),
        ((), {}, "/tmp", []),
        ((), {IMAGE_VOLUMES_LABEL: "cache"}, "/var/lib/mysql", []),
    ],
    ids=["mount", "image", "no-database", "unwritten", "cache"],
)
async def test_only_an_anonymous_volume_with_data_goes_into_the_trash(
    dockerd: Dockerd,
    tmp_path: Path,
    task: Task,
    env: tuple[str, ...],
    labels: dict[str, str],
    written: str,
    rows: list[str],
) -> None:
    named = "0123abcd" * 8
    mounts = (Mount(type="volume", target="/var/lib/mysql"), Mount(type="volume", source=named, target="/data/db"))
    command = ("sh", "-c", f"echo precious > {written}/row; echo kept > /data/db/row")
    container = replace(task.spec.container_spec, mounts=mounts, env=env, command=command, args=())
    task = replace(task, service_labels=labels, spec=replace(task.spec, container_spec=container))
    async with trash_host(dockerd, tmp_path) as host:
        # Earlier tests on the shared engine may have left entries in its trash.
        await host.volumes.purge([entry.id for entry in await host.volumes.deleted()])
        before = {volume.name for volume in await host.engine.volumes()}
        await host.engine.create(task, [], egress=False)
        await host.engine.start(task.container_name)
        dockerd.docker("wait", task.container_name)
        volumes = ImageVolumes(host.engine, SystemClock(), task, {})
        await volumes.remove_container(task, TaskVolumes(host.engine, host.volumes))
        assert {volume.name for volume in await host.engine.volumes()} - before == {named}
        parcels = [host.volumes.trash.parcel(entry.id) for entry in await host.volumes.deleted()]
        assert [parcel and parcel.record.is_left_by_task for parcel in parcels] == [True] * len(rows)
        deleted = await host.deleted()
        for name in deleted:
            await host.undelete(name)
        assert [host.row_in_container(name) for name in deleted] == rows


async def test_a_database_outside_a_project_reports_its_volume_which_stays_once_it_is_recorded(
    engine: DockerEngine, dockerd: Dockerd, task: Task
) -> None:
    command = ("sh", "-c", "echo precious > /data/row")
    container = replace(task.spec.container_spec, env=("PGDATA=/data/pg",), command=command, args=())
    task = replace(task, service_labels={}, spec=replace(task.spec, container_spec=container))
    before = {volume.name for volume in await engine.volumes()}
    volumes = ImageVolumes(engine, SystemClock(), task, {})
    await engine.create(await volumes.mounted(task, None), [], egress=False)
    await engine.start(task.container_name)
    dockerd.docker("wait", task.container_name)
    await volumes.scan(await engine.inspect(task.container_name))

    recorded = with_volumes(task, volumes.written)
    await volumes.remove_container(recorded, TaskVolumes(engine, plain_volumes(engine)))
    (left,) = {volume.name for volume in await engine.volumes()} - before
    assert volumes.written == {"/data": left}
    await engine.remove_volume(left, force=False)


async def test_a_database_outside_a_project_is_refused_an_image_that_has_moved_its_volume(
    engine: DockerEngine, task: Task
) -> None:
    task = with_volumes(replace(task, service_labels={}), {"/var/lib/mysql": "kept"})
    with pytest.raises(FailedPrecondition, match="has moved its VOLUME from /var/lib/mysql to /bin, /data"):
        await ImageVolumes(engine, SystemClock(), task, {}).mounted(task, None)


async def test_a_kept_volume_is_mounted_only_where_the_image_declares_one(
    engine: DockerEngine, task: Task
) -> None:
    task = with_volumes(task, {"/data": "kept", "/app": "former"})
    mounted = added_volumes((await ImageVolumes(engine, SystemClock(), task, {}).mounted(task, None)).spec)
    assert (sorted(mounted), mounted["/data"]) == (["/bin", "/data"], "kept")


async def test_the_mounts_at_a_volume_line_are_reported_once_the_container_has_started(
    engine: DockerEngine, task: Task
) -> None:
    mounts = tuple(Mount(type="volume", source="declared-data", target=path) for path in ("/data", "/uploads"))
    task = replace(task, spec=replace(task.spec, container_spec=replace(task.spec.container_spec, mounts=mounts)))
    volumes = ImageVolumes(engine, SystemClock(), task, {})
    await engine.create(await volumes.mounted(task, None), [], egress=False)
    try:
        await volumes.scan(await engine.inspect(task.container_name))
        before_start = volumes.declared_paths
        await engine.start(task.container_name)
        await volumes.scan(await engine.inspect(task.container_name))
        assert (before_start, volumes.declared_paths) == (None, ("/data",))
    finally:
        await volumes.remove_container(task, TaskVolumes(engine, plain_volumes(engine)))
        await engine.remove_volume("declared-data", force=True)
