"""A mounted ``./file`` that is data gets a volume, and keeps it."""

import io
import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest
from support.mounted_project import files, template_of, written_project

from pyswarm.cli.composefile.cluster.translate import Translation, translate
from pyswarm.cli.deploy.current.files import deployed_files
from pyswarm.cli.deploy.storage.directories.scan import scan
from pyswarm.cli.deploy.storage.directories.seeding import archive
from pyswarm.cli.deploy.storage.placement.shadowing import require_same_volumes
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.compatibility.previous_release import FORMAT, NEW_FORMAT
from pyswarm.common.docker.secret_archives import unpack
from pyswarm.common.nodes.engine_support import needs_of
from pyswarm.common.types import NodeDescription, TaskSpec
from pyswarm.common.types.container import ContainerSpec, Mount

MOUNT = "./acme.json:/acme.json"


class Swarm:
    """Has the services and volumes of the project's last deployment."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.services: dict[str, Any] = {}
        self.volumes: set[str] = set()
        self.host_format = NEW_FORMAT

    def get(self, path: str) -> Any:
        if path == "/nodes":
            return [{"Description": msgspec.to_builtins(with_format(NodeDescription(), self.host_format))}]
        return {"Volumes": [{"Name": name} for name in self.volumes]}

    def listed(self, *_args: object, **_query: object) -> Any:
        return list(self.services.values())

    def plan(self, **services: Any) -> Translation:
        project = written_project(self.directory, **services)
        return translate(project, deployed_files=deployed_files(cast("Any", self), project))

    def up(self, **services: Any) -> Translation:
        found = self.plan(**services)
        self.services = {spec["Name"]: {"Spec": spec} for spec in found.stack.services}
        self.volumes |= found.storage.directories.keys()
        return found


@pytest.fixture
def swarm(tmp_path: Path) -> Swarm:
    files(tmp_path / "app", {"acme.json": ""})
    return Swarm(tmp_path / "app")


def mounts(found: Translation, name: str = "a") -> Any:
    return template_of(found.stack.services, name)["ContainerSpec"].get("Mounts", [])


def members(found: Translation, portable: str) -> dict[str, tuple[bool, int]]:
    """Returns whether each member of a new volume is a file, and its mode."""
    (directory,) = (known for known in found.storage.directories.values() if known.portable == portable)
    with tarfile.open(fileobj=io.BytesIO(b"".join(archive(directory)))) as tar:
        return {member.name: (member.isfile(), member.mode) for member in tar}


def test_an_empty_file_is_a_volume_that_any_engine_can_mount(swarm: Swarm) -> None:
    (swarm.directory / "acme.json").chmod(0o600)
    found = swarm.up(a=[MOUNT], b=[f"{MOUNT}:ro"])
    (written,), (read,) = mounts(found), mounts(found, "b")
    assert (written["Source"], written["VolumeOptions"]["Subpath"]) == ("p_acme.json-422133d7", "acme.json")
    assert (read, found.stack.secrets) == ({**written, "ReadOnly": True}, [])
    assert members(found, "./acme.json") == {".": (False, 0o755), "acme.json": (True, 0o600)}
    assert list(scan(found.storage.directories[written["Source"]]).entries) == [b"acme.json"]
    container = ContainerSpec(mounts=(msgspec.convert(written, Mount),))
    assert needs_of(TaskSpec(container_spec=container)).options == ()


def test_a_sqlite_database_is_a_volume(swarm: Swarm) -> None:
    with closing(sqlite3.connect(swarm.directory / "app.db")) as database:
        database.execute("create table orders (id)")
    found = swarm.up(a=["./app.db:/srv/db"])
    assert {mount["Target"]: mount["VolumeOptions"]["Subpath"] for mount in mounts(found)} == {
        "/srv/db": "app.db",
        "/srv/db-wal": "app.db-wal",
        "/srv/db-shm": "app.db-shm",
    }


def test_an_empty_file_that_may_become_a_database_has_an_empty_log_with_its_mode(swarm: Swarm) -> None:
    (swarm.directory / "app.db").touch(0o600)
    found = swarm.up(a=["./app.db:/app.db"])
    names = ["app.db", "app.db-wal", "app.db-shm"]
    assert members(found, "./app.db") == {".": (False, 0o755), **dict.fromkeys(names, (True, 0o600))}
    (directory,) = found.storage.directories.values()
    assert list(scan(directory).entries) == [name.encode() for name in names]


def test_a_database_is_sent_with_the_commits_in_its_log(swarm: Swarm, tmp_path: Path) -> None:
    with closing(sqlite3.connect(swarm.directory / "app.db")) as database:
        database.executescript("pragma journal_mode=wal; create table orders (id); insert into orders values (7)")
        (directory,) = swarm.up(a=["./app.db:/app.db"]).storage.directories.values()
        with tarfile.open(fileobj=io.BytesIO(b"".join(archive(directory)))) as tar:
            tar.extractall(tmp_path / "volume", filter="data")
    with closing(sqlite3.connect(tmp_path / "volume/app.db")) as copy:
        assert copy.execute("select id from orders").fetchall() == [(7,)]


@pytest.mark.parametrize(
    ("other", "targets"),
    [
        ("/srv/data:/data:ro", ["/data", "/data/db"]),
        ("/srv/log:/data/db-wal", ["/data/db", "/data/db-shm", "/data/db-wal"]),
        ("./conf:/data:ro", ["/data/db", "/data/db-shm", "/data/db-wal"]),
    ],
)
def test_a_log_is_mounted_only_where_a_mount_is_possible(swarm: Swarm, other: str, targets: list[str]) -> None:
    files(swarm.directory, {"app.db": "", "conf/settings": "x"})
    assert sorted(mount["Target"] for mount in mounts(swarm.up(a=["./app.db:/data/db", other]))) == targets


@pytest.mark.parametrize(
    "services",
    [
        {"a": [f"{MOUNT}:ro"]},
        {"a": ["./compose.yaml:/settings"]},
        {"a": {"volumes": [MOUNT], "scale": 2}},
        {"a": [MOUNT], "b": {"volumes": [f"{MOUNT}:ro"], "deploy": {"mode": "global"}}},
    ],
)
def test_other_files_are_read_only(swarm: Swarm, services: Any) -> None:
    found = swarm.up(**services)
    assert (mounts(found), len(found.stack.secrets)) == ([], 1)


def test_a_file_that_is_deployed_already_stays_read_only(swarm: Swarm) -> None:
    swarm.up(a={"volumes": [MOUNT], "scale": 2})
    assert mounts(swarm.up(a=[MOUNT])) == []


def test_no_file_gets_a_new_volume_while_a_host_runs_the_previous_release(swarm: Swarm) -> None:
    files(swarm.directory, {"new.json": ""})
    first = mounts(swarm.up(a=[MOUNT]))
    swarm.host_format = FORMAT
    found = swarm.plan(a=[MOUNT, "./new.json:/new.json"])
    assert (mounts(found), len(found.stack.secrets)) == (first, 1)


@pytest.mark.parametrize("is_down", [False, True])
def test_a_file_keeps_its_volume_whatever_the_client_has(swarm: Swarm, is_down: bool) -> None:
    first = mounts(swarm.up(a=[MOUNT]))
    if is_down:
        swarm.services = {}
    files(swarm.directory, {"acme.json": "{}"})
    assert mounts(swarm.plan(a=[MOUNT])) == first
    assert mounts(swarm.plan(a={"volumes": [MOUNT], "scale": 2})) == first
    (swarm.directory / "acme.json").unlink()
    assert mounts(swarm.plan(a=[MOUNT])) == first


def test_a_directory_in_the_files_place_does_not_leave_the_data_behind(swarm: Swarm) -> None:
    swarm.up(a=[MOUNT])
    (swarm.directory / "acme.json").unlink()
    (swarm.directory / "acme.json").mkdir()
    found = swarm.plan(a=[MOUNT])
    with pytest.raises(CliError, match="has changed between a file and a directory"):
        require_same_volumes(found.stack, found.storage, [*found.storage.directories.values()], swarm.services)


def test_a_mounted_directory_around_the_file_shows_its_volume(swarm: Swarm) -> None:
    files(swarm.directory, {"conf/state.json": ""})
    found = swarm.plan(a=["./conf:/conf:ro", "./conf/state.json:/state.json"])
    assert [mount["Target"] for mount in mounts(found)] == ["/conf/state.json", "/state.json"]
    assert [entry.mode for entry in unpack(secret.data for secret in found.stack.secrets)][1:] == [0o100644]
    found = swarm.plan(a=["./conf:/conf", "./conf/state.json:/state.json"])
    assert members(found, "./conf")["state.json"] == (True, 0o644)


def test_a_file_in_the_existing_volume_of_a_directory_gets_no_second_volume(swarm: Swarm) -> None:
    files(swarm.directory, {"conf/state.json": ""})
    swarm.up(a=["./conf:/conf"])
    found = swarm.plan(a=["./conf:/conf", "./conf/state.json:/state.json"])
    assert [mount["Target"] for mount in mounts(found)] == ["/conf"]
