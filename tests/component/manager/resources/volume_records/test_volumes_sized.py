"""Services whose volumes have a size, with the leader's loops and agents in memory, in virtual time."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.sized_volumes import sized_spec
from support.swarm import Swarm

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Service, ServiceSpec, Task, Volume
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.volume import TaskVolume
from pyswarm.common.volumes.settings import GIB
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.resources.volume_records import VolumeIndex, note_created
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.tasks.scheduler.why import why_task

SETTLE_S = 2.0


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    swarm = Swarm()
    await swarm.start(nodes=3)
    yield swarm
    await swarm.stop()


def room(free_gib: int, **sizes: int) -> VolumeSpace:
    return VolumeSpace(free_bytes=free_gib * GIB, file_systems=("btrfs",), sizes=sizes)


async def report(swarm: Swarm, *spaces: VolumeSpace) -> list[str]:
    """Gives each node its space, and returns the nodes' ids."""
    ids = sorted(node.id for node in swarm.store.view.nodes.values())

    def build(tx: Transaction) -> None:
        for node_id, space in zip(ids, spaces, strict=True):
            node = tx.view.nodes.find(node_id)
            tx.update(replace(node, description=replace(node.description, volume_space=space)))

    await swarm.store.update(build)
    await swarm.clock.advance(SETTLE_S)
    return ids


async def deploy(swarm: Swarm, spec: ServiceSpec) -> Service:
    actions, present = ServiceChanges(swarm.store, swarm.clock), swarm.store.view.services.by_name(spec.name)
    stored = await (actions.update(present.id, present.version.index, spec) if present else actions.create(spec))
    await swarm.clock.advance(SETTLE_S)
    await swarm.store.update(lambda tx: [note_created(tx, task) for task in tasks(swarm)])
    return stored.service


def tasks(swarm: Swarm) -> list[Task]:
    return [task for task in swarm.store.view.tasks.values() if task.is_wanted]


def only_volume(swarm: Swarm) -> Volume:
    (volume,) = swarm.store.view.volumes.values()
    return volume


def hints(swarm: Swarm, task: Task) -> list[str]:
    view = swarm.store.view
    volumes = VolumeIndex(view.volumes.values(), view.services.values())
    snapshot = SchedulerSnapshot(ClusterLoad(view.nodes.values(), view.tasks.values()), volumes=volumes)
    return sorted(rejection.hint for rejection in why_task(task, snapshot).rejections)


async def test_volumes_go_to_nodes_with_space(swarm: Swarm) -> None:
    ids = await report(swarm, room(0), room(25), room(5))
    await deploy(swarm, sized_spec("db", 3, "data-{{.Task.Slot}}", size="10G"))

    assert sorted(task.node_id for task in tasks(swarm)) == ["", ids[1], ids[1]]
    (waiting,) = (task for task in tasks(swarm) if not task.node_id)
    assert waiting.status.err == ("no suitable node (insufficient disk space for volumes on 3 nodes)")
    assert hints(swarm, waiting)[0].startswith("its volumes need 10GiB, and the most free is 5GiB on ")

    await report(swarm, room(0), room(25), room(10))
    assert swarm.store.view.tasks.find(waiting.id).volumes == (
        TaskVolume(name=f"data-{waiting.slot}", size_bytes=10 * GIB),
    )


async def test_a_node_that_has_the_volume_needs_no_space_for_it(swarm: Swarm) -> None:
    ids = await report(swarm, room(1), room(0, data=10 * GIB), room(1))
    await deploy(swarm, sized_spec("db", size="10G"))
    assert [task.node_id for task in tasks(swarm)] == [ids[1]]


async def test_a_missing_package_is_named(swarm: Swarm) -> None:
    await report(swarm, room(20), room(20), room(20))
    await deploy(swarm, sized_spec("db", size="10G", fs="xfs"))
    assert tasks(swarm)[0].status.err == "no suitable node (xfsprogs not installed on 3 nodes)"
    assert hints(swarm, tasks(swarm)[0])[0].startswith("install the package xfsprogs on ")


async def test_a_mount_grows_its_volume_and_does_not_undo_an_update(swarm: Swarm) -> None:
    await report(swarm, room(20), room(20), room(20))
    await deploy(swarm, sized_spec("db", size="1G"))
    uid = only_volume(swarm).uid
    await deploy(swarm, sized_spec("db", size="2G"))
    assert tasks(swarm)[0].volumes == (TaskVolume(name="data", size_bytes=2 * GIB, has_data=True),)

    volume = only_volume(swarm)
    grown = replace(volume, settings=replace(volume.settings, size_bytes=5 * GIB))
    await swarm.store.update(lambda tx: tx.update(grown))
    spec = sized_spec("db", size="2G")
    await deploy(swarm, replace(spec, task_template=replace(spec.task_template, force_update=1)))
    assert (only_volume(swarm).uid, tasks(swarm)[0].volumes[0].size_bytes) == (uid, 5 * GIB)

    for options, error in (
        ({"size": "3G"}, "has a size of 5GiB and cannot shrink to 3GiB"),
        ({"size": "30G"}, "needs 25GiB on .*, which has 20GiB free"),
        ({"size": "2G", "fs": "xfs"}, "has btrfs, which cannot be changed"),
    ):
        with pytest.raises(InvalidArgument, match=f"^volume data {error}"):
            await deploy(swarm, sized_spec("db", 1, "data", **options))


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"size": "0"}, 'invalid volume size "0": it must be from 256MiB to 1PiB'),
        ({"size": "-1G"}, 'invalid volume size "-1G": it must be a size, such as 500M or 10G'),
        ({"size": "1G", "fs": "ext4"}, 'invalid volume fs "ext4": it must be btrfs or xfs'),
        ({"size": "256M", "fs": "xfs"}, "a volume with xfs needs a size of at least 300MiB"),
        ({"fs": "xfs"}, "volume data needs a size to have a file system of its own"),
        ({"fs": "xfs", "size": "1G", "type": "nfs"}, "the volume option fs of /data needs a named volume"),
    ],
)
async def test_impossible_settings_are_refused(swarm: Swarm, options: dict[str, str], error: str) -> None:
    with pytest.raises(InvalidArgument, match=f"^{error}"):
        await deploy(swarm, sized_spec("db", 1, "data", **options))
    assert not swarm.store.view.services.values()


async def test_a_size_that_release_0_2_has_stored_stays_the_engines(swarm: Swarm) -> None:
    await report(swarm, room(0), room(0), room(0))
    await swarm.store.update(lambda tx: tx.create(Service(id="db", spec=sized_spec("db", size="10M"))))

    scaled = await deploy(swarm, sized_spec("db", 2, size="20M"))
    assert scaled.managed_volumes == ()
    assert [(bool(task.node_id), task.volumes) for task in tasks(swarm)] == [(True, ())] * 2
