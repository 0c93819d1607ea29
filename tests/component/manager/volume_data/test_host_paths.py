"""On a simulated swarm: the paths that a Compose project writes to are kept like volumes, and stay the user's."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.simulated.admin import suggested_in
from support.simulated.host import Data, Directory, Host
from support.simulated.path_user import DATA, User
from support.simulated.world import simulated_swarm

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.labels import HOST_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, encode_paths
from pyswarm.common.types import NodeDescription
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.volume import Obstacle
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.volumes.paths import without_outdated

pytestmark = pytest.mark.slow


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 0, user, workers=2) as user.world:
        yield user


def test_a_record_replaces_the_constraint_and_commands_take_the_path(user: User) -> None:
    user.up()
    host = user.write(1)
    (service,) = user.world.store.view.services.values()
    assert HOST_LABEL not in service.spec.labels
    assert user.run("volume ls -q").split() == [f"{host.name}:{DATA}"]
    assert "NOTICE" not in user.run("volume ls")
    assert user.run(f"volume inspect --format {{{{.Mountpoint}}}} {host.name}:{DATA}/").strip() == DATA
    user.run(f"volume backup {DATA}")
    assert f"{host.name}:{DATA}" in user.run(f"backup ls {DATA}")
    user.run(f"volume update --backup-keep 3 {host.name}:{DATA}")
    assert "is a path" in user.run(f"volume update --size 1G {DATA}", is_ok=False)


def test_a_restore_does_not_replace_the_files_of_a_host_that_only_has_the_lost_hosts_name(user: User) -> None:
    user.up()
    lost = user.write(1)
    user.run(f"volume backup {DATA}")
    clone = user.world.add_host(name=lost.name)
    clone.volumes[DATA] = Directory(data=(7,))
    user.lose(lost)
    backup_id = user.run(f"backup ls -q {DATA}").split()[0]
    user.run(f"volume restore --replace --force {backup_id} {DATA}")
    assert clone.volumes[DATA].data == (7,)
    assert user.started_on[-1] == (1,)


def test_a_restore_replaces_the_files_of_a_host_that_has_joined_again_if_the_user_names_it(user: User) -> None:
    user.up()
    lost = user.write(1)
    user.run(f"volume backup {DATA}")
    user.lose(lost)
    again = user.world.add_host(name=lost.name)
    again.volumes[DATA] = Directory(data=(7,))
    backup_id = user.run(f"backup ls -q {DATA}").split()[0]
    user.run(f"volume restore --replace --force --node {again.node_id} {backup_id} {DATA}")
    assert again.volumes[DATA].data == (1,)
    assert (7,) in [directory.data for directory in again.volumes.values()]


def test_three_failovers_in_a_row_rename_only_what_is_in_the_way(user: User) -> None:
    user.up()
    for count in range(1, 4):
        data = tuple(range(1, count + 1))
        user.write(*data)
        user.run(f"volume backup {DATA}")
        lost = user.write(*data, 9)
        user.lose(lost)
        user.run(f"node failover --force {lost.name}")
        assert user.started_on[-1] == data
        user.bring_back(lost)
        assert lost.volumes[DATA].data == (*data, 9)
        assert not lost.containers
    kept = sorted(d.data for host in user.world.hosts for name, d in host.volumes.items() if name != DATA)
    assert kept == [(1, 2, 9), (1, 9)]


@pytest.mark.parametrize("forgets", [False, True])
def test_an_outdated_copy_is_not_chosen_after_down_and_up(user: User, forgets: bool) -> None:
    user.up()
    former = user.write(1)
    (target,) = user.others(former)
    assert "was not deleted" in user.run(f"volume move {DATA} {target.name}")
    user.write(1, 2)
    user.run("compose down -v")
    if forgets:
        assert "its files stay" in user.run(f"volume rm {DATA}")
    user.run("volume prune --all --force")
    user.up()
    assert (user.home(), user.started_on[-1], former.volumes[DATA].data) == (target, (1, 2), (1,))


def test_an_outdated_copy_can_be_adopted_and_the_other_one_is_outdated_then(user: User) -> None:
    user.up()
    former = user.write(1)
    (target,) = user.others(former)
    user.run(f"volume move {DATA} {target.name}")
    user.write(1, 2)
    user.run(f"volume adopt {former.name}:{DATA}")
    assert (user.home(), user.started_on[-1]) == (former, (1,))
    assert [copy.node_id for copy in user.records[DATA].outdated] == [target.node_id]


def test_an_adoption_names_the_other_paths_that_go_back_to_older_data(user: User) -> None:
    files = "/srv/app/files"
    user.up(db=[f"{DATA}:/data", f"{files}:/files"])
    former = user.write(1)
    (target,) = user.others(former)
    user.run(f"volume move {DATA} {target.name}")
    user.write(1, 2)
    said = user.run(f"volume adopt {former.name}:{files}")
    assert user.started_on[-1] == (1,)
    assert f"{former.name}:{DATA} is adopted too, because it is used together with {files}" in said


def test_a_drain_takes_the_path_along_and_back(user: User) -> None:
    user.up()
    for data in ((1,), (1, 2)):
        host = user.write(*data)
        user.run(f"node update --availability drain --move-data {host.name}")
        assert (user.home(), user.started_on[-1]) == (*user.others(host), data)
        user.run(f"node update --availability active {host.name}")


@pytest.mark.parametrize("source", [DATA, "data"])
def test_a_drain_names_the_data_of_a_project_that_is_down(user: User, source: str) -> None:
    service = {"image": "db", "pull_policy": "never", "volumes": [f"{source}:/data"]}
    user.world.write_project({"db": service}, {} if source == DATA else {source: {}})
    user.run("compose -p app up -d")
    (name,) = user.records
    former = user.home(name)
    former.volumes[name].data = (1,)
    (target,) = user.others(former)
    user.run("compose -p app down")
    said = user.run(f"node update --availability drain --move-data {former.name}")
    assert f"{name} stays on {former.name}" in said
    (command,) = re.findall(r"'pyswarm (volume move .*) NODE'", said)
    user.run(f"{command} {target.name}")
    assert "stays on" not in user.run(f"node update --availability drain --move-data {former.name}")
    user.run("compose -p app up -d")
    assert (user.home(name), target.volumes[name].data) == (target, (1,))


def test_a_drain_names_the_volume_of_a_free_service_but_not_of_a_global_one(user: User) -> None:
    create = "service create -d --no-resolve-image"
    user.run(f"{create} --name free --volume-placement free --mount src=data,dst=/data db")
    user.run(f"{create} --name each --mode global --mount src=own,dst=/data db")
    former = user.home("data")
    former.volumes["data"].data = (1,)
    said = user.run(f"node update --availability drain --move-data {former.name}")
    assert f"data stays on {former.name}, as its service has --volume-placement free" in said
    assert "own stays" not in said
    (command,) = re.findall(r"'pyswarm (volume move .*) NODE'", said)
    target = next(host for host in user.world.hosts if "data" not in host.volumes)
    user.run(f"{command} {target.name}")
    assert target.volumes["data"].data == (1,)


def test_a_recovery_passes_over_a_host_with_other_data(user: User) -> None:
    user.up()
    lost = user.write(1)
    user.run(f"volume backup {DATA}")
    (other,) = user.others(lost)
    other.volumes[DATA] = Directory((7,))
    user.lose(lost)
    assert f"{other.name}:{DATA} has other data" in user.run(f"node failover --force {lost.name}", is_ok=False)
    new = user.world.add_host()
    user.run(f"node failover --force {lost.name}")
    assert (user.home(), other.volumes[DATA].data) == (new, (7,))


def test_no_recovery_writes_where_the_policy_allows_no_bind_mount(user: User) -> None:
    user.up()
    lost = user.write(1)
    user.run(f"volume backup {DATA}")
    user.run("compose down")
    cluster = user.world.store.view.cluster
    assert cluster is not None
    policy = replace(cluster.spec.pyswarm.policy, nodes={"bind": (f"node.hostname=={lost.name}",)})
    spec = replace(cluster.spec, pyswarm=replace(cluster.spec.pyswarm, policy=policy))
    user.world.run(user.world.store.update(lambda tx: tx.update(replace(cluster, spec=spec))))
    user.lose(lost)
    assert "policy allows no bind mount" in user.run(f"backup recover --force {lost.name}", is_ok=False)


def test_replaced_data_is_kept_beside_the_path_and_can_be_brought_back(user: User) -> None:
    user.up()
    host = user.write(1)
    backup_id = user.back_up()
    user.write(1, 2)
    kept = user.run(f"volume restore --replace {backup_id} {DATA}").partition("--replace ")[2].split()[0]
    assert kept.startswith(f"{host.name}:{DATA}-replaced-")
    user.run(f"volume restore --replace {kept} {host.name}:{DATA}")
    assert user.started_on[-2:] == [(1,), (1, 2)]
    del host.volumes[kept.partition(":")[2]]
    user.world.wait(70)
    assert user.records.keys() == {DATA}


@pytest.mark.parametrize(
    ("target", "refusal"),
    [
        ("h1:/etc/cron.d", "belongs to the system"),
        ("/srv/new", "name the host"),
        ("h1:/srv/../etc", "invalid path"),
    ],
)
def test_a_restore_refuses_other_paths(user: User, target: str, refusal: str) -> None:
    user.up()
    backup_id = user.back_up()
    assert refusal in user.run(f"volume restore {backup_id} {target}", is_ok=False)


def test_a_path_in_use_is_not_forgotten(user: User) -> None:
    user.up()
    user.run("compose stop")
    assert "in use by app_db" in user.run(f"volume rm --force {DATA}", is_ok=False)


def test_the_task_waits_for_a_disk_that_is_not_mounted(user: User) -> None:
    user.run("swarm update --volume-backup-every 60s")
    user.up()
    host = user.write(1)
    user.world.wait(130)
    backups = len(user.world.store.view.backups)
    user.lose(host)
    disk, host.volumes[DATA], host.mount_point = host.volumes[DATA], Directory(), "/"
    host.containers.clear()
    user.bring_back(host)
    user.world.wait(130)
    said = user.world.pyswarm("status").output
    assert f"{DATA} is missing on {host.name}" in said
    assert f"Mount /srv on {host.name}" in said
    assert "is missing" in user.run(f"volume backup {DATA}", is_ok=False)
    assert (user.started_on, len(user.world.store.view.backups)) == ([()], backups)
    host.volumes[DATA], host.mount_point = disk, "/srv"
    user.world.wait(20)
    assert user.started_on == [(), (1,)]


def test_a_host_that_joins_again_gets_its_path_back(user: User) -> None:
    user.up()
    host = user.write(1)
    user.lose(host)
    user.run(f"node rm --force {host.name}")
    user.bring_back(host)
    assert (user.home(), user.started_on[-1]) == (host, (1,))


def test_projects_that_write_to_one_path_move_together(user: User) -> None:
    user.up()
    host = user.write(1)
    user.up("other", tool=[f"{DATA}:/data", "/srv/other:/own"])
    (target,) = user.others(host)
    user.run(f"volume move /srv/other {target.name}")
    assert {each.task.service_name for each in target.containers.values()} == {"app_db", "other_tool"}


def test_nested_paths_share_a_record_until_the_outer_one_is_too_large(user: User) -> None:
    user.run("swarm update --volume-backup-every 60s")
    user.up(db=[f"{DATA}:/data"], files=["/srv/app:/files"], reader=[f"{DATA}/logs:/logs:ro"])
    assert user.records.keys() == {"/srv/app"}
    assert user.users_of("/srv/app") == {"app_db", "app_files", "app_reader"}
    user.write(1).volumes["/srv/app"].used_bytes = 10**12
    user.world.wait(200)
    assert user.records["/srv/app"].unprotected is Obstacle.TOO_LARGE
    assert (user.users_of("/srv/app"), user.users_of(DATA)) == ({"app_files"}, {"app_db", "app_reader"})
    assert DATA in {backup.spec.name for backup in user.world.store.view.backups.values()}
    assert len(user.started_on) == 1
    lost = user.home()
    user.lose(lost)
    said = user.run(f"node failover --force {lost.name}", is_ok=False)
    assert "app_files cannot continue" in said
    assert user.started_on[1:] == [(1,)]


def test_a_drain_takes_a_large_path_along_with_the_database_inside_it(user: User) -> None:
    user.run("swarm update --volume-backup-every 60s")
    user.up(db=[f"{DATA}:/data"], files=["/srv/app:/files"])
    former = user.write(1)
    former.volumes["/srv/app"].used_bytes = 30 * 10**9
    user.world.wait(200)
    assert user.records.keys() == {"/srv/app", DATA}
    user.run(f"node update --availability drain --move-data {former.name}")
    assert former not in (user.home(), user.home("/srv/app"))
    assert user.started_on[-1] == (1,)


def up_nested(user: User, outer_options: str) -> None:
    labels = {"pyswarm.path./files": outer_options}
    services = {"db": {"volumes": [f"{DATA}:/data"]}, "files": {"volumes": ["/srv/app:/files"], "labels": labels}}
    user.world.write_project(
        {name: {"image": name, "pull_policy": "never", **own} for name, own in services.items()}, {}
    )
    user.run("compose up -d")


def nested(user: User) -> Host:
    """Deploys a project whose outer path and inner path are backed up separately. The backups have 1, and the
    paths 2.
    """
    user.run("swarm update --volume-backup-every 0")
    up_nested(user, "backup-every=0")
    assert user.records.keys() == {"/srv/app", DATA}
    user.write(1).volumes["/srv/app"].data = (1,)
    user.run("compose backup")
    user.write(2).volumes["/srv/app"].data = (2,)
    return user.home()


def outer_and_inner(host: Host) -> tuple[Data, Data]:
    return host.volumes["/srv/app"].data, host.volumes[DATA].data


def test_a_project_restores_a_directory_that_contains_another_recorded_path(user: User) -> None:
    host = nested(user)
    output = user.run("compose restore --force")
    assert outer_and_inner(host) == ((1,), (1,))
    assert "WARNING" not in output.upper()
    for expected in (2, 1):
        (command,) = re.findall(r"Bring it back: pyswarm (.*)", output)
        output = user.run(f"{command} --force")
        assert outer_and_inner(host) == ((expected,), (expected,))


def test_a_directory_is_restored_around_a_database_that_keeps_running(user: User) -> None:
    host = nested(user)
    (database,) = (each for each in host.containers.values() if each.task.service_name == "app_db")
    output = user.run(f"volume restore --replace --force {user.run('backup ls -q /srv/app').strip()} /srv/app")
    assert (outer_and_inner(host), database.is_running) == (((1,), (2,)), True)
    assert f"{DATA} is not restored with /srv/app" in output


def test_replaced_data_that_lacks_an_inner_path_does_not_take_that_path_away(user: User) -> None:
    host = nested(user)
    output = user.run(f"volume restore --replace --force {user.run('backup ls -q /srv/app').strip()} /srv/app")
    up_nested(user, "backup-every=1h backup-max-pause=5s")
    user.world.wait(200)
    assert DATA not in user.records
    (command,) = re.findall(r"Bring it back: pyswarm (.*)", output)
    assert f"{DATA} is not restored with /srv/app" in user.run(f"{command} --force")
    assert outer_and_inner(host) == ((2,), (2,))


def test_nested_paths_of_a_lost_host_are_restored_on_another(user: User) -> None:
    user.lose(nested(user))
    user.run("compose restore --force")
    assert (user.home().volumes[DATA].data, user.home("/srv/app").volumes["/srv/app"].data) == ((1,), (1,))


@pytest.mark.parametrize("is_manager", [False, True])
def test_the_previous_release_is_not_asked_to_restore_around_an_inner_path(user: User, is_manager: bool) -> None:
    host = nested(user)

    def downgrade(tx: Transaction) -> None:
        node = tx.view.nodes.find("m1" if is_manager else host.node_id)
        unreported = replace(node.description, engine=replace(node.description.engine, plugins=()))
        tx.update(replace(node, description=with_format(unreported, previous_release.FORMAT)))

    user.world.run(user.world.store.update(downgrade))
    backup_id = user.run("backup ls -q /srv/app").strip()
    assert "is not upgraded yet" in user.run(f"volume restore --replace --force {backup_id} /srv/app", is_ok=False)
    assert "/srv/app stays as it is" in user.run("compose restore --force")
    assert outer_and_inner(host) == ((2,), (1,))


def test_a_later_parent_takes_over_once_it_has_a_backup(user: User) -> None:
    user.run("swarm update --volume-backup-every 60s")
    user.up()
    user.write(1).volumes["/srv/app"] = Directory()
    user.up("other", files=["/srv/app:/files"])
    assert user.records.keys() == {"/srv/app", DATA}
    user.world.wait(200)
    assert user.records.keys() == {"/srv/app"}
    assert user.users_of("/srv/app") == {"app_db", "other_files"}
    assert len(user.started_on) == 1


def test_a_label_gives_settings_or_leaves_a_path_out(user: User) -> None:
    user.up(labels={"pyswarm.path./data": "backup-every=6h backup-max-pause=30s"})
    assert user.records[DATA].settings.backup_every_s == 6 * 3600
    user.up(labels={"pyswarm.path./data": "exclude"})
    assert not user.records
    assert "pyswarm.path./data:" in user.world.pyswarm("status").output


def test_a_cache_starts_empty_also_where_it_was_before(user: User) -> None:
    user.up(labels={"pyswarm.path./data": "cache=true"})
    for _ in range(2):
        lost = user.write(1)
        user.lose(lost)
        user.run(f"node failover --force {lost.name}")
        user.bring_back(lost)
    assert user.started_on == [(), (), ()]


def test_a_running_service_gains_its_record_without_a_restart(user: User) -> None:
    user.up(labels={"pyswarm.path./data": "exclude"})
    host = user.write(1)
    user.up()
    assert len(user.started_on) == 1
    (target,) = user.others(host)
    user.run(f"volume move {DATA} {target.name}")
    assert (user.home(), user.started_on[-1], host.containers) == (target, (1,), {})


def test_a_plain_service_keeps_dockers_meaning(user: User) -> None:
    mount = f"type=bind,source={DATA},target=/data"
    user.run(f"service create -d --no-resolve-image --name db --mount {mount} db")
    assert not user.records


def test_data_that_was_given_up_is_not_chosen_when_its_host_returns(user: User) -> None:
    user.up()
    lost = user.write(1)
    (other,) = user.others(lost)
    user.run(f"node update --availability pause {other.name}")
    user.lose(lost)
    user.run(f"volume rm --force {DATA}")
    user.bring_back(lost)
    assert "outdated data at its path on 1 node" in user.run("service ps --no-trunc app_db")
    user.run(f"volume adopt {lost.name}:{DATA}")
    assert user.started_on == [(), (1,)]


@pytest.mark.parametrize(("keeps_earlier", "data"), [(False, (1, 2)), (True, (1,))])
def test_a_restored_swarm_asks_if_a_path_has_moved_since(user: User, keeps_earlier: bool, data: Data) -> None:
    user.up()
    former = user.write(1)
    user.back_up()
    swarm_backup = user.world.back_up_swarm()
    (target,) = user.others(former)
    user.run(f"volume move {DATA} {target.name}")
    user.write(1, 2)
    user.back_up()
    former.moved_away.clear()  # as on a host that was down when the path left
    user.world.run(user.world.restore_swarm(swarm_backup))
    user.world.wait(30)
    assert not any(each.is_running for host in user.world.hosts for each in host.containers.values())
    command = f"volume adopt {(former if keeps_earlier else target).name}:{DATA}"
    assert f"'pyswarm {command}'" in user.run("service ps --no-trunc app_db")
    user.run(command)
    assert user.home().volumes[DATA].data == data


def _describe(user: User, host: Host, change: Callable[[NodeDescription], NodeDescription]) -> None:
    node = user.world.store.view.nodes.find(host.node_id)
    user.world.run(
        user.world.store.update(lambda tx: tx.update(replace(node, description=change(node.description))))
    )
    user.world.wait(5)


def test_a_task_runs_only_where_its_network_file_system_is_mounted(user: User) -> None:
    label = f"{PATHS_LABEL}={encode_paths({DATA: PathUse(share='nas:/export')})}"
    mount = f"type=bind,source={DATA},target=/data"
    first, second = user.world.hosts[1:]
    _describe(user, first, lambda description: replace(description, shares={"/srv": "nas:/other"}))
    user.run(f"service create -d --no-resolve-image --name db --label {label} --mount {mount} db")
    assert "network file system not mounted on 2 nodes" in user.run("service ps --no-trunc db")
    _describe(user, second, lambda description: replace(description, shares={"/srv": "nas:/export"}))
    assert (user.home(), user.records) == (second, {})


def test_the_plan_names_the_label_for_a_path_that_is_only_read(user: User) -> None:
    host = user.world.hosts[1]
    host.volumes["/srv/conf"] = Directory((5,))
    user.up(db=[f"{DATA}:/data", "/srv/conf:/conf:ro"])
    user.back_up()
    assert "'pyswarm.path./conf: include'" in user.run(f"node failover --dry-run {host.name}", is_ok=False)
    user.up(labels={"pyswarm.path./conf": "include"}, db=[f"{DATA}:/data", "/srv/conf:/conf:ro"])
    user.run("volume backup /srv/conf")
    user.run(f"node failover --dry-run {host.name}")


def _up_on(user: User, host: Host, project: str = "app", *, is_ok: bool = True) -> str:
    deploy = {"placement": {"constraints": [f"node.hostname=={host.name}"]}}
    service = {"image": "db", "pull_policy": "never", "volumes": [f"{DATA}:/data"], "deploy": deploy}
    user.world.write_project({"db": service}, {})
    return user.run(f"compose -p {project} up -d", is_ok=is_ok)


@pytest.mark.parametrize("is_down", [False, True])
def test_a_new_constraint_leads_to_a_copy_that_the_user_has_made(user: User, is_down: bool) -> None:
    former, target = user.world.hosts[1:]
    _up_on(user, former)
    user.write(1)
    if is_down:
        user.run("compose down")
    assert "constraints allow only" in _up_on(user, target, is_ok=False)
    target.volumes[DATA] = Directory((1, 2))
    assert f"{target.name}:{DATA} is used from now on" in _up_on(user, target)
    assert (user.home(), user.started_on[-1], former.volumes[DATA].data) == (target, (1, 2), (1,))
    _up_on(user, former, is_ok=False)


def test_a_new_constraint_does_not_take_another_project_to_a_copy(user: User) -> None:
    former, target = user.world.hosts[1:]
    _up_on(user, former)
    user.write(1)
    user.up("other")
    target.volumes[DATA] = Directory((7,))
    assert "may share it" in _up_on(user, target, is_ok=False)
    assert user.records[DATA].node_id == former.node_id


def test_up_says_that_a_path_was_deleted_while_its_project_was_down(user: User) -> None:
    user.up()
    host = user.write(1)
    user.run("compose down -v")
    del host.volumes[DATA]
    command = f"volume rm {host.name}:{DATA}"
    assert f"start empty with 'pyswarm {command}'" in user.up()
    assert len(user.started_on) == 1
    user.run(command)
    user.world.wait(20)
    assert user.started_on == [(), ()]


def test_a_client_without_details_is_not_shown_an_outdated_copy(user: User) -> None:
    user.up()
    former = user.write(1)
    (target,) = user.others(former)
    user.run(f"volume move {DATA} {target.name}")
    paths, states = [DATA, f"{DATA}/logs", "/srv/app"], [PathState.DATA] * 3
    view = user.world.store.view
    assert without_outdated(view, target.node_id, paths, states) == tuple(states)
    assert without_outdated(view, former.node_id, paths, states) == (*[PathState.MISSING] * 2, PathState.DATA)


def test_a_project_is_restored_with_a_parent_that_is_too_large_for_the_schedule(user: User) -> None:
    user.run("swarm update --volume-backup-every 60s")
    user.up(db=[f"{DATA}:/data"], files=["/srv/app:/files"])
    user.write(1).volumes["/srv/app"].used_bytes = 21 * 10**9
    user.world.wait(200)
    user.run("swarm update --volume-backup-every 0")
    user.run("compose backup")
    user.write(1, 2)
    said = user.run("compose restore --force")
    assert re.search(r":/srv/app +\w{12} ", said)
    assert "stays as it is" not in said
    user.run(said.partition("Bring it back: pyswarm ")[2].splitlines()[0] + " --force")
    assert user.started_on[-2:] == [(1,), (1, 2)]


def test_a_restore_leaves_the_path_of_a_project_with_a_longer_name(user: User) -> None:
    user.up("app_old")
    host = user.write(1)
    user.back_up()
    user.write(1, 2)
    user.run("compose -p app_old down")
    user.up(db=["/srv/new:/data"])
    user.run("volume backup /srv/new")
    user.run("compose restore --force")
    assert host.volumes[DATA].data == (1, 2)


def test_a_bound_volume_does_not_stand_for_its_parent_in_a_replacement(user: User) -> None:
    options = {"type": "none", "o": "bind", "device": f"{DATA}/uploads"}
    service = {"image": "db", "pull_policy": "never", "volumes": [f"{DATA}:/data", "uploads:/uploads"]}
    user.world.write_project({"db": service}, {"uploads": {"driver_opts": options}})
    user.run("compose up -d")
    host, backup_id = user.write(1), user.back_up()
    host.volumes["app_uploads"] = Directory(options=options)
    said = user.run(f"volume restore --replace {backup_id} app_uploads", is_ok=False)
    assert f"is a part of {host.name}:{DATA}" in said


def test_more_tasks_than_fit_one_transaction_get_their_paths(user: User, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyswarm.manager.resources.volume_records.paths._MAX_TASKS", 1)
    user.up()
    user.run("service scale app_db=4")

    def forget(tx: Transaction) -> None:
        for task in list(tx.view.tasks.values()):
            tx.update(replace(task, paths=()))
        tx.update(replace(tx.view.services.find("app_db"), paths=()))

    user.world.run(user.world.store.update(forget))
    user.world.wait(1)
    assert [task.paths for task in user.world.store.view.tasks.values()] == [(DATA,)] * 4


def test_a_split_backup_set_is_named_and_keeps_a_tasks_data_together(
    user: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    user.up(a=["/srv/a:/a"], b=["/srv/a:/a:ro", "/srv/b:/b", "/srv/c:/c"])
    assert "one moment" not in user.run("compose backup")
    earlier = {backup.id for backup in user.world.store.view.backups.values()}
    monkeypatch.setattr("pyswarm.manager.volume_data.backups.sets.MAX_MEMBERS", 2)
    assert "not all of one moment" in user.run("compose backup").splitlines()[-1]
    made = [backup for backup in user.world.store.view.backups.values() if backup.id not in earlier]
    assert {backup.spec.name for backup in made if len(backup.backup_set) == 2} == {"/srv/b", "/srv/c"}


def test_up_says_how_to_drop_a_constraint_that_blocks_the_failover_of_a_removed_host(user: User) -> None:
    user.up()
    lost = user.write(1)
    user.back_up()
    user.run(f"service update --detach --constraint-add node.hostname=={lost.name} app_db")
    user.lose(lost)
    user.run(f"node rm --force {lost.name}")
    assert "change the service's constraints" in user.run(f"node failover --force {lost.name}", is_ok=False)
    update, failover, _ = suggested_in(user.run("compose -p app up -d", is_ok=False))
    user.run(" ".join(update))
    user.run(" ".join([*failover, "--force"]))
    user.up()
    assert user.home().volumes[DATA].data == (1,)
