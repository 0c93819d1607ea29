"""What a host remembers of the volumes and paths that Docker Compose has mounted."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.fake_engine import FakeEngine

from pyswarm.agent.engine import MountUser
from pyswarm.agent.volumes.local.foreign_use import ForeignUseWatcher
from pyswarm.common.types.volume import ForeignUse

COMPOSE = MountUser(container_id="c", container_name="shop-db-1", source="shop_data", project="shop")
STOPPED = replace(COMPOSE, is_running=False)
TASK = MountUser(container_id="t", container_name="shop_db.1.t", source="shop_data", project="shop", is_task=True)


class Host:
    """Its agent restarts before each report, so that only the file remembers anything."""

    def __init__(self, path: Path) -> None:
        self.engine, self.path = FakeEngine(), path

    async def use(self, *users: MountUser, name: str = "shop_data") -> ForeignUse:
        self.engine.bound = list(users)
        return (await ForeignUseWatcher(self.engine, self.path).report([name]))[name]

    async def projects(self, *users: MountUser) -> tuple[str, ...]:
        return (await self.use(*users)).compose_projects


@pytest.fixture
async def host(tmp_path: Path) -> Host:
    host = Host(tmp_path / "volumes/compose-mounts")
    await host.engine.create_volume("shop_data", {}, {})
    return host


async def test_a_mount_is_remembered_after_its_container_until_a_task_has_it(host: Host) -> None:
    assert await host.use(STOPPED) == ForeignUse(containers=("shop-db-1",), compose_projects=("shop",))
    assert await host.use() == ForeignUse(compose_projects=("shop",))
    assert await host.use(TASK) == ForeignUse()
    assert await host.use() == ForeignUse()


async def test_a_removed_volume_is_forgotten(host: Host) -> None:
    await host.use(COMPOSE)
    await host.engine.remove_volume("shop_data", force=False)
    assert await host.projects() == ()


async def test_a_container_that_a_move_has_left_counts_only_once_it_runs_again(host: Host) -> None:
    assert await host.projects(STOPPED, TASK) == ()
    assert await host.projects(STOPPED) == ()
    assert await host.projects(COMPOSE) == ("shop",)


async def test_a_container_of_no_project_is_only_named(host: Host) -> None:
    use = await host.use(replace(COMPOSE, project=""))
    assert use == ForeignUse(containers=("shop-db-1",), running=("shop-db-1",))


async def test_a_path_counts_with_what_is_below_it_and_not_with_what_is_above(host: Host) -> None:
    below = replace(COMPOSE, source="/srv/shop/db")
    above = replace(COMPOSE, container_name="files-1", source="/srv", project="files")
    monitoring = replace(TASK, source="/", project="monitoring")
    use = await host.use(below, above, monitoring, name="/srv/shop")
    assert use == ForeignUse(containers=("shop-db-1",), compose_projects=("shop",), running=("shop-db-1",))


async def test_a_damaged_file_leaves_the_present_containers(host: Host) -> None:
    await host.use(COMPOSE)
    host.path.write_bytes(b"\xc1")
    assert await host.projects(COMPOSE) == ("shop",)
