"""On a simulated swarm: no automatic backup starts before the size of its data is known, and a media library
delays no first backup of other data."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.host import Directory
from support.simulated.jobs import Job
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.move_in.backup import back_up
from pyswarm.common.types.backup import Backup, BackupOrder, BackupResult
from pyswarm.common.types.large_data import LARGE_DATA_BYTES
from pyswarm.common.types.volume import Obstacle
from pyswarm.manager.volume_data.backups import records, sets

pytestmark = pytest.mark.slow

DATABASE, PATH, VOLUME = "app_db", "/srv/media", "app_media"
LARGE_BYTES = 22 * 10**9
HOUR_S = 3600
#: A first backup is due a minute after the tasks are healthy.
FIRST_BACKUP_WITHIN_S = 150
DAILY = {"pyswarm.backup-every": "1d", "pyswarm.backup-max-pause": "5s"}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=2) as made:
        yield made


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    return outcome.output


def up(
    world: World,
    *libraries: str,
    image: str = "app:1",
    labels: dict[str, str] | None = None,
    has_database: bool = True,
    is_one_task: bool = True,
    has_job: bool = False,
) -> str:
    """Deploys the libraries and a database on one host. ``labels`` are those of the libraries that are volumes."""
    mounts = [f"{name.removeprefix('app_')}:/media/{number}" for number, name in enumerate(libraries)]
    database = ["db:/data"] if has_database else []
    constraint = f"node.hostname=={world.hosts[1].name}"
    common = {"image": image, "pull_policy": "never", "deploy": {"placement": {"constraints": [constraint]}}}
    if is_one_task:
        services = {"app": {**common, "volumes": mounts + database}}
    else:
        services = {"app": {**common, "volumes": mounts}, "db": {**common, "volumes": database}}
    if has_job:
        services["migrate"] = {**common, "deploy": {"mode": "replicated-job"}}
    world.write_project(services, {"db": {}, "media": {"labels": labels or {}}})
    output = run(world, "compose up -d")
    world.wait(5)
    return output


def directory(world: World, name: str) -> Directory:
    return world.hosts[1].volumes[name]


def fill(world: World, name: str, *, survey_s: float = 0, backup_s: float = 0) -> None:
    library = directory(world, name)
    library.data, library.used_bytes, library.survey_s, library.backup_s = (1,), LARGE_BYTES, survey_s, backup_s
    library.busy_bytes = 0


def backups(world: World) -> list[Backup]:
    return records.distinct(world.store.view, records.listed(world.store.view))


def backed_up(world: World) -> set[str]:
    return {backup.spec.name for backup in backups(world)}


def ever_begun(world: World, name: str) -> bool:
    """Returns whether any operation has begun to back up the volume or path."""
    (volume,) = world.store.view.volumes.named(name)
    operations = world.store.view.operations.values()
    return any(op.spec.kind == records.BACKUP and volume.id in op.spec.volumes for op in operations)


def back_up_after_move(world: World) -> str:
    """Runs the last step of ``up --move-in`` in place of the body of another command, and returns the output."""

    def instead(client: Client, project: str, *_args: object) -> dict[str, list[str]]:
        back_up(client, project)
        raise SystemExit(0)

    with mock.patch("pyswarm.cli.commands.compose.data.ask", instead):
        return run(world, "compose backup")


@pytest.mark.parametrize("library", [PATH, VOLUME])
@pytest.mark.parametrize("survey_s", [0, HOUR_S], ids=["few files", "many files"])
@pytest.mark.parametrize("default_schedule", ["1h", "0"])
def test_the_backup_after_a_move_takes_the_database_and_leaves_the_library(
    world: World, library: str, survey_s: float, default_schedule: str
) -> None:
    run(world, f"swarm update --volume-backup-every {default_schedule}")
    up(world, library)
    fill(world, library, survey_s=survey_s)
    began_s = world.loop.time()
    output = back_up_after_move(world)
    assert world.loop.time() - began_s < 30
    assert backed_up(world) == {DATABASE}
    assert not ever_begun(world, library)
    assert f"{library}: {'its size is not known yet' if survey_s else 'it is larger than'}" in output


def test_a_move_waits_for_the_size_of_its_only_data(world: World) -> None:
    up(world, PATH, has_database=False)
    directory(world, PATH).survey_s = 20
    output = back_up_after_move(world)
    assert "Waiting for the measuring of" in output
    assert backed_up(world) == {PATH}


def test_a_move_does_not_wait_without_end(world: World) -> None:
    up(world, PATH, has_database=False)
    fill(world, PATH, survey_s=HOUR_S)
    with mock.patch("pyswarm.cli.deploy.project_data.stalls.STALL_TIMEOUT_S", 30):
        assert f"{PATH} is still in progress" in back_up_after_move(world)
    assert not ever_begun(world, PATH)


def test_a_move_leaves_a_library_to_its_own_schedule(world: World) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, VOLUME, labels=DAILY)
    # The schedule may begin at once, so its backup has to outlast the command.
    fill(world, VOLUME, backup_s=30)
    assert "its schedule backs it up in the background" in back_up_after_move(world)
    assert backed_up(world) == {DATABASE}
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert backed_up(world) == {DATABASE, VOLUME}
    assert "WARNING" not in up(world, VOLUME, labels=DAILY, image="app:2")


@pytest.mark.parametrize("library", [PATH, VOLUME])
def test_a_deployment_leaves_out_a_library_that_was_filled_after_its_last_backup(
    world: World, library: str
) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, library)
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert backed_up(world) == {DATABASE, library}
    fill(world, library)
    directory(world, DATABASE).data = (2,)
    refusal = world.pyswarm("compose", "up", "-d", "--force-recreate", "--require-backup")
    assert not refusal.is_ok
    assert "it is larger than 20 GB" in refusal.output
    directory(world, DATABASE).data = (3,)
    warning = up(world, library, image="app:2").splitlines()[-3]
    assert "'rollback --data' will not work for" in warning
    assert "it is larger than 20 GB" in warning
    assert {backup.spec.name for backup in backups(world) if backup.is_for_deployment} == {DATABASE}


@pytest.mark.parametrize(
    ("survey_s", "wait_s"), [(20, 0), (0, HOUR_S + FIRST_BACKUP_WITHIN_S)], ids=["new", "known"]
)
def test_a_library_stops_no_job(world: World, survey_s: float, wait_s: float) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, PATH)
    fill(world, PATH, survey_s=survey_s)
    world.wait(wait_s)
    directory(world, DATABASE).data = (2,)
    assert "it is larger than 20 GB" in up(world, PATH, has_job=True)
    assert {backup.spec.name for backup in backups(world) if backup.is_for_deployment} == {DATABASE}


def test_a_library_that_its_host_refuses_for_its_many_new_files_stops_no_job(world: World) -> None:
    run(world, "swarm update --volume-backup-every 1h --large-backups hosts")
    up(world, VOLUME)
    fill(world, VOLUME)
    world.wait(2 * FIRST_BACKUP_WITHIN_S)
    directory(world, DATABASE).data = directory(world, VOLUME).data = (2,)
    directory(world, VOLUME).backed_up_bytes.clear()
    output = up(world, VOLUME, has_job=True)
    assert (output.count("Backing up"), "its schedule backs it up in the background" in output) == (2, True)
    assert {backup.spec.name for backup in backups(world) if backup.is_for_deployment} == {DATABASE}


def test_a_deployment_takes_data_that_is_slow_to_measure_if_its_last_backup_was_small(world: World) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, PATH)
    world.wait(FIRST_BACKUP_WITHIN_S)
    directory(world, PATH).survey_s, directory(world, PATH).data = HOUR_S, (2,)
    began_s = world.loop.time()
    assert "WARNING" not in up(world, PATH, image="app:2")
    assert world.loop.time() - began_s < 30
    assert PATH in [backup.spec.name for backup in backups(world) if backup.is_for_deployment]


def test_a_user_s_backup_takes_the_library(world: World) -> None:
    up(world, PATH)
    fill(world, PATH, survey_s=HOUR_S)
    run(world, "compose backup")
    assert backed_up(world) == {DATABASE, PATH}


@pytest.mark.parametrize("is_one_task", [True, False], ids=["one set", "one host"])
def test_the_schedule_backs_up_the_database_while_it_measures_libraries(world: World, is_one_task: bool) -> None:
    libraries = [VOLUME, *(f"{PATH}-{number}" for number in range(6))]
    run(world, "swarm update --volume-backup-every 1h")
    up(world, *libraries, is_one_task=is_one_task)
    for name in libraries:
        fill(world, name, survey_s=600)
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert backed_up(world) == {DATABASE}
    world.wait(600)
    assert not any(ever_begun(world, name) for name in libraries)
    marked = [volume for volume in world.store.view.volumes.values() if volume.unprotected is Obstacle.TOO_LARGE]
    assert {volume.spec.name for volume in marked} == set(libraries)


def test_a_set_is_made_once_its_slow_member_is_known_to_be_small(world: World) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, PATH)
    directory(world, PATH).survey_s = 200
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert backed_up(world) == {DATABASE}
    world.wait(200)
    newest = {backup.spec.name: backup for backup in backups(world)}
    assert newest.keys() == {DATABASE, PATH}
    assert sets.is_one_set(newest.values())


@pytest.mark.parametrize("is_one_task", [True, False], ids=["one set", "one host"])
def test_a_library_with_its_own_schedule_goes_after_the_database(world: World, is_one_task: bool) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, VOLUME, labels=DAILY, is_one_task=is_one_task)
    fill(world, VOLUME, backup_s=600)
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert backed_up(world) == {DATABASE}
    world.wait(600)
    newest = {backup.spec.name: backup for backup in backups(world)}
    assert newest.keys() == {DATABASE, VOLUME}
    assert sets.is_one_set(newest.values()) is is_one_task


def test_a_first_backup_runs_beside_the_backup_of_a_library(world: World) -> None:
    run(world, "swarm update --volume-backup-every 1h")
    up(world, VOLUME, labels=DAILY, has_database=False, is_one_task=False)
    fill(world, VOLUME, backup_s=HOUR_S)
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert ever_begun(world, VOLUME)
    up(world, VOLUME, labels=DAILY, is_one_task=False)
    world.wait(FIRST_BACKUP_WITHIN_S)
    assert backed_up(world) == {DATABASE}


def test_hosts_are_told_the_limit_of_each_volume(world: World) -> None:
    create, limits_bytes = Job.backup_create, {}

    def noting(job: Job, order: BackupOrder) -> BackupResult:
        limits_bytes[order.volume] = order.max_size_bytes
        return create(job, order)

    run(world, "swarm update --volume-backup-every 1h")
    up(world, VOLUME, labels=DAILY, is_one_task=False)
    with mock.patch.object(Job, "backup_create", noting):
        world.wait(FIRST_BACKUP_WITHIN_S)
    assert limits_bytes == {DATABASE: LARGE_DATA_BYTES, VOLUME: 0}
