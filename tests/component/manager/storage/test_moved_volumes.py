"""On a simulated swarm: ``up`` starts no service empty unasked, and both commands that it names work."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.agents import IMAGE_PATHS
from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.image_volumes import added_volumes

OLD, NEW = IMAGE_PATHS["pg:17"], IMAGE_PATHS["pg:18"]
PGDATA = {"pg:17": OLD, "pg:18": f"{NEW}/18/docker"}
UP = "compose -f compose.yaml -p shop up -d"


class User:
    """Has a project with one service."""

    def __init__(self, world: World) -> None:
        self.world = world
        for image, path in IMAGE_PATHS.items():
            env = [f"PGDATA={PGDATA[image]}"] if image in PGDATA else None
            world.describe_image(image, {"Volumes": {path: {}}, "Env": env})

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*shlex.split(command))
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(15)
        return outcome.output

    def up(self, image: str, *, name: str = "db", is_ok: bool = True, **more: Any) -> str:
        self.world.write_project({name: {"image": image, "pull_policy": "never", **more}}, {"data": {}, "new": {}})
        return self.run(UP, is_ok=is_ok)

    def refused(self, image: str, **more: Any) -> list[str]:
        """The commands that take the data along and that start empty."""
        before = list(self.world.store.view.services.values())
        said = self.up(image, is_ok=False, **more)
        assert list(self.world.store.view.services.values()) == before
        return re.findall(r"'pyswarm ([^']*)'", said)

    def running(self) -> list[tuple[Host, Container]]:
        return [(host, each) for host in self.world.hosts for each in host.containers.values() if each.is_running]

    def write(self) -> None:
        ((host, container),) = self.running()
        (mount,) = container.task.spec.container_spec.mounts
        host.volumes[mount.source].data = (1,)
        if mount.source != "shop_data":
            container.written[mount.target] = mount.source
        self.world.wait(2)

    def data(self) -> dict[str, Data]:
        """By path, what the running tasks find."""
        mounts = ((host, m) for host, each in self.running() for m in each.task.spec.container_spec.mounts)
        return {mount.target: host.volumes[mount.source].data for host, mount in mounts}

    def env(self) -> tuple[str, ...]:
        ((_, container),) = self.running()
        return container.task.spec.container_spec.env


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        yield User(world)


@pytest.mark.parametrize("volumes", [[], [f"data:{OLD}"]], ids=["of the image", "named"])
def test_postgresql_18_gets_the_data_of_17_on_request_and_again_after_down(user: User, volumes: list[str]) -> None:
    user.up("pg:17", volumes=volumes)
    user.write()
    for _ in range(2):
        keep, _empty = user.refused("pg:18", volumes=volumes)
        user.run(keep)
        assert (user.data(), user.env()) == ({OLD: (1,), NEW: ()}, (f"PGDATA={OLD}",))
        assert "up to date" in user.run(UP)
        # As psql does with its history, since that is the home directory.
        ((_, container),) = user.running()
        container.written[NEW] = added_volumes(container.task.spec)[NEW]
        user.world.wait(2)
        user.run("compose -p shop down")
    user.run(user.refused("pg:17", volumes=volumes)[1])
    assert (user.data(), user.env()) == ({OLD: (1,)}, ())


@pytest.mark.parametrize("volumes", [[], [f"data:{OLD}"]], ids=["of the image", "named"])
def test_an_empty_start_deletes_nothing_and_is_asked_for_once(user: User, volumes: list[str]) -> None:
    user.up("pg:17", volumes=volumes)
    user.write()
    user.run(user.refused("pg:18", volumes=volumes)[1])
    user.up("pg:18", volumes=volumes, environment=["A=1"])
    assert (user.data(), user.env()) == ({NEW: ()}, ("A=1",))
    user.up("pg:17", volumes=volumes)
    assert user.data() == {OLD: (1,)}


def test_a_file_that_sets_pgdata_needs_no_choice(user: User) -> None:
    user.up("pg:17", volumes=[f"data:{OLD}"])
    user.up("pg:18", volumes=[f"data:{OLD}"], environment={"PGDATA": OLD})


@pytest.mark.parametrize("volumes", [[], ["data:/a"]], ids=["of the image", "named"])
def test_data_follows_a_volume_to_another_path_and_a_rollback_takes_it_back(
    user: User, volumes: list[str]
) -> None:
    user.up("app:1", volumes=volumes)
    user.write()
    user.run(user.refused("app:2", volumes=volumes)[0])
    assert user.data() == {"/b": (1,)}
    user.run("service rollback -d shop_db")
    assert user.data() == {"/a": (1,)}


@pytest.mark.parametrize(("image", "is_down"), [("pg:17", False), ("pg:17", True), ("pg:18", False)])
def test_a_renamed_service_takes_its_data_along(user: User, image: str, is_down: bool) -> None:
    user.up("pg:17")
    user.write()
    if is_down:
        user.run("compose -p shop down")
    user.run(user.refused(image, name="store")[0])
    assert [each.task.service_name for _, each in user.running()] == ["shop_store"]
    assert user.data()[OLD] == (1,)
    user.run(user.refused("pg:17")[0])
    assert user.data() == {OLD: (1,)}


def test_a_renamed_service_starts_empty_on_request(user: User) -> None:
    user.up("pg:17")
    user.write()
    user.run(user.refused("pg:17", name="store")[1] + " --remove-orphans")
    assert user.data() == {OLD: ()}


def test_a_named_volume_that_is_replaced_gets_a_notice(user: User) -> None:
    user.up("app:1", volumes=["data:/a"])
    user.write()
    assert "no longer uses volume shop_data at /a, and gets shop_new" in user.up("app:1", volumes=["new:/a"])
