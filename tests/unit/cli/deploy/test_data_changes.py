"""Which deployments stop if their backup fails."""

from typing import Any

import pytest

from pyswarm.cli.deploy.planning.data_changes import ChangedService, may_change_data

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
