"""On a simulated swarm: the writes that a failover has left behind are named, and return together."""

import json
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import wraps
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.failed_over_database import (
    DATA,
    LATER,
    MIXED,
    PATHS,
    SAVED,
    UNSENT,
    VOLUMES,
    WAL,
    Database,
    running_database,
)
from support.simulated import jobs
from support.simulated.host import Directory

from pyswarm.cli.commands.backup import commands as backup_commands
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import User, Volume
from pyswarm.common.types.replacement import FormerData, Swap
from pyswarm.common.types.volume import OutdatedCopy
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[4] / "golden/state/volume_unsent_path_v6.hex"


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Database]:
    with running_database(tmp_path) as db:
        yield db


@pytest.mark.parametrize("names", [VOLUMES, PATHS, MIXED])
def test_the_warning_stays_while_its_host_is_drained_and_off(db: Database, names: tuple[str, ...]) -> None:
    db.up(names)
    lost = db.fail_over()
    (before,) = db.unsent_problems()
    db.run(f"node update --availability drain {lost.name}")
    db.world.run(db.world.lose(lost))
    (away,) = db.unsent_problems()
    assert (away["Title"], away["Since"], away["Commands"]) == (before["Title"], before["Since"], [])
    db.world.bring_back(lost)
    assert db.unsent_problems() == [before]


@pytest.mark.parametrize("names", [VOLUMES, PATHS, MIXED])
def test_the_suggested_command_returns_all_data_of_the_task(db: Database, names: tuple[str, ...]) -> None:
    db.up(names)
    lost = db.fail_over()
    (problem,) = db.unsent_problems()
    assert all(name in problem["Remedy"] for name in (*names, lost.name))
    db.started_on.clear()
    said = db.run(f"{db.suggested()} --force")
    assert db.started_on == [{UNSENT}]
    assert db.status()["Problems"] == []

    db.run(said.partition("Bring it back: ")[2].splitlines()[0] + " --force")
    assert db.started_on == [{UNSENT}, {LATER}]
    assert db.unsent_problems() == []

    for line in said.partition("Once you no longer need it:\n")[2].splitlines():
        if line.startswith("  pyswarm "):
            db.run(line.strip())
    for path in set(names) & set(PATHS):
        del lost.volumes[path]
    assert db.status()["Problems"] == []


def test_a_service_outside_any_project_gets_its_data_back(db: Database) -> None:
    db.names = ("data", "wal")
    db.run("service create -d --no-resolve-image --name db --mount src=data,dst=/a --mount src=wal,dst=/b db")
    db.fail_over()
    db.started_on.clear()
    db.run(f"{db.suggested()} --force")
    assert db.started_on == [{UNSENT}]


@pytest.mark.parametrize("layout", ["link", "disk"])
def test_a_path_behind_a_link_or_on_a_disk_returns(db: Database, layout: str) -> None:
    host = db.world.hosts[1]
    host.volumes[DATA] = Directory(SAVED)
    if layout == "link":
        host.links[DATA] = "/srv/large/data"
    else:
        host.disks.add(DATA)
    db.up((DATA,))
    db.fail_over()
    db.run(f"{db.suggested()} --force")
    assert db.started_on[-1] == {UNSENT}


@pytest.mark.parametrize("is_disk", [False, True])
def test_a_path_is_still_named_after_a_move_has_taken_its_place(db: Database, is_disk: bool) -> None:
    db.up((DATA,))
    if is_disk:
        db.home().disks.add(DATA)
    lost = db.fail_over()
    db.run(f"volume move -q {DATA} {lost.name}")
    kept = f"{DATA}/.pyswarm-kept/data-unsent" if is_disk else f"{DATA}-unsent"
    assert f"{lost.name}:{kept}" in db.run(f"{db.suggested()} --dry-run")
    assert kept not in [entry["Name"] for entry in db.status().get("Unprotected", ())]
    db.run(f"{db.suggested()} --force")
    assert db.started_on[-1] == {UNSENT}
    del lost.volumes[kept]
    assert db.status()["Problems"] == []


