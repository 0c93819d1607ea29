"""Which mounts hold a database's data, and when replicas share one."""

from typing import Any

import pytest

from pyswarm.common.docker.databases import database_at, require_one_writer
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    ContainerSpec,
    Driver,
    GlobalService,
    Mount,
    Placement,
    ReplicatedJob,
    ReplicatedMode,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    VolumeOptions,
)

TWO = ServiceMode(replicated=ReplicatedMode(replicas=2))
GLOBAL = ServiceMode(everywhere=GlobalService())
NFS = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs"}))


def spec(
    mode: ServiceMode = TWO,
    env: tuple[str, ...] = (),
    per_node: int = 0,
    where: str = "node.role==worker",
    **mount: Any,
) -> ServiceSpec:
    mounted = Mount(**{"type": "volume", "source": "data", "target": "/var/lib/postgresql/data", **mount})
    container = ContainerSpec(mounts=(mounted,), env=env)
    template = TaskSpec(container_spec=container, placement=Placement(max_replicas=per_node, constraints=(where,)))
    return ServiceSpec(name="db", mode=mode, task_template=template)


def is_refused(service: ServiceSpec, *before: ServiceSpec) -> bool:
    try:
        require_one_writer(service, before)
    except InvalidArgument:
        return True
    return False


@pytest.mark.parametrize(
    ("path", "database"),
    [
        ("/var/lib/postgresql", "PostgreSQL"),
        ("/var/lib/postgresql/data/", "PostgreSQL"),
        ("/var/lib/postgresql/18/docker", "PostgreSQL"),
        ("/var/lib/mysql", "MySQL or MariaDB"),
        ("/bitnami/mariadb", "MySQL or MariaDB"),
        ("/data/db", "MongoDB"),
        ("/data", ""),
        ("/var/lib/mysql-files", ""),
        ("/var/lib/postgresql/backups", ""),
    ],
)
def test_data_directories(path: str, database: str) -> None:
    assert database_at(path) == database


@pytest.mark.parametrize(
    ("service", "is_shared"),
    [
        (spec(), True),
        (spec(type="bind", source="/srv/db"), True),
        (spec(source="data-{{.Node.Hostname}}"), True),
        (spec(target="/pg", env=("PGDATA=/pg/data",)), True),
        (spec(GLOBAL, volume_options=NFS), True),
        (spec(target="/pg", env=("PGDATA=/pgdata",)), False),
        (spec(target="/uploads"), False),
        (spec(read_only=True), False),
        (spec(source=""), False),
        (spec(source="data-{{ .Task.Slot }}"), False),
        (spec(env=("PGDATA=/var/lib/postgresql/data/{{.Task.Slot}}",)), False),
        (spec(per_node=1), False),
        (spec(GLOBAL), False),
        (spec(GLOBAL, where="node.hostname == h1", volume_options=NFS), False),
        (spec(GLOBAL, where="node.hostname != h1", volume_options=NFS), True),
        (spec(where="node.hostname == h1"), True),
        (spec(ServiceMode()), False),
        (spec(ServiceMode(replicated_job=ReplicatedJob(max_concurrent=2))), False),
    ],
)
def test_replicas_are_second_writers_only_on_one_data_directory(service: ServiceSpec, is_shared: bool) -> None:
    assert is_refused(service) == is_shared


def test_only_a_further_replica_is_refused() -> None:
    three = ServiceMode(replicated=ReplicatedMode(replicas=3))
    assert not is_refused(spec(), spec())
    assert not is_refused(spec(), spec(three))
    assert is_refused(spec(three), spec())
    assert is_refused(spec(), spec(ServiceMode()))
    assert is_refused(spec(), spec(source="other"))
