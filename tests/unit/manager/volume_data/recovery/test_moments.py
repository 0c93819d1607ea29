"""From which copies the volumes that one task writes continue, in a failover and in a recovery."""

import pytest
from msgspec.structs import replace
from support.loss_world import backup, node, running, service, volume
from support.status_world import NOW, ago, view_of

from pyswarm.common.types import Service, Volume
from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.volume_data.recovery.host_loss import LossPlanner
from pyswarm.manager.volume_data.recovery.loss_wording import swarm_summary, with_texts
from pyswarm.manager.volume_data.recovery.placement import plan_recovery

DB = service("db", "data", "wal")
MIXED = "the copies of data, wal are from different moments, so a database may fail to start from them"


def scheduled(name: str, of: Service = DB, standby: str = "", age_s: float = 3) -> Volume:
    found = volume(name, of, standby=standby, age_s=age_s)
    return replace(found, settings=replace(found.settings, backup_every_s=3600, backup_max_pause_s=5))


def backup_set(age_s: int, names: tuple[str, ...] = ("data", "wal")) -> list[Backup]:
    return [replace(backup(name, age_s=age_s), backup_set=dict.fromkeys(names, ago(age_s))) for name in names]


def swarm(*objects: Stored, is_down: bool = True) -> View:
    nodes = node("h1", is_down=is_down), node("h2"), node("h3")
    return view_of(*nodes, *running(DB, "h1"), scheduled("data"), scheduled("wal"), *objects)


def plan_of(view: View, *, is_consistent: bool = False) -> HostLossPlan:
    return with_texts(view, LossPlanner(view, NOW, is_consistent=is_consistent).plan("h1"))


def chosen(*objects: Stored, is_consistent: bool = False) -> tuple[str, bool]:
    """The copies, on which both commands must agree, and whether they are said to be of different moments."""
    view = swarm(*objects)
    planned = [each for group in plan_of(view, is_consistent=is_consistent).groups for each in group.volumes]
    found = [(each.backup_id, each.is_mixed) for each in sorted(planned, key=lambda each: each.name)]
    recovery = plan_recovery(view, is_consistent=is_consistent)
    assert [(each.backup_id, each.is_mixed) for each in recovery.volumes] == found
    return " ".join(each or "standby" for each, _ in found), any(is_mixed for _, is_mixed in found)


def test_the_newest_common_set_goes_before_a_newer_backup_of_one_volume() -> None:
    assert chosen(*backup_set(900), *backup_set(600), backup("wal", age_s=90)) == ("data-600 wal-600", False)


def test_an_unchanged_member_is_in_the_set_that_names_it() -> None:
    newer = replace(backup("wal", age_s=300), backup_set={"data": ago(900), "wal": ago(300)})
    assert chosen(*backup_set(900), newer, backup("data", age_s=90)) == ("data-900 wal-300", False)


def test_a_set_with_a_damaged_or_unreachable_member_is_passed_over() -> None:
    data, wal = backup_set(600)
    for lost in (
        replace(wal, state=BackupState.DAMAGED),
        replace(wal, repository=backup("wal", on="h1").repository),
    ):
        assert chosen(*backup_set(900), data, lost) == ("data-900 wal-900", False)


def test_a_removed_service_gets_its_set_too() -> None:
    claims = (replace(scheduled("data").claims[0], service_id=""),)
    volumes = [replace(scheduled(name), claims=claims) for name in ("data", "wal")]
    view = view_of(node("h1", is_down=True), node("h3"), *volumes, *backup_set(600), backup("wal", age_s=90))
    assert [each.backup_id for each in plan_recovery(view).volumes] == ["data-600", "wal-600"]


def test_a_volume_that_the_task_only_reads_continues_from_its_newest_copy() -> None:
    template = DB.spec.task_template
    data, wal = template.container_spec.mounts
    container = replace(template.container_spec, mounts=(data, replace(wal, read_only=True)))
    reader = replace(DB, spec=replace(DB.spec, task_template=replace(template, container_spec=container)))
    assert chosen(reader, *backup_set(600), backup("wal", age_s=90)) == ("data-600 wal-90", False)


def test_a_volume_that_has_left_the_sets_holds_none_back() -> None:
    db = service("db", "data", "wal", "big")
    copies = (*backup_set(9000, ("big", "data", "wal")), *backup_set(600))
    assert chosen(db, volume("big", db), *copies) == ("big-9000 data-600 wal-600", True)


@pytest.mark.parametrize(
    ("wal", "default", "consistent"),
    [
        (scheduled("wal", standby="h2"), ("standby standby", False), "standby standby"),
        (scheduled("wal", standby="h2", age_s=4), ("standby standby", True), "data-600 wal-600"),
        (scheduled("wal"), ("standby wal-600", True), "data-600 wal-600"),
    ],
)
def test_a_newer_standby_is_discarded_only_on_request(
    wal: Volume, default: tuple[str, bool], consistent: str
) -> None:
    objects = (scheduled("data", standby="h2"), wal, *backup_set(600))
    assert chosen(*objects) == default
    assert chosen(*objects, is_consistent=True) == (consistent, False)


def test_the_plan_shows_both_alternatives() -> None:
    view = swarm(scheduled("data", standby="h2"), *backup_set(600), is_down=False)
    assert plan_of(view).services[0].text == (
        "continues on h2 from a backup and a standby, and loses up to 10 minutes of writes to wal, "
        "3 seconds of writes to data; "
        f"{MIXED}; with --consistent a failover uses copies of one moment, "
        "and loses up to 10 minutes of writes to data, wal"
    )
    assert plan_of(view).token != plan_of(view, is_consistent=True).token


def test_the_plan_and_the_status_name_copies_of_different_moments() -> None:
    copies = backup("data", age_s=600), backup("wal", age_s=618)
    plan = plan_of(swarm(*copies, is_down=False))
    assert plan.services[0].text.endswith(MIXED)
    for text in (plan.summary, swarm_summary(swarm(*copies), [plan]), plan_of(swarm(*copies)).summary):
        assert MIXED in text.lower()


@pytest.mark.parametrize("is_down", [True, False])
def test_the_copies_of_volumes_on_two_lost_hosts_are_compared(is_down: bool) -> None:
    nodes = node("h1", is_down=True), node("h2", is_down=is_down), node("h3")
    volumes = volume("data", DB), volume("wal", DB, on="h2")
    view = view_of(*nodes, DB, *volumes, backup("data", age_s=600), backup("wal", age_s=90))
    # A volume on a host that is up does not continue from its backup, so that backup is not compared.
    expected = [True, True] if is_down else [False]
    assert [each.is_mixed for each in plan_recovery(view).volumes] == expected
    assert [each.is_mixed for group in plan_of(view).groups for each in group.volumes] == expected