def test_nobody_is_told_to_delete_a_path_that_is_in_use_inside_unsent_data(db: Database) -> None:
    db.up((DATA,))
    lost, inner = db.fail_over(), f"{DATA}/wiki"
    pinned = {"placement": {"constraints": [f"node.hostname=={lost.name}"]}}
    service = {"image": "db", "pull_policy": "never", "volumes": [f"{inner}:/data"], "deploy": pinned}
    db.world.write_project({"web": service}, {})
    db.run("compose -p wiki up -d")
    (problem,) = db.unsent_problems()
    assert f"except for {inner}" in problem["Remedy"]
    with db.world.as_user(User(name="ann", role="operator", stacks=("app",), allowed=("bind",))):
        (problem,) = db.unsent_problems()
    assert "except for a path of another stack" in problem["Remedy"]
    assert "wiki" not in json.dumps(problem)
    assert f"except for {inner}" in db.run(f"{db.suggested()} --force")


def failing_swap(name: str) -> AbstractContextManager[object]:
    """Returns a context in which hosts cannot swap the data of the volume ``name``."""
    swap = jobs.Job.replacement_swap

    @wraps(swap)
    def swap_other_volumes(job: jobs.Job, order: Swap) -> FormerData:
        if order.name == name:
            raise FailedPrecondition("the disk is full")
        return swap(job, order)

    return mock.patch.object(jobs.Job, "replacement_swap", swap_other_volumes)


def test_a_service_outside_any_project_does_not_start_on_partly_swapped_data(db: Database) -> None:
    db.names = ("data", "wal")
    db.run("service create -d --no-resolve-image --name db --mount src=data,dst=/a --mount src=wal,dst=/b db")
    db.fail_over()
    command = f"{db.suggested()} --force"
    db.started_on.clear()
    with failing_swap("wal"):
        said = db.run(command, is_ok=False)
    db.world.wait(70)
    assert db.started_on == []
    db.run(command)
    db.run(said.partition("and then run '")[2].partition("'")[0])
    assert db.started_on == [{UNSENT}]


@pytest.mark.parametrize("failed_command", ["compose restore", "volume restore-unsent"])
def test_all_unsent_data_returns_after_a_swap_that_failed_half_way(db: Database, failed_command: str) -> None:
    db.up(VOLUMES)
    db.fail_over()
    db.run("compose backup")
    command = f"{db.suggested()} --force"
    with failing_swap("app_wal"):
        db.run(command if failed_command in command else f"{failed_command} --force", is_ok=False)
    db.started_on.clear()
    said = db.run(command)
    db.run("compose start")
    assert db.started_on == [{UNSENT}]
    assert ("swapped by an earlier attempt" in said) is (failed_command in command)


def test_the_copy_that_a_move_leaves_has_no_unsent_writes(db: Database) -> None:
    db.up(PATHS)
    db.write(SAVED)
    former = db.home()
    (other,) = (host for host in db.world.hosts[1:] if host is not former)
    db.run(f"volume move -q {DATA} {other.name}")
    assert db.unsent_problems() == []
    assert "is no data that a failover" in db.run(f"volume restore-unsent -f {former.name}:{DATA}", is_ok=False)


def test_a_part_of_the_data_does_not_return(db: Database) -> None:
    db.up(VOLUMES)
    lost = db.fail_over()
    db.started_on.clear()
    part = f"volume restore-unsent --force {lost.name}/app_wal-unsent"
    assert f"restore-unsent {lost.name}/app_data-unsent {lost.name}/app_wal-unsent'" in db.run(part, is_ok=False)
    db.run(f"volume rm {lost.name}/app_data-unsent")
    assert "the same task writes to app_data" in db.run(part, is_ok=False)
    assert db.suggested() == f"pyswarm volume backup {lost.name}/app_wal-unsent"
    assert db.started_on == []


@pytest.mark.parametrize("names", [VOLUMES, MIXED])
def test_each_failover_has_a_command_of_its_own(db: Database, names: tuple[str, ...]) -> None:
    db.up(names)
    for number in (4, 5, 6, 7, 8):
        db.fail_over((1, number))
    by_time = sorted(db.unsent_problems(), key=lambda problem: problem["Remedy"].partition("failover at ")[2])
    for problem, number in zip(by_time, (4, 5, 6, 7, 8), strict=True):
        db.run(f"{problem['Commands'][0]} --force")
        assert db.started_on[-1] == {(1, number)}
    assert db.unsent_problems() == []


