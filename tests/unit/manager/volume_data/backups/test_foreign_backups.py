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

DB = replace(loss_world.service("db", "data", "uploads"), created_at=ago(120))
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


def test_a_volume_that_has_moved_does_not_make_an_old_project_new() -> None:
    old = replace(DB, created_at=ago(2 * DAY_S))
    view = view_of(Cluster(id="c", backup_stores=STORES), old, volume(), EMPTY)
    with pytest.raises(FailedPrecondition, match="add --from old"):
        choice.choose(view, "shop", ProjectRestoreRequest(), ForeignBackups([foreign("theirs")], NOW))


def test_the_other_swarms_data_does_not_stand_in_for_backups_that_are_out_of_reach() -> None:
    restored = replace(volume(age_s=30 * DAY_S), replacement=Replacement(at=ago(29 * DAY_S), backup_id="theirs"))
    unreachable = replace(EMPTY, repository=replace(EMPTY.repository, node_id="removed"))
    with pytest.raises(FailedPrecondition, match=r"no usable backup of shop.*add --from old"):
        plan([restored, unreachable], [foreign("theirs", age_s=30 * DAY_S)])


def test_the_user_chooses_if_only_some_volumes_have_been_restored() -> None:
    restored = replace(volume(), replacement=Replacement(at=ago(90), backup_id="theirs"))
    with pytest.raises(FailedPrecondition, match="add --from old"):
        plan([restored, volume("uploads"), EMPTY], [foreign("theirs"), foreign("more", "uploads")])


@pytest.mark.parametrize(
    "backups",
    [
        [foreign("of-a", on="a"), foreign("of-b", on="b")],
        [replace(foreign("damaged"), state=BackupState.DAMAGED)],
    ],
    ids=["ambiguous", "damaged"],
)
def test_a_new_deployment_does_not_fall_back_to_its_empty_backup(backups: list[Backup]) -> None:
    found = plan([volume(), EMPTY], backups)
    assert (found.store, found.parts) == ("old", ())


def test_a_new_deployment_that_no_store_knows_gets_its_own_backup_only_on_request() -> None:
    with pytest.raises(FailedPrecondition, match=r"no backup of shop was found in a read-only store.*--at 0s"):
        plan([volume(), EMPTY], [])
    assert chosen([volume(), EMPTY], [], at=NOW) == {"h1/data": EMPTY.id}


def test_the_commands_for_the_backups_of_several_hosts_name_different_volumes() -> None:
    found = plan([volume(), volume(on="h2")], [foreign("of-a", on="a"), foreign("of-b", on="b", age_s=60)])
    commands = [part.reason.split("'")[1] for part in found.left_out if "'" in part.reason]
    assert commands == [f"pyswarm volume restore --replace {pair}" for pair in ("of-b h1/data", "of-a h2/data")]


def test_the_data_of_two_swarms_is_never_mixed() -> None:
    found = plan([volume(), volume("uploads"), loss_world.backup("uploads", age_s=60)], [foreign("theirs")])
    assert [(part.volume, part.backup_id) for part in found.parts] == [("h1/data", "theirs")]
    assert [(part.volume, part.reason) for part in found.left_out] == [
        ("h1/uploads", "the store old has no intact backup for it")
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
