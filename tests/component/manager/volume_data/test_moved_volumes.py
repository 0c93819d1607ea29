"""On a simulated swarm: ``up`` starts no service empty unasked, and both commands that it names work."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.encodings import is_encoded_as
from support.simulated.agents import IMAGE_PATHS
from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.deploy.storage.data_guard import gather
from pyswarm.cli.deploy.storage.data_guard.image_paths import ImagePaths
from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.types.volume import ImageMount, Volume
from pyswarm.manager.consensus.state import entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state/volume_declared_at_v6.hex"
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
        if mount.target in added_volumes(container.task.spec):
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


@pytest.mark.parametrize("is_down", [False, True])
def test_a_renamed_service_takes_an_anonymous_volume_of_the_file_along(user: User, is_down: bool) -> None:
    user.up("app:1", volumes=["/a"])
    user.write()
    for _ in range(1 + is_down):
        if is_down:
            user.run("compose -p shop down")
        keep, empty = user.refused("app:1", name="store", volumes=["/a"])
        user.run(keep)
        assert [each.task.service_name for _, each in user.running()] == ["shop_store"]
        assert user.data() == {"/a": (1,)}
        said = user.run(UP)
        assert "up to date" in said
        assert "no longer uses" not in said
    user.up("app:2", name="store", volumes=["/a"])
    assert user.data()["/a"] == (1,)
    user.run("compose -p shop down")
    user.run(empty)
    assert user.data()["/a"] == ()


def test_volumes_from_follows_a_renamed_service(user: User) -> None:
    def write(name: str) -> None:
        plain = {"image": "plain", "pull_policy": "never"}
        reader = {**plain, "volumes_from": [f"{name}:ro"]}
        user.world.write_project({name: {**plain, "volumes": ["/a"]}, "reader": reader}, {})

    def sources() -> list[str]:
        return [m.source for _, each in user.running() for m in each.task.spec.container_spec.mounts]

    write("db")
    user.run(UP)
    before = sources()
    write("store")
    user.run(f"{UP} --keep-data")
    assert sources() == before
    assert "up to date" in user.run(UP)


def test_an_anonymous_volume_that_the_file_drops_gets_a_notice(user: User) -> None:
    user.up("plain", volumes=["/a"])
    user.write()
    assert re.search(r"no longer uses volume shop_db-a-\w+\.1 at /a", user.up("plain", volumes=["/b"]))


def test_one_refusal_names_all_that_its_options_decide(user: User) -> None:
    def write(image: str) -> None:
        services = {n: {"image": image, "pull_policy": "never", "volumes": [f"{n}:/a"]} for n in ("one", "two")}
        user.world.write_project(services, {"one": {}, "two": {}})

    write("app:1")
    user.run(UP)
    write("app:2")
    for said in (user.run("compose -p shop diff"), user.run(UP, is_ok=False)):
        assert re.findall(r"(\w+) would start without", said) == ["shop_one", "shop_two"]


@pytest.mark.parametrize("volumes", [[], [f"data:{OLD}"]], ids=["of the image", "named"])
def test_a_node_rejects_a_moved_volume_of_an_image_that_the_manager_cannot_read(
    user: User, volumes: list[str]
) -> None:
    user.up("pg:17", volumes=volumes)
    user.write()
    with mock.patch.object(gather, "image_paths", return_value=None):
        user.run("compose -p shop down")
        user.up("pg:17", volumes=volumes)
        assert user.data() == {OLD: (1,)}
        assert "up to date" in user.run(UP)
        user.up("pg:18", volumes=volumes)
    assert NEW not in user.data()
    assert any(f"no VOLUME at {OLD}" in task.status.err for task in user.world.store.view.tasks.values())
    user.run(f"{UP} --keep-data")
    assert user.data() == {OLD: (1,), NEW: ()}


@pytest.mark.parametrize("source", ["data", "/srv/shop/data"])
def test_a_moved_volume_is_noticed_after_each_down(user: User, source: str) -> None:
    volumes = [f"{source}:/a"]
    user.up("app:1", volumes=volumes)
    user.write()
    user.run("compose -p shop down")
    user.up("app:1", volumes=volumes)
    for _ in range(2):
        user.run("compose -p shop down")
        user.run(user.refused("app:2", volumes=volumes)[0])
        assert user.data() == {"/b": (1,)}
    user.run("compose -p shop down")
    user.up("app:2", volumes=[f"{source}:/b"])
    assert user.data() == {"/b": (1,)}


def test_a_mount_that_was_at_no_volume_needs_no_choice_after_down(user: User) -> None:
    user.up("app:1", volumes=["data:/uploads"])
    user.run("compose -p shop down")
    user.up("app:2", volumes=["data:/uploads"])


@pytest.mark.parametrize("is_down", [False, True])
def test_a_user_who_can_read_no_image_starts_empty_only_on_request(user: User, is_down: bool) -> None:
    with (
        mock.patch.object(gather, "image_paths", return_value=None),
        mock.patch.object(gather, "container_paths", return_value=None),
    ):
        user.up("app:1", volumes=["data:/a"])
        user.write()
        if is_down:
            user.run("compose -p shop down")
        user.up("app:2", volumes=["data:/a"])
        assert "/b" not in user.data()
        assert any("no VOLUME at /a" in task.status.err for task in user.world.store.view.tasks.values())
        user.run(f"{UP} --start-empty")
        assert user.data()["/b"] == ()
        user.run("compose -p shop down")
        user.run(UP)
        assert user.data()["/b"] == ()


def test_the_mounts_at_a_volume_line_are_stored_in_format_6() -> None:
    volume = Volume(id="v", declared_at=(ImageMount(service_name="shop_db", target="/a"),))
    assert is_encoded_as(entry.encode_object(volume), GOLDEN.read_text().strip())


def test_a_rename_is_noticed_with_an_image_that_the_manager_cannot_read(user: User) -> None:
    user.up("pg:17")
    user.write()
    with mock.patch.object(gather, "image_paths", return_value=None):
        user.run(user.refused("pg:17", name="store")[0])
    assert user.data() == {OLD: (1,)}


def test_a_new_image_is_not_pulled_for_mounts_that_are_at_no_volume_of_the_running_one(user: User) -> None:
    user.up("app:1", volumes=["data:/uploads"])
    with (
        mock.patch.object(gather, "_running_image", return_value=ImagePaths(frozenset({"/a"}))),
        mock.patch.object(gather, "image_paths", side_effect=AssertionError),
    ):
        user.up("app:2", volumes=["data:/uploads"])


def test_a_named_volume_that_is_replaced_gets_a_notice(user: User) -> None:
    user.up("app:1", volumes=["data:/a"])
    user.write()
    assert "no longer uses volume shop_data at /a, and gets shop_new" in user.up("app:1", volumes=["new:/a"])
