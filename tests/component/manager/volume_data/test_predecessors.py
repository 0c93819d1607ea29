"""On a simulated swarm: a project's volume that is removed and made again remembers the volume before it."""

import re
import shlex
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.agents import IMAGE_PATH, IMAGE_WITH_VOLUME
from support.simulated.host import Data, Directory, Host
from support.simulated.world import World

from pyswarm.common.types import Volume, timestamp
from pyswarm.manager.resources.volume_records import removed
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.outdated import removed_volumes
from pyswarm.manager.volume_data.backups.keeping import retention

pytestmark = pytest.mark.slow

NAMES = ("app_data", "app_files")
HOURLY = {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "30s"}


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*shlex.split(command))
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(5)
    return outcome.output


def up(world: World, *, image: str = "db:1", labels: Any = None) -> str:
    services = {
        "db": {"image": image, "pull_policy": "never", "volumes": ["data:/data", "files:/files"]},
        "web": {"image": "web", "pull_policy": "never"},
    }
    world.write_project(services, {key: {"labels": dict(labels or {})} for key in ("data", "files")})
    return run(world, "compose up -d")


def record(world: World, name: str = "app_data") -> Volume:
    (volume,) = world.store.view.volumes.named(name)
    return volume


def directory(world: World, name: str) -> Directory:
    return world.host(record(world, name).node_id).volumes[name]


def write(world: World, number: int) -> None:
    for name in NAMES:
        directory(world, name).data = (number,)


def found(world: World) -> list[Data]:
    return [directory(world, name).data for name in NAMES]


def back_up_and_remove(world: World, number: int) -> str:
    """Returns a time at which the volumes existed and had a backup with ``number``."""
    write(world, number)
    run(world, "compose backup")
    at = timestamp(world.loop.now()).isoformat()
    world.wait(2)
    run(world, "compose down -v")
    return at


def suggested(output: str) -> list[str]:
    return re.findall(r"'pyswarm ([^']*(?:restore|undelete)[^']*)'", output)


def empty_trash(world: World) -> None:
    for host in world.hosts:
        host.trash.clear()


def test_a_restore_to_a_time_takes_the_backups_of_the_volumes_that_existed_then(world: World) -> None:
    times = {}
    for number in (1, 2):
        up(world)
        times[number] = back_up_and_remove(world, number)
    up(world)
    for number, at in times.items():
        said = run(world, f"compose restore --force --at {at}")
        assert "its backup is from the earlier volume app_data, which was removed at" in said
        assert found(world) == [(number,)] * 2


def test_a_restore_to_a_later_time_takes_no_backup_of_a_removed_volume(world: World) -> None:
    up(world)
    back_up_and_remove(world, 1)
    at = timestamp(world.loop.now()).isoformat()
    up(world)
    assert "it has no backup from then" in run(world, f"compose restore --force --at {at}", is_ok=False)


@pytest.mark.parametrize("has_own_backup", [False, True])
def test_a_plain_restore_only_names_the_backups_of_a_removed_volume(world: World, has_own_backup: bool) -> None:
    up(world, labels={"pyswarm.backup-every": "0"})
    back_up_and_remove(world, 1)
    up(world, labels={"pyswarm.backup-every": "0"})
    write(world, 2)
    if has_own_backup:
        run(world, "compose backup")
    said = run(world, "compose restore --force", is_ok=has_own_backup)
    assert found(world) == [(2,)] * 2
    (command,) = set(suggested(said))
    run(world, f"{command} --force")
    assert found(world) == [(1,)] * 2


def test_a_failover_finds_no_backup_of_a_removed_volume(world: World) -> None:
    up(world)
    former = record(world).uid
    back_up_and_remove(world, 1)
    up(world)
    assert [predecessor.uid for predecessor in record(world).predecessors] == [former]
    backups = [copy.backup for copy in Dataset(record(world)).copies(world.store.view)]
    assert not any(backup and backup.repository.volume_id == former for backup in backups)


@pytest.mark.parametrize("command", ["compose -p other up -d --pull never", "stack deploy -d -c compose.yaml app"])
def test_another_project_or_a_stack_inherits_nothing(world: World, tmp_path: Path, command: str) -> None:
    up(world)
    back_up_and_remove(world, 1)
    (tmp_path / "compose.yaml").write_text(
        "services: {db: {image: db, volumes: ['data:/data']}}\nvolumes: {data: {name: app_data}}"
    )
    assert not suggested(run(world, command))
    assert record(world).predecessors == ()


def released_and_remade(world: World, *, is_remade: bool = True) -> None:
    """Deployment 1 was left with 1 in its volumes. Then one of them was removed."""
    up(world, labels=HOURLY)
    world.wait(20)
    write(world, 1)
    up(world, image="db:2", labels=HOURLY)
    world.wait(20)
    write(world, 2)
    run(world, "compose down db")
    run(world, "volume rm app_data")
    if is_remade:
        up(world, image="db:2", labels=HOURLY)


