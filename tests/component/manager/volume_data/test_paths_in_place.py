"""On a simulated swarm: a path behind a link or on a disk of its own is restored where it is, and ``up``,
``status``, the plans and the commands agree on whether it can be."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.simulated.host import Directory, Host
from support.simulated.path_user import DATA, User
from support.simulated.world import simulated_swarm

from pyswarm.common.docker.recorded_paths import MAX_PATHS
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.manager.consensus.state import entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state"
TARGET = "/srv/disk/data"
CANNOT = "cannot be restored in place"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 0, user, workers=2) as user.world:
        yield user


def deployed(user: User, *, is_linked: bool = False, is_disk: bool = False) -> Host:
    """Returns the host of a project that has written 1, has been backed up and updated, and has then written 2."""
    host = user.world.hosts[1]
    host.volumes[DATA] = Directory((1,))
    if is_linked:
        host.links[DATA] = TARGET
    if is_disk:
        host.disks.add(host.real_path(DATA))
    user.run("swarm update --volume-backup-every 1h")
    assert CANNOT not in user.up()
    user.world.wait(70)
    user.image = "db:2"
    user.up()
    return user.write(1, 2)


def status(user: User) -> str:
    user.world.wait(2)
    return " ".join(user.world.pyswarm("status").output.split())


@pytest.mark.parametrize(
    ("is_linked", "is_disk", "kept"),
    [
        (True, False, f"{TARGET}-replaced-"),
        (False, True, f"{DATA}/.pyswarm-kept/data-replaced-"),
        (True, True, f"{TARGET}/.pyswarm-kept/data-replaced-"),
    ],
)
def test_a_path_is_restored_in_place_and_its_data_comes_back(
    user: User, is_linked: bool, is_disk: bool, kept: str
) -> None:
    host = deployed(user, is_linked=is_linked, is_disk=is_disk)
    backup_id = user.run("backup ls -q").split()[0]
    said = user.run("compose restore --force")
    assert ("is also stopped while that backup is written" in said) is is_disk
    assert [d.data for name, d in host.volumes.items() if name.startswith(kept)] == [(1, 2)]
    user.run(said.partition("Bring it back: pyswarm ")[2].splitlines()[0] + " --force")
    said = user.run(f"volume restore --replace {backup_id} {DATA}")
    user.run("volume restore --replace " + said.partition("--replace ")[2].splitlines()[0])
    user.run("compose rollback --data --force")
    assert user.started_on[-5:] == [(1,), (1, 2), (1,), (1, 2), (1,)]
    user.world.wait(4000)
    assert {backup.spec.name for backup in user.world.store.view.backups.values()} == {DATA}
    assert CANNOT not in status(user)


@pytest.mark.parametrize("is_linked", [False, True])
def test_only_adopt_accepts_a_new_target(user: User, is_linked: bool) -> None:
    host = deployed(user, is_linked=is_linked)
    host.links[DATA] = "/srv/planted"
    adopt = f"volume adopt {host.name}:{DATA}"
    said = [status(user), user.up()]
    user.world.wait(70)
    for command in ("rollback --data --dry-run", "rollback --data --force", "restore --force"):
        said.append(user.run(f"compose {command}", is_ok=False))
    said.append(user.run(f"volume restore --replace {user.run('backup ls -q').split()[0]} {DATA}", is_ok=False))
    assert all("to /srv/planted" in text and f"'pyswarm {adopt}'" in text for text in said), said
    assert host.volumes[DATA].data == (1, 2)
    assert "is restored at /srv/planted from now on" in user.run(adopt)
    assert CANNOT not in status(user)
    user.run("compose restore --force")
    assert user.started_on[-1] == (1,)


def test_the_warning_stays_while_the_node_is_away(user: User) -> None:
    host = deployed(user)
    host.links[DATA] = "/srv/planted"
    assert CANNOT in status(user)
    user.world.run(user.world.lose(host))
    user.world.wait(200)
    assert CANNOT in status(user)


def test_a_link_to_a_path_that_is_left_out_is_never_accepted(user: User) -> None:
    host = deployed(user, is_linked=True)
    host.links[DATA] = "/etc/cron.d"
    for said in (
        status(user),
        user.run(f"volume adopt {host.name}:{DATA}", is_ok=False),
        user.run("compose restore --force", is_ok=False),
    ):
        assert "leads to /etc/cron.d, which belongs to the system" in said


def test_a_new_empty_disk_is_accepted_without_giving_up_the_backups(user: User) -> None:
    host = deployed(user, is_linked=True)
    host.remove_containers(DATA)
    del host.volumes[DATA]
    host.links[DATA], host.disks = "/mnt/new", {"/mnt/new"}
    user.world.wait(70)
    starts = len(user.started_on)
    user.run(f"volume adopt {host.name}:{DATA}")
    user.run("compose restore --force")
    assert user.started_on[starts:] == [(1,)]


def test_the_link_of_a_path_of_release_0_5_is_recorded_without_a_deployment(user: User) -> None:
    deployed(user, is_linked=True)
    store = user.world.store
    user.world.run(store.update(lambda tx: tx.update(replace(user.records[DATA], real_path=""))))
    user.world.run(user.world.elect())
    user.world.wait(5)
    assert user.records[DATA].real_path == TARGET


def test_a_link_on_another_host_is_refused(user: User) -> None:
    lost = deployed(user, is_linked=True)
    (other,) = user.others(lost)
    other.links[DATA] = TARGET
    user.lose(lost)
    for command in (f"node failover --dry-run {lost.name}", "compose restore --force"):
        assert f"{other.name}:{DATA} is a symbolic link" in user.run(command, is_ok=False)


def test_a_failover_returns_to_a_disk_with_an_outdated_copy(user: User) -> None:
    first = deployed(user, is_disk=True)
    for lost in (first, *user.others(first)):
        user.lose(lost)
        user.run(f"node failover --force {lost.name}")
        user.bring_back(lost)
    kept = {name: directory.data for name, directory in first.volumes.items()}
    assert (user.home(), kept) == (first, {DATA: (1,), f"{DATA}/.pyswarm-kept/data-unsent": (1, 2)})


def test_a_disk_without_room_is_refused_before_any_task_stops(user: User) -> None:
    host = deployed(user, is_disk=True)
    host.free_bytes, tasks = 0, set(host.containers)
    for said in (status(user), user.run("compose rollback --data --dry-run", is_ok=False)):
        assert f"{host.name}:{DATA} has no room" in said
    user.run("compose restore --force", is_ok=False)
    assert set(host.containers) == tasks


def test_a_host_that_answers_late_is_unknown_and_never_able(user: User) -> None:
    host = deployed(user)
    (other,) = user.others(host)
    assert f"continues on {other.name}" in user.run(f"node failover --dry-run {host.name}")
    other.inspection_s = 3
    assert f"continues on {other.name}" in user.run(f"node failover --dry-run {host.name}")
    other.inspection_s = host.inspection_s = 60
    assert f"{other.name} has not answered" in user.run(f"node failover --dry-run {host.name}", is_ok=False)
    assert f"{host.name} has not answered" in user.run("compose rollback --data --dry-run", is_ok=False)
    user.lose(host)
    assert f"{other.name} has not answered" in user.run(f"node failover --force {host.name}", is_ok=False)
    assert not other.volumes
    other.inspection_s = 0
    user.run(f"node failover --force {host.name}")


@pytest.mark.parametrize("path", ["/srv/写真\u3000旅行", "/srv/می\u200cشود"])
def test_a_path_in_any_script_gets_backups(user: User, path: str) -> None:
    assert "left out" not in user.up(db=[f"{path}:/data"])
    user.run("compose backup")
    assert [backup.spec.name for backup in user.world.store.view.backups.values()][:1] == [path]


def test_more_paths_than_the_limit_are_refused_before_any_change(user: User) -> None:
    mounts = [f"/srv/{number}:/{number}" for number in range(MAX_PATHS + 1)]
    user.world.write_project({"db": {"image": "db", "pull_policy": "never", "volumes": mounts}}, {})
    said = user.run("compose up -d", is_ok=False)
    assert f"{MAX_PATHS + 1} paths of one host would be recorded, and the limit is {MAX_PATHS}" in said
    assert not user.records
    assert not user.world.store.view.services


@pytest.mark.parametrize(
    ("name", "stored"),
    [
        ("volume_real_path_v6", Volume(id="v", real_path="/mnt/data")),
        ("backup_disk_bytes_v6", Backup(id="b", snapshot=Snapshot(id="a" * 64, disk_bytes=4096))),
    ],
)
def test_links_and_sizes_on_disk_are_stored_in_format_6(name: str, stored: Volume | Backup) -> None:
    golden = (GOLDEN / f"{name}.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(stored), golden)
    assert entry.decode_object(entry.kind_of(stored), msgspec.Raw(bytes.fromhex(golden))) == stored
