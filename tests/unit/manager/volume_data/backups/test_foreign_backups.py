"""Which backups a project's restore takes when a read-only store has those of another swarm."""

from typing import Any

import pytest
from msgspec.structs import replace
from support import loss_world
from support.status_world import DAY_S, NOW, ago, view_of

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Cluster, Volume
from pyswarm.common.types.backup import Backup, BackupSpec, BackupState
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.common.types.project_data import ProjectData, ProjectRestoreRequest
from pyswarm.common.types.volume import ImageMount, Replacement
from pyswarm.manager.consensus.state import Stored
from pyswarm.manager.volume_data.backups.restoring.foreign import with_own_service
from pyswarm.manager.volume_data.projects import choice
from pyswarm.manager.volume_data.projects.foreign_backups import ForeignBackups

DB = loss_world.service("db", "data", "uploads")
STORES = BackupStores(read_only=(BackupStore(name="old", recovery_key="key"),))
EMPTY = loss_world.backup("data", age_s=60)


def volume(name: str = "data", *, on: str = "h1", age_s: float = 120) -> Volume:
    return replace(loss_world.volume(name, DB, on=on), created_at=ago(age_s), uid=name if on == "h1" else on)


def foreign(backup_id: str, name: str = "data", *, on: str = "lost", age_s: float = 3600, **spec: Any) -> Backup:
    return replace(
        loss_world.backup(name, age_s=age_s),
        id=backup_id,
        spec=BackupSpec(name=name, hostname=on, **{"labels": {STACK_LABEL: "shop"}, **spec}),
        repository=Repository(store="old", volume_id=f"{on}-{name}"),
        is_foreign=True,
    )


def plan(objects: list[Stored], backups: list[Backup], /, **request: Any) -> ProjectData:
    view = view_of(Cluster(id="c", backup_stores=STORES), DB, *objects)
    return choice.choose(view, "shop", ProjectRestoreRequest(**request), ForeignBackups(backups, NOW)).plan


def chosen(objects: list[Stored], backups: list[Backup], /, **request: Any) -> dict[str, str]:
    return {part.volume: part.backup_id for part in plan(objects, backups, **request).parts}


def test_a_new_deployment_gets_the_other_swarms_data_and_not_its_own_empty_backup() -> None:
    damaged = replace(foreign("damaged", age_s=600), state=BackupState.DAMAGED)
    backups = [foreign("older", age_s=7200), foreign("newer"), damaged]
    assert chosen([volume(), EMPTY], backups) == {"h1/data": "newer"}
    assert chosen([volume(), EMPTY], backups, at=ago(5000)) == {"h1/data": "older"}
    assert chosen([volume(), EMPTY], backups, backups=("older",), store="old") == {"h1/data": "older"}


def test_once_restored_a_project_gets_its_own_backups_unless_the_store_is_named() -> None:
    restored = replace(volume(), replacement=Replacement(at=ago(90), backup_id="another"))
    assert chosen([restored, EMPTY], [foreign("theirs")]) == {"h1/data": EMPTY.id}
    assert chosen([restored, EMPTY], [foreign("theirs")], store="old") == {"h1/data": "theirs"}


def test_the_user_chooses_for_a_project_with_a_history_of_its_own() -> None:
    objects: list[Stored] = [volume(age_s=2 * DAY_S), EMPTY]
    with pytest.raises(FailedPrecondition, match="add --from old for those of the store, or --at 0s"):
        plan(objects, [foreign("theirs")])
    assert chosen(objects, [foreign("theirs")], store="old") == {"h1/data": "theirs"}
    assert chosen(objects, [foreign("theirs")], at=NOW) == {"h1/data": EMPTY.id}
    assert chosen(objects, [foreign("unrelated", "other")]) == {"h1/data": EMPTY.id}


def test_the_data_of_two_swarms_is_never_mixed() -> None:
    found = plan([volume(), volume("uploads"), loss_world.backup("uploads", age_s=60)], [foreign("theirs")])
    assert [(part.volume, part.backup_id) for part in found.parts] == [("h1/data", "theirs")]
    assert [(part.volume, part.reason) for part in found.left_out] == [
        ("h1/uploads", "the store old has no backup for it")
    ]


def test_volumes_of_one_name_on_several_hosts_are_matched_by_hostname_or_left_to_the_user() -> None:
    backups = [foreign("of-h1", on="h1"), foreign("of-h2", on="h2")]
    assert chosen([volume(), volume(on="h2")], backups) == {"h1/data": "of-h1", "h2/data": "of-h2"}
    found = plan([volume()], backups)
    assert not found.parts
    assert "'pyswarm volume restore --replace of-h2 h1/data'" in found.left_out[-1].reason


def test_a_backup_that_no_volume_gets_is_named_unless_the_project_does_not_mount_it() -> None:
    others = [foreign("elsewhere", "/srv/data", labels={STACK_LABEL: "blog"}), foreign("unused", "former")]
    (part,) = plan([volume()], [foreign("theirs"), foreign("waiting", "uploads"), *others]).left_out
    assert "'pyswarm volume restore waiting uploads'" in part.reason


def test_an_anonymous_volume_is_found_by_its_replica_and_path() -> None:
    mount = ImageMount(service_name="db", slot=1, target="/var/lib/data", service_id=DB.id)
    present = replace(volume("ours"), spec=replace(volume("ours").spec, image_mount=mount))
    backup = foreign("theirs", "other-name", image_mount=replace(mount, service_id="other-id"))
    assert chosen([present], [backup]) == {"h1/ours": "theirs"}
    assert with_own_service(view_of(DB), backup).spec.image_mount == mount