def test_a_rollback_gives_a_remade_volume_its_data(world: World) -> None:
    released_and_remade(world)
    assert "its backup is from the earlier volume app_data" in run(world, "compose rollback --data --force 1")
    assert found(world) == [(1,)] * 2


@pytest.mark.parametrize("is_remade", [False, True], ids=["removed", "remade by an earlier release"])
def test_a_rollback_restores_all_volumes_or_none(world: World, is_remade: bool) -> None:
    released_and_remade(world, is_remade=is_remade)
    if is_remade:
        world.run(world.store.update(lambda tx: tx.update(replace(record(world), predecessors=()))))
    said = run(world, "compose rollback --data --force 1", is_ok=False)
    assert directory(world, "app_files").data == (2,)
    (command,) = suggested(said)
    run(world, command)
    run(world, "compose rollback --data --force 1")
    assert found(world) == [(1,)] * 2


@pytest.mark.parametrize("is_remade", [False, True])
def test_the_backup_of_a_kept_deployment_outlasts_the_week_if_its_volume_was_remade(
    world: World, is_remade: bool
) -> None:
    released_and_remade(world, is_remade=is_remade)
    view = world.store.view
    (backup,) = (b for b in view.backups.values() if b.is_for_deployment and b.expires_at and not b.copy_of)
    assert backup.expires_at is not None
    changed = retention.after_removals(view, backup.expires_at + timedelta(seconds=1), ())
    assert next(b for b in changed if b.id == backup.id).is_removed is not is_remade


def test_a_full_list_forgets_a_volume_with_backups_last(world: World) -> None:
    up(world)
    kept = {record(world, name).uid for name in NAMES}
    back_up_and_remove(world, 1)
    with mock.patch.multiple(removed, MAX_REMOVED=3, may_be_in_trash=mock.Mock(return_value=False)):
        for _ in range(2):
            up(world, labels={"pyswarm.backup-every": "0"})
            run(world, "compose down -v")
    remembered = [volume.uid for volume in removed_volumes(world.store.view)]
    assert len(remembered) == 3
    assert kept < set(remembered)


def up_with_image_volume(world: World, number: int) -> tuple[str, Volume]:
    """Deploys a service that writes ``number`` to a ``VOLUME`` of its image."""
    world.write_project({"db": {"image": IMAGE_WITH_VOLUME, "pull_policy": "never"}}, {})
    said = run(world, "compose up -d")
    ((host, container),) = ((host, each) for host in world.hosts for each in host.containers.values())
    (name,) = container.volumes.values()
    host.volumes[name].data, container.written[IMAGE_PATH] = (number,), name
    world.wait(5)
    return said, record(world, name)


@pytest.mark.parametrize("is_in_trash", [False, True], ids=["backup", "trash"])
def test_up_names_the_way_back_to_the_volume_of_an_image(world: World, is_in_trash: bool) -> None:
    _, former = up_with_image_volume(world, 1)
    run(world, "compose backup")
    run(world, "compose down -v")
    if not is_in_trash:
        empty_trash(world)
    said, volume = up_with_image_volume(world, 2)
    assert volume.spec.name != former.spec.name
    assert f"the volume of app_db.1 at {IMAGE_PATH} starts empty" in said
    (command,) = suggested(said)
    run(world, command if is_in_trash else f"{command} --force")
    assert directory(world, volume.spec.name).data == (1,)


@pytest.mark.parametrize("is_in_trash", [False, True], ids=["backup", "trash"])
def test_up_names_the_way_back_to_a_removed_volume(world: World, is_in_trash: bool) -> None:
    up(world)
    back_up_and_remove(world, 1)
    if not is_in_trash:
        empty_trash(world)
    said = up(world)
    assert ("without the removed data of app_data" if is_in_trash else "volume app_data starts empty") in said
    for command in suggested(said):
        assert ("undelete" in command) is is_in_trash
        run(world, command)
    assert found(world) == [(1,)] * 2


def test_up_names_the_way_back_when_it_starts_a_stopped_service(world: World) -> None:
    up(world)
    write(world, 1)
    run(world, "compose stop")
    run(world, "volume rm app_data")
    (command,) = suggested(up(world))
    run(world, command)
    assert found(world) == [(1,)] * 2


def test_up_asks_only_the_host_of_a_removed_volume_for_its_trash(world: World) -> None:
    with mock.patch.object(Host, "list_trash", autospec=True, return_value=[]) as listed:
        up(world, labels={"pyswarm.backup-every": "0"})
        assert not listed.called
        host = world.host(record(world).node_id)
        run(world, "compose down -v")
        listed.reset_mock()
        assert "starts empty" not in up(world)
        up(world, image="db:2")
    assert listed.mock_calls == [mock.call(host)]