@pytest.mark.parametrize("names", [VOLUMES, MIXED])
def test_the_copies_of_two_failovers_do_not_return_together(db: Database, names: tuple[str, ...]) -> None:
    db.up(names)
    for number in (4, 5, 6):
        lost = db.fail_over((1, number))
    earlier, latest = "app_data-unsent", "app_data-unsent-2"
    wal = f"{lost.name}/app_wal-unsent-2" if names == VOLUMES else f"{lost.name}:{WAL}"
    mixed = f"volume restore-unsent --force {lost.name}/{earlier} '{wal}'"
    db.started_on.clear()
    assert "from different failovers" in db.run(mixed, is_ok=False)

    # Each volume now has one copy on the host.
    db.run(f"volume rm {lost.name}/{latest}")
    del lost.volumes[f"{names[1]}-unsent"]
    commands = [
        problem["Commands"][0] for problem in db.unsent_problems() if f"on {lost.name}" in problem["Title"]
    ]
    assert [command.split()[2] for command in commands] == ["backup", "backup"]
    assert "from different failovers" in db.run(mixed, is_ok=False)
    assert db.started_on == []


@pytest.mark.parametrize("names", [VOLUMES, PATHS])
def test_unsent_data_is_no_part_of_the_project_or_of_the_loss_of_a_host(
    db: Database, names: tuple[str, ...]
) -> None:
    db.run("swarm update --volume-backup-every 60s")
    db.up(names)
    db.world.wait(70)
    lost = db.fail_over()
    for name in list(lost.volumes):
        db.run(f"volume backup '{on_host(lost.name, name)}'")
    db.world.wait(200)
    assert "No service depends on" in db.run(f"node failover --dry-run {lost.name}")
    summary = db.status()["HostLoss"]
    assert "unsent" not in summary
    db.run("compose backup")
    assert "unsent" not in db.run("compose restore --force")
    assert {directory.data for directory in lost.volumes.values()} == {UNSENT}


def test_a_failover_never_continues_from_a_backup_of_unsent_data(db: Database) -> None:
    db.up((DATA,))
    lost = db.fail_over()
    db.run(f"volume backup {lost.name}:{DATA}")
    second = db.home()
    db.world.run(db.world.lose(second))
    db.world.wait(15)
    db.run(f"node failover --force {second.name}")
    assert db.started_on[-1] != {UNSENT}


def test_only_a_user_with_the_stack_and_bind_returns_a_path(db: Database) -> None:
    db.up(MIXED)
    lost = db.fail_over()
    command = f"{db.suggested()} --force"
    operator = User(name="ann", role="operator", stacks=("app",))
    with db.world.as_user(replace(operator, stacks=("other",), allowed=("bind",))):
        assert "is no data that a failover" in db.run(command, is_ok=False)
        db.run(f"volume backup '{lost.name}:{WAL}'", is_ok=False)
    with db.world.as_user(operator):
        assert "--allow bind" in db.run(command, is_ok=False)
    with db.world.as_user(replace(operator, allowed=("bind",))):
        db.run(command)
    assert db.started_on[-1] == {UNSENT}


def test_replacing_one_member_of_a_set_names_the_others(db: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    db.up(MIXED)
    db.write(SAVED)
    backup_id = db.back_up("app_data")
    db.write(LATER)
    command, other = f"volume restore --replace {backup_id} app_data", f"{db.home().name}:{WAL}"
    with monkeypatch.context() as patched:
        patched.setattr(backup_commands, "_has_terminal", lambda: True)
        said = db.run(command, is_ok=False)
        assert other in said
        assert "Are you sure" in said
        assert db.home().volumes["app_data"].data == LATER
        assert "Are you sure" not in db.run(f"{command} --force")
    assert f"WARNING: app_data forms a set with {other}" in db.run(command)
    assert db.home().volumes["app_data"].data == SAVED


def test_replacing_a_volume_that_is_alone_asks_nothing(db: Database) -> None:
    db.up(("app_data",))
    backup_id = db.back_up("app_data")
    assert "forms a set" not in db.run(f"volume restore --replace {backup_id} app_data")


def test_an_unsent_path_is_stored_in_format_6() -> None:
    volume = Volume(id="v", outdated=(OutdatedCopy(node_id="n", epoch=1, is_unsent=True),))
    assert is_encoded_as(entry.encode_object(volume), GOLDEN.read_text().strip())


def test_the_removal_of_a_node_says_that_no_service_uses_its_unsent_data(db: Database) -> None:
    db.up(VOLUMES)
    lost = db.fail_over()
    db.run(f"{db.suggested()} --force")
    said = db.run(f"node rm --force {lost.name}")
    assert said.count("and no service uses it; backup ") == len(VOLUMES)
    assert not any(words in said for words in ("waits for", "start empty", "backup recover"))
    for line in said.splitlines():
        if command := line.partition("forget it with ")[2]:
            db.run(command.strip("'"))
    assert all(volume.node_id != lost.node_id for volume in db.world.store.view.volumes.values())
