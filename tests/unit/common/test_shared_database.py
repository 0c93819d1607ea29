"""Which two services would run database servers on the same data."""

from typing import Any

import pytest

from pyswarm.common.docker.databases import shared_database
from pyswarm.common.types import ContainerSpec, Mount, ServiceSpec, TaskSpec
from pyswarm.common.types.container import VolumeOptions

DATA = "/var/lib/postgresql/data"


def spec(source: str = "data", target: str = DATA, subpath: str = "", **fields: Any) -> ServiceSpec:
    kind = "bind" if source.startswith("/") else "volume"
    mount = Mount(type=kind, source=source, target=target, volume_options=VolumeOptions(subpath=subpath))
    return ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(mounts=(mount,), **fields)))


@pytest.mark.parametrize(
    ("first", "second", "is_shared"),
    [
        (spec(), spec(), True),
        (spec("/srv/pg/"), spec("/srv/pg"), True),
        (spec("/srv/pg", "/var/lib/postgresql"), spec("/srv/pg/data"), True),
        (spec(), spec(target="/pg", env=("PGDATA=/pg",)), True),
        (spec("data-{{.Task.Slot}}"), spec("data-{{.Task.Slot}}"), True),
        (spec(), spec(args=("-c", "fsync=on")), True),
        (spec(), spec(command=("sh", "-c", "prepare; exec /usr/bin/postgres -D .")), True),
        (spec(args=("/start.sh", "a")), spec(args=("/start.sh", "b")), True),
        (spec(), spec(args=("chown", "-R", "postgres:postgres", DATA)), False),
        (spec(), spec(target="/backup"), False),
        (spec(), spec("data2"), False),
        (spec("/data"), spec("data"), False),
        (spec(""), spec(""), False),
        (spec("{{.Service.Name}}"), spec("{{.Service.Name}}"), False),
        (spec(subpath="a"), spec(subpath="b"), False),
        (spec(env=(f"PGDATA={DATA}/16",)), spec(env=(f"PGDATA={DATA}/17",)), False),
    ],
)
def test_only_two_servers_on_one_directory_count(first: ServiceSpec, second: ServiceSpec, is_shared: bool) -> None:
    assert (shared_database(first, second) is not None) is is_shared
    assert (shared_database(second, first) is not None) is is_shared
