"""On a simulated swarm: empty directories, inner disks and the volumes of images get the care of named volumes."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.data_kinds import advised
from support.encodings import is_encoded_as
from support.failed_over_database import DATA, MIXED, PATHS, SAVED, UNSENT, WAL, Database, running_database
from support.simulated.agents import IMAGE_PATH, IMAGE_WITH_VOLUME
from support.simulated.host import Directory

from pyswarm.common.types import Volume
from pyswarm.common.types.volume import OutdatedCopy
from pyswarm.manager.consensus.state import entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state/volume_inner_disks_v8.hex"


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Database]:
    with running_database(tmp_path) as db:
        yield db


@pytest.mark.parametrize(("names", "moves_back"), [(PATHS, False), (MIXED, False), (PATHS, True)])
def test_an_empty_directory_returns_with_unsent_data(
    db: Database, names: tuple[str, ...], moves_back: bool
) -> None:
    db.up(names)
    lost = db.fail_over()
    lost.volumes[WAL].data = ()
    if moves_back:
        db.run(f"volume move -q {DATA} {lost.name}")
    said = db.run(f"{db.suggested()} --force")
    assert f"{WAL} becomes empty" in said
    assert said.count("recovery key") == 1
    assert db.started_on[-1] == {UNSENT, ()}
    assert db.unsent_problems() == []


def test_empty_directories_alone_are_no_unsent_data(db: Database) -> None:
    db.up(PATHS)
    db.fail_over(())
    assert db.unsent_problems() == []


@pytest.mark.parametrize("disk", [WAL, f"{WAL}/archive"])
def test_unsent_data_does_not_return_without_one_of_its_disks(db: Database, disk: str) -> None:
    for host in db.world.hosts:
        host.disks.add(disk)
    db.up(PATHS)
    lost = db.fail_over()
    command = f"{db.suggested()} --force"
    lost.disks.clear()
    lost.volumes[WAL].data = ()
    assert f"lacks the file system at {disk}" in db.run(command, is_ok=False)
    db.run(db.suggested())


@pytest.mark.parametrize("is_mounted_again", [True, False])
def test_a_task_waits_for_a_disk_inside_its_path(db: Database, is_mounted_again: bool) -> None:
    db.up((DATA,))
    db.write(SAVED)
    home, disk = db.home(), f"{DATA}/photos"
    home.disks.add(disk)
    db.world.wait(70)
    home.disks.clear()
    db.started_on.clear()
    db.run("service update -d --replicas 0 --restart-condition any app_db")
    db.run("service scale -d app_db=1")
    (problem,) = (problem for problem in db.status()["Problems"] if problem["ID"].endswith("/missing"))
    assert (problem["Title"], db.started_on) == (f"{disk} is missing on {home.name}", [])
    if is_mounted_again:
        home.disks.add(disk)
    else:
        db.run(*advised(problem["Remedy"], "adopt"))
    db.world.wait(70)
    assert db.started_on == [{SAVED}]


@pytest.mark.parametrize("way", ["undelete", "reversed", "down", "alone", "restore"])
def test_the_volume_of_an_image_returns_to_the_new_host_of_its_service(db: Database, way: str) -> None:
    mounts = [] if way == "alone" else ["data:/named"]
    service = {"image": IMAGE_WITH_VOLUME, "pull_policy": "never", "volumes": mounts}
    db.world.write_project({"db": service}, {"data": {}})
    db.run("compose up -d")
    ((former, container),) = ((host, found) for host in db.world.hosts for found in host.containers.values())
    for directory in former.volumes.values():
        directory.data = SAVED
    (name,) = set(container.volumes.values()) - {"app_data"}
    container.written[IMAGE_PATH] = name
    db.world.wait(5)
    backup_id = db.back_up(name)
    db.run("compose down -v")
    db.run(f"node update --availability pause {former.name}")
    commands = advised(db.run("compose up -d"), "undelete")
    if way != "alone":
        db.run(f"node update --availability active {former.name}")
    if way == "reversed":
        commands = [f"volume undelete --replace {name}", "volume undelete --replace app_data"]
    if way == "restore":
        commands = ["volume undelete --replace app_data", f"volume restore {backup_id} {name}"]
    if way == "down":
        db.run("compose down")
    for command in commands:
        db.run(command)
    if way == "down":
        db.run("compose up -d")
    db.world.wait(10)
    assert db.started_on[-1] == {SAVED}


@pytest.mark.parametrize("commands", [["compose -p app down -v"], ["compose down", "compose down -v"]])
def test_down_names_a_volume_that_was_there_before_the_project(db: Database, commands: list[str]) -> None:
    host = db.world.hosts[1]
    host.volumes["app_data"] = Directory(SAVED, is_foreign=True)
    db.up(("app_data",))
    *_, said = map(db.run, commands)
    assert f"{host.name}/app_data stays" in said
    db.run(*advised(said, "rm"))
    assert "app_data" not in host.volumes


def test_the_disks_of_a_path_are_stored_in_format_8() -> None:
    copy = OutdatedCopy(node_id="n", mount_point="/", inner_disks=("/a/b",))
    volume = Volume(id="v", inner_disks=("/a/b",), absent_inner_disk="/a/b", outdated=(copy,))
    assert is_encoded_as(entry.encode_object(volume), GOLDEN.read_text().strip())
