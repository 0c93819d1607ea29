"""On a simulated swarm: what becomes of the copies that a failover does not use."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.simulated.admin import suggested_in
from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import Cluster, Volume
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import OutdatedCopy, RemovedVolume
from pyswarm.manager.consensus.state import entry

STANDBY = {"pyswarm.size": "1G", "pyswarm.standby": "1"}
NAME = "app_data"


class User:
    """Has the one service ``db``, and notes the data on which its tasks start."""

    world: World

    def __init__(self) -> None:
        self.started_on: list[Data] = []

    def started(self, host: Host, container: Container) -> None:
        self.started_on.append(host.volumes[NAME].data)

    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(5)
        return outcome.output

    def up_with_backup(self, labels: dict[str, str]) -> Host:
        """The backup has the write 1, and the volume 1 and 2."""
        service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
        self.world.write_project({"db": service}, {"data": {"labels": labels}})
        self.run("compose up -d")
        self.write(1)
        self.run(f"volume backup {NAME}")
        return self.write(1, 2)

    def write(self, *data: int) -> Host:
        (host,) = (h for h in self.world.hosts if h.is_up and any(each.is_running for each in h.users(NAME)))
        host.volumes[NAME].data = data
        self.world.wait(2)
        return host

    def lose(self, host: Host) -> None:
        self.world.run(self.world.lose(host))
        self.world.wait(15)

    def bring_back(self, host: Host, wait_s: float = 60) -> None:
        self.world.bring_back(host)
        self.world.wait(wait_s)


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 1, user) as user.world:
        yield user


def test_a_newer_standby_on_a_host_that_is_down_is_named_and_kept(user: User) -> None:
    first = user.up_with_backup(STANDBY)
    user.world.wait(40)
    (standby,) = (host for host in user.world.hosts if host.standbys)
    user.lose(first)
    user.lose(standby)

    output = user.run(f"node failover --force {first.name}")
    user.bring_back(standby, 90)

    assert f"{standby.name} has a newer copy of {NAME}, but is down" in output
    assert standby.volumes[f"{NAME}-standby"].data == (1, 2)
    assert [each.data for each in standby.standbys.values()] == [(1,)]


def test_a_restored_swarm_names_the_volume_that_blocks_the_failover_to_a_newer_copy(user: User) -> None:
    user.run("swarm update --volume-backup-every 0")
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "files:/files"]}
    user.world.write_project({"db": service}, {"data": {"labels": STANDBY}, "files": {}})
    user.run("compose up -d")
    first = user.write(1)
    first.volumes["app_files"].data = (2,)
    user.world.wait(70)
    swarm_backup = user.world.back_up_swarm()
    user.world.write_project({"db": service | {"volumes": ["data:/data"]}}, {"data": {"labels": STANDBY}})
    user.run("compose up -d")
    user.lose(first)
    user.run(f"node failover --force {first.name}")
    user.write(1, 3)

    user.world.run(user.world.restore_swarm(swarm_backup))
    user.world.wait(70)
    (waiting,) = (task for task in user.world.store.view.tasks.values() if task.is_wanted and not task.is_placed)
    removal, failover = suggested_in(waiting.status.err)
    assert suggested_in(user.run("volume ls")) == [removal, failover]
    user.run(" ".join(removal))
    user.run(" ".join([*failover, "--force"]))

    assert user.started_on[-1] == (1, 3)
    assert user.write(1, 3, 4) is not first


@pytest.mark.parametrize("is_recorded", [True, False], ids=["loss is recorded", "loss is not recorded yet"])
def test_the_removal_of_a_missing_volume_keeps_a_standby_that_a_restored_swarm_has_forgotten(
    tmp_path: Path, is_recorded: bool
) -> None:
    user = User()
    with simulated_swarm(tmp_path, 1, user, workers=2) as user.world:
        first = user.up_with_backup({"pyswarm.size": "1G"})
        swarm_backup = user.world.back_up_swarm()
        (second,) = (host for host in user.world.hosts[1:] if host is not first)
        user.run(f"volume move {NAME} {second.name}")
        user.run(f"volume update --standby 1 {NAME}")
        user.write(1, 2, 3)
        user.world.wait(70)
        user.world.run(user.world.restore_swarm(swarm_backup))
        user.world.wait(30)
        del second.volumes[NAME]
        assert [each.data for each in first.standbys.values()] == [(1, 2, 3)]
        (volume,) = user.world.store.view.volumes.values()
        volume = msgspec.structs.replace(volume, is_missing=is_recorded)
        user.world.run(user.world.store.update(lambda tx: tx.update(volume)))

        user.run(f"volume rm {first.name}/{NAME}")
        user.world.wait(30)

        assert (1, 2, 3) in first.copies()


def test_a_host_that_still_has_outdated_data_is_passed_over(user: User) -> None:
    first = user.up_with_backup({})
    user.lose(first)
    user.run(f"node failover --force {first.name}")
    second = user.write(1, 3)
    user.lose(second)
    user.bring_back(first, 0.01)

    user.run(f"node failover --force {second.name}")

    assert user.write(1, 4) not in (first, second)
    assert first.volumes[f"{NAME}-unsent"].data == (1, 2)


def test_outdated_data_is_set_aside_after_its_volume_was_removed(user: User) -> None:
    first = user.up_with_backup({})
    user.lose(first)
    user.run(f"node failover --force {first.name}")
    user.world.pyswarm("compose", "down", "-v")
    user.world.run(user.world.elect())
    user.bring_back(first, 0.01)

    user.run("compose up -d")
    user.world.wait(15)

    assert user.started_on[-1] == ()
    assert first.volumes[f"{NAME}-unsent"].data == (1, 2)


@pytest.mark.parametrize("returns_first", [False, True])
def test_a_restored_swarm_finds_the_later_epoch_of_a_plain_volume(user: User, returns_first: bool) -> None:
    first = user.up_with_backup({})
    backup = user.world.back_up_swarm()
    user.lose(first)
    user.run(f"node failover --force {first.name}")
    user.write(1, 3)
    user.world.run(user.world.restore_swarm(backup))
    user.world.wait(30)
    user.started_on.clear()

    if returns_first:
        user.bring_back(first)
        assert f"'pyswarm volume failover {first.name}/{NAME}'" in user.run("volume ls")
        user.run(f"volume failover --force {first.name}/{NAME}")
    else:
        user.run(f"node failover --force {first.name}")
    user.bring_back(first)

    assert user.started_on == [(1, 3)]
    assert first.volumes[f"{NAME}-unsent"].data == (1, 2)


def test_what_an_interrupted_restore_has_left_is_no_later_epoch(user: User) -> None:
    first = user.up_with_backup({})
    user.lose(first)
    user.world.pyswarm("node", "failover", "--force", "--detach", first.name)
    while not (targets := [host for host in user.world.hosts if host is not first and NAME in host.volumes]):
        user.world.wait(0.005)
    user.lose(targets[0])
    user.bring_back(first, 600)

    user.bring_back(targets[0])

    assert user.write(1, 2, 3) is first


RECORDS = {
    "cluster": Cluster(id="c", removed_volumes=(RemovedVolume(uid="u", outdated=(OutdatedCopy(node_id="n"),)),)),
    "volume": Volume(id="v", replication=Replication(restore_node_ids=("n",))),
}


@pytest.mark.parametrize("kind", RECORDS)
def test_the_encoding_has_not_changed(kind: str) -> None:
    golden = Path(__file__).parents[3] / "golden" / "state" / f"failover_{kind}_v4.hex"
    assert entry.decode_object(kind, msgspec.Raw(bytes.fromhex(golden.read_text()))) == RECORDS[kind]


def test_a_standby_that_its_host_no_longer_has_is_not_offered(user: User) -> None:
    first = user.up_with_backup(STANDBY)
    user.world.wait(40)
    (standby,) = (host for host in user.world.hosts if host.standbys)
    user.lose(first)
    user.lose(standby)
    standby.standbys.clear()
    user.bring_back(standby)

    user.run(f"node failover --force {first.name}")

    assert user.started_on[-1] == (1,)


def test_a_dry_run_does_not_suggest_itself(user: User) -> None:
    first = user.up_with_backup({})
    for other in user.world.hosts:
        if other is not first:
            user.run(f"node update --availability pause {other.name}")
    user.lose(first)
    user.world.wait(60)
    dry_run = ["node", "failover", "--dry-run", first.name]

    output = user.world.pyswarm(*dry_run).output

    assert f"{first.name} is down. The copies of its volumes cannot be used" in output
    assert dry_run not in map(list, suggested_in(output))
