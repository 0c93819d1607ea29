"""On a simulated swarm: the swarm lets go of data that has moved out to Docker Compose, and of no other data."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest
from support.encodings import is_encoded_as
from support.simulated.host import Container, Data, Host
from support.simulated.world import PROJECT, World, simulated_swarm

from pyswarm.common.types import Volume, VolumeClaim, VolumeSpec, timestamp
from pyswarm.common.types.deployment import ProjectLock
from pyswarm.common.types.volume import ForeignUse, ImageMount
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.volume_records.moved_out import is_used_by_compose

pytestmark = pytest.mark.slow


class Kind(NamedTuple):
    """``name`` is what the swarm calls the data, and ``source`` what the Compose file does."""

    name: str
    source: str
    labels: dict[str, str]


VOLUME = Kind("app_data", "data", {})
WITH_STANDBY = Kind("app_data", "data", {"pyswarm.size": "1G", "pyswarm.standby": "1"})
PATH = Kind("/srv/app/data", "/srv/app/data", {})
all_kinds = pytest.mark.parametrize("kind", [VOLUME, WITH_STANDBY, PATH], ids=["volume", "standby", "path"])

GOLDEN = Path(__file__).parents[3] / "golden/state/volume_last_used_v6.hex"
COMPOSE_IS_UP = ForeignUse(containers=("app-db-1",), compose_projects=(PROJECT,))
COMPOSE_IS_DOWN = ForeignUse(compose_projects=(PROJECT,))


class User:
    """Has the one service ``db``, and notes the data on which its tasks start."""

    world: World
    name: str

    def __init__(self) -> None:
        self.started_on: list[Data] = []

    def started(self, host: Host, container: Container) -> None:
        # As on a real host, Docker Compose's use is forgotten once a task mounts the data.
        host.volumes[self.name].foreign_use = ForeignUse()
        self.started_on.append(host.volumes[self.name].data)

    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(5)
        return outcome.output

    def up(self, kind: Kind) -> Host:
        """Returns the host of the data, once that has the write 1 and a default backup."""
        self.name = kind.name
        self.run("swarm update --volume-backup-every 1h")
        service = {"image": "db", "pull_policy": "never", "volumes": [f"{kind.source}:/data"]}
        self.world.write_project({"db": service}, {"data": {"labels": kind.labels}})
        self.run("compose up -d")
        (host,) = (host for host in self.world.hosts if host.users(self.name))
        host.volumes[self.name].data = (1,)
        self.world.wait(100)
        assert self.world.store.view.backups
        return host

    def use(self, host: Host, use: ForeignUse) -> None:
        """Has containers that are not tasks write 2, and gives the swarm time to notice them."""
        host.volumes[self.name].foreign_use, host.volumes[self.name].data = use, (1, 2)
        self.world.wait(70)

    def lose(self, host: Host) -> None:
        self.world.run(self.world.lose(host))
        self.world.wait(20)

    def bring_back(self, host: Host) -> None:
        self.world.bring_back(host)
        self.world.wait(70)

    def has_record(self) -> bool:
        return any(volume.spec.name == self.name for volume in self.world.store.view.volumes.values())


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 1, user) as user.world:
        yield user


@all_kinds
def test_data_that_has_moved_out_is_no_part_of_a_failover_and_can_move_in_again(user: User, kind: Kind) -> None:
    home = user.up(kind)
    user.run("compose down")
    user.use(home, COMPOSE_IS_UP)
    user.use(home, COMPOSE_IS_DOWN)
    assert not user.has_record()

    user.lose(home)
    assert kind.name not in user.run(f"node failover --force {home.name}")
    user.bring_back(home)
    assert {name: directory.data for name, directory in home.volumes.items()} == {kind.name: (1, 2)}

    user.run("compose up -d")
    user.world.wait(100)
    assert user.started_on[-1] == (1, 2)
    assert user.has_record()


@all_kinds
def test_data_that_moved_out_unnoticed_before_a_failover_keeps_its_name(user: User, kind: Kind) -> None:
    home = user.up(kind)
    user.run("compose down")
    user.lose(home)
    user.use(home, COMPOSE_IS_DOWN)
    assert kind.name in user.run(f"node failover --force {home.name}")

    user.bring_back(home)

    assert {name: directory.data for name, directory in home.volumes.items()} == {kind.name: (1, 2)}
    assert not user.has_record()
    # The failover has left older data on another host.
    assert "has data on" not in user.run("compose up -d")
    assert user.started_on[1:] == [(1, 2)]


@all_kinds
def test_a_volume_that_tasks_have_used_since_its_failover_stays_the_swarms(user: User, kind: Kind) -> None:
    home = user.up(kind)
    user.lose(home)
    user.run(f"node failover --force {home.name}")
    user.run("compose down")
    user.use(home, COMPOSE_IS_DOWN)

    user.bring_back(home)
    user.run("compose up -d")

    assert home.volumes[kind.name].data == (1, 2)
    assert user.started_on[1:] == [(1,), (1,)]


def test_a_volume_that_was_given_up_can_move_out(user: User) -> None:
    home = user.up(VOLUME)
    user.run("compose down")
    user.lose(home)
    user.use(home, COMPOSE_IS_DOWN)
    user.run(f"volume rm --force {home.name}/{VOLUME.name}")
    user.bring_back(home)
    user.run("compose up -d")
    assert user.started_on[-1] == (1, 2)


def test_the_newest_backup_stays_and_no_further_one_is_made(user: User) -> None:
    home = user.up(VOLUME)
    backups = user.run("backup ls -q")
    user.run("compose down")
    user.use(home, COMPOSE_IS_UP)
    user.world.wait(3700)
    assert user.run("backup ls -q") == backups
    assert not any(backup.expires_with_volume for backup in user.world.store.view.backups.values())


@pytest.mark.parametrize(
    ("command", "use"),
    [
        ("compose down", ForeignUse()),
        ("compose down", ForeignUse(containers=("by-hand",))),
        ("compose down", ForeignUse(containers=("backup-tool-1",), compose_projects=("backup",))),
        ("compose stop", COMPOSE_IS_UP),
        ("service scale --detach app_db=0", COMPOSE_IS_UP),
    ],
)
def test_a_record_stays_unless_only_the_projects_own_compose_uses_it(
    user: User, command: str, use: ForeignUse
) -> None:
    home = user.up(VOLUME)
    user.run(command)
    user.use(home, use)
    assert user.has_record()


def test_a_record_stays_while_a_command_has_locked_the_project(user: User) -> None:
    home = user.up(VOLUME)
    user.run("compose down")
    lock = ProjectLock(id=PROJECT, token="t", expires_at=timestamp(user.world.loop.now()) + timedelta(seconds=90))
    user.world.run(user.world.store.update(lambda tx: tx.create(lock)))
    user.use(home, COMPOSE_IS_UP)
    assert user.has_record()
    user.world.wait(40)
    assert not user.has_record()


@all_kinds
def test_another_outdated_copy_waits_for_the_container_that_status_names(user: User, kind: Kind) -> None:
    home = user.up(kind)
    user.lose(home)
    user.run(f"node failover --force {home.name}")
    user.use(home, COMPOSE_IS_UP)
    user.bring_back(home)
    user.world.later(0, user.world.status.run)
    user.world.wait(30)

    assert f"Container app-db-1 uses an outdated copy of {kind.name} on {home.name}" in user.run("status")
    assert home.volumes[kind.name].data == (1, 2)
    if kind is not PATH:
        mount = f"type=volume,source={kind.name},target=/data"
        user.run(f"service create -d --name other --constraint node.hostname=={home.name} --mount {mount} db")
        assert not home.users(kind.name)
        user.run("service rm other")

    user.use(home, COMPOSE_IS_DOWN)
    assert "outdated copy" not in user.run("status")
    assert home.volumes[kind.name if kind is PATH else f"{kind.name}-unsent"].data == (1, 2)


def test_the_volume_of_an_image_moves_out_only_while_a_container_mounts_it() -> None:
    spec = VolumeSpec(name="anonymous", image_mount=ImageMount(service_name="app_db", slot=1, target="/data"))
    volume = Volume(id="v", spec=spec, claims=(VolumeClaim(service_name="app_db", slot=1),))
    assert is_used_by_compose(volume, {"anonymous": COMPOSE_IS_UP}, {}.get)
    assert not is_used_by_compose(volume, {"anonymous": COMPOSE_IS_DOWN}, {}.get)


def test_the_node_that_last_used_a_volume_is_stored_in_format_6() -> None:
    volume, golden = Volume(id="v", last_used_on="n"), GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(volume), golden)
    assert entry.decode_object(entry.kind_of(volume), msgspec.Raw(bytes.fromhex(golden))) == volume
