"""Which deployments stop if their backup fails."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pyswarm.cli.deploy.planning.data_changes import ChangedService, data_risk, may_be_left_out, may_change_data

DATA = "/var/lib/postgresql/data"
JOB: Any = {"ReplicatedJob": {}}
VOLUMES: Any = [
    {"Name": "app_data", "Pyswarm": {}},
    {"Name": "of-image", "Pyswarm": {"ImageMount": {"ServiceName": "app_postgres", "Target": DATA}}},
    {"Name": "of-other-image", "Pyswarm": {"ImageMount": {"ServiceName": "app_web", "Target": "/uploads"}}},
]


def spec(name: str = "app_db", *, env: tuple[str, ...] = (), mode: Any = None, **mount: Any) -> Any:
    mounts = [{"Type": "volume", "Source": "app_data", "Target": DATA, **mount}] if mount else []
    container = {"Image": "image", "Mounts": mounts, "Env": list(env)}
    return {"Name": name, "Mode": mode or {"Replicated": {}}, "TaskTemplate": {"ContainerSpec": container}}


CASES = {
    "a job": (ChangedService(spec(mode=JOB), False), True),
    "a scheduled job": (ChangedService(spec(mode=JOB) | {"Labels": {"pyswarm.schedule": "@daily"}}, True), False),
    "a database's image": (ChangedService(spec(Target=DATA), True), True),
    "a database's other settings": (ChangedService(spec(Target=DATA), False), False),
    "a database without data": (ChangedService(spec(Source="app_new"), True), False),
    "a database on a path": (ChangedService(spec(Type="bind", Source="/srv/db"), True), True),
    "a database with PGDATA": (ChangedService(spec(env=("PGDATA=/db/16",), Target="/db"), True), True),
    "a database in its image's volume": (ChangedService(spec("app_postgres"), True), True),
    "a renamed database": (ChangedService(spec(), True, "app_postgres"), True),
    "a reader of a database's files": (ChangedService(spec(ReadOnly=True), True), False),
    "another service with data": (ChangedService(spec("app_web", Target="/files"), True), False),
}


@pytest.mark.parametrize(("service", "expected"), CASES.values(), ids=CASES)
def test_a_job_and_a_new_image_of_a_database_may_change_data(service: ChangedService, expected: bool) -> None:
    assert may_change_data([service], VOLUMES) is expected


STORED: Any = [
    *({**volume, "Pyswarm": {"Claims": [], **volume["Pyswarm"]}} for volume in VOLUMES),
    *({"Name": name, "Pyswarm": {"Claims": []}} for name in ("/srv/app", "/srv/apple", "app_1", "app_2")),
    {"Name": "app_db-h1", "Pyswarm": {"Claims": [{"ServiceName": "app_db"}]}},
]
DEVICE = {"DriverConfig": {"Name": "local", "Options": {"o": "bind", "type": "none", "device": "/srv/app"}}}
WRITTEN = {
    "a volume": (ChangedService(spec(Target="/files"), True), {"app_data"}),
    "the same image": (ChangedService(spec(Target="/files"), False), set()),
    "a reader": (ChangedService(spec(ReadOnly=True), True), set()),
    "a volume for each replica": (ChangedService(spec(Source="app_{{.Task.Slot}}"), True), {"app_1", "app_2"}),
    "another template": (ChangedService(spec(Source="app_db-{{.Node.Hostname}}"), True), {"app_db-h1"}),
    "a path in a record": (ChangedService(spec(Type="bind", Source="/srv/app/db"), True), {"/srv/app"}),
    "a path around records": (ChangedService(spec(Type="bind", Source="/srv"), True), {"/srv/app", "/srv/apple"}),
    "the host's root": (ChangedService(spec(Type="bind", Source="/"), True), set()),
    "a volume that is a path": (ChangedService(spec(Source="new", VolumeOptions=DEVICE), True), {"/srv/app"}),
    "a VOLUME of the image": (ChangedService(spec("app_web"), True), {"of-other-image"}),
    "a VOLUME under a mount": (ChangedService(spec("app_web", Target="/uploads"), True), {"app_data"}),
    "a renamed service": (ChangedService(spec(), True, "app_web"), {"of-other-image"}),
}


@pytest.mark.parametrize(("service", "expected"), WRITTEN.values(), ids=WRITTEN)
def test_only_the_data_that_a_new_image_writes_is_guarded(service: ChangedService, expected: set[str]) -> None:
    assert data_risk([service], STORED).written_names == expected


LARGE = {"IsTooLarge": True, "IsLeftToSchedule": True}
TODAY, YESTERDAY = {"At": "2026-01-01T13:00:00Z"}, {"At": "2026-01-01T11:00:00Z"}


@pytest.mark.parametrize(
    ("part", "expected"),
    [
        (TODAY, False),
        (LARGE, False),
        (LARGE | YESTERDAY, False),
        (LARGE | TODAY, True),
        (LARGE | TODAY | {"HasOwnSchedule": True}, False),
        ({"IsTooLarge": True}, True),
        ({"IsTooBusy": True}, True),
    ],
)
def test_which_guarded_data_may_be_left_out(part: Any, expected: bool) -> None:
    assert may_be_left_out(part, datetime(2026, 1, 2, 12, tzinfo=UTC)) is expected
