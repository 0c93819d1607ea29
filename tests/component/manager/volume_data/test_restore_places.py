"""On a simulated swarm: a restore writes only where its data belongs, and keeps the data of a task on one host."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.simulated.host import Directory, Host
from support.simulated.path_user import DATA, User
from support.simulated.world import simulated_swarm

WAL, TARGET = "/srv/app/wal", "/srv/disk"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 0, user, workers=3) as user.world:
        user.run("node update --availability pause m1")
        yield user


def lost_with_backups(user: User, *mounts: str) -> list[Host]:
    """Loses the host of a database that has written 1, and returns the other workers."""
    service = {"image": "db", "pull_policy": "never", "volumes": [f"{DATA}:/data", *mounts]}
    user.world.write_project({"db": service}, {"wal": {}})
    user.run("compose up -d")
    lost = user.write(1)
    user.run("compose backup")
    user.world.wait(70)
    user.lose(lost)
    return user.others(lost)


@pytest.mark.parametrize("wal", ["wal", WAL])
def test_all_data_of_a_task_goes_to_a_host_that_can_take_all_of_it(user: User, wal: str) -> None:
    first, second = lost_with_backups(user, f"{wal}:/wal")
    first.links[DATA] = TARGET
    user.run("compose restore --force")
    assert {record.node_id for record in user.records.values()} == {second.node_id}
    assert (user.home(), user.started_on[-1]) == (second, (1,))


def test_a_restore_for_a_lost_host_names_the_new_host_and_promises_no_way_back(user: User) -> None:
    lost_with_backups(user)
    said = user.run("compose restore --force")
    assert f"{DATA} is restored on {user.home().name}" in said
    assert "--replaced" not in said


def test_a_restore_is_refused_if_each_host_can_take_only_a_part(user: User) -> None:
    first, second = lost_with_backups(user, f"{WAL}:/wal")
    first.links[DATA] = second.links[WAL] = TARGET
    assert "is a symbolic link" in user.run("compose restore --force", is_ok=False)
    assert not first.volumes
    assert not second.volumes


def test_a_failover_needs_room_for_all_paths_together(user: User) -> None:
    user.up(db=[f"{DATA}:/data", f"{WAL}:/wal"])
    lost = user.write(1)
    lost.volumes[DATA].used_bytes = lost.volumes[WAL].used_bytes = 600
    user.run("compose backup")
    user.world.wait(70)
    first, second = user.others(lost)
    first.free_bytes = second.free_bytes = 1000
    user.lose(lost)
    assert "has no room" in user.run(f"node failover --dry-run {lost.name}", is_ok=False)
    second.free_bytes = 1300
    user.run(f"node failover --force {lost.name}")
    assert user.home() is second


def test_other_data_on_another_host_is_replaced_only_if_the_user_names_that_host(user: User) -> None:
    first, second = lost_with_backups(user)
    first.volumes[DATA], second.volumes[DATA] = Directory((7,)), Directory((8,))
    backup_id = user.run("backup ls -q").split()[0]
    for command in ("compose restore --force", f"volume restore --replace {backup_id} {DATA}"):
        assert f"{first.name}:{DATA} has other data" in user.run(command, is_ok=False)
    user.run(f"volume restore --replace --node {second.name} {backup_id} {DATA}")
    assert (first.volumes[DATA].data, user.home(), user.started_on[-1]) == ((7,), second, (1,))


@pytest.mark.parametrize(
    ("links", "other_path"),
    [({DATA: TARGET}, TARGET), ({DATA: TARGET}, f"{TARGET}/wiki"), ({"/srv/wiki": f"{DATA}/wiki"}, "/srv/wiki")],
)
def test_no_link_lets_a_restore_replace_the_path_of_another_project(
    user: User, links: dict[str, str], other_path: str
) -> None:
    host = user.world.hosts[1]
    host.volumes[DATA], host.volumes[other_path] = Directory((1,)), Directory((7,))
    host.links.update(links)
    user.up("wiki", web=[f"{other_path}:/data"])
    user.run("compose -p wiki stop")
    user.up()
    backup_id = user.back_up()
    for command in ("compose restore --force", f"volume restore --replace {backup_id} {DATA}"):
        said = user.run(command, is_ok=False)
        assert f"contains {other_path}" in said
    user.run("compose -p wiki down")
    user.run(said.partition("'pyswarm ")[2].partition("'")[0])
    user.run("compose restore --force")
