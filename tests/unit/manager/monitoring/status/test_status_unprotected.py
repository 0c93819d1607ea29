"""The notice about data of which the swarm keeps no record, and which therefore has no copy on another host."""

import pytest
from support.status_world import view_of

from pyswarm.common.types import Node, NodeDescription, Service, ServiceSpec, Task, TaskSpec, TaskState
from pyswarm.common.types.container import ContainerSpec, Driver, Mount, VolumeOptions
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.monitoring.status.unprotected import unprotected

BY_NODE = "{{.Node.Hostname}}_data"
ON_FILE_SERVER = VolumeOptions(
    driver_config=Driver(name="local", options={"type": "nfs", "device": ":/export", "o": "addr=nas"})
)


def listed(mount: Mount) -> list[tuple[str, str, str, tuple[str, ...]]]:
    """Returns the entries of the notice for a service with this mount, and a task on each of two hosts."""
    spec = TaskSpec(container_spec=ContainerSpec(image="db", mounts=(mount,)))
    objects: list[Stored] = [Service(id="s", spec=ServiceSpec(name="db", task_template=spec))]
    for host in ("h1", "h2"):
        objects.append(Node(id=host, description=NodeDescription(hostname=host)))
        objects.append(Task(id=host, service_id="s", node_id=host, spec=spec, desired_state=TaskState.RUNNING))
    view = view_of(*objects)
    return [(each.kind, each.name, each.hostname, each.services) for each in unprotected(view, set())]


@pytest.mark.parametrize(
    ("mount_type", "source", "kind"), [("volume", BY_NODE, "volume"), ("bind", "/srv/db", "path")]
)
def test_data_without_a_record_is_listed_with_its_hosts(mount_type: str, source: str, kind: str) -> None:
    assert listed(Mount(type=mount_type, source=source, target="/data")) == [(kind, source, "h1, h2", ("db",))]


@pytest.mark.parametrize(
    "mount",
    [
        pytest.param(Mount(type="volume", source=BY_NODE, target="/data", read_only=True), id="read-only"),
        pytest.param(Mount(type="volume", source="{{.Node.ID}}-{{.Task.ID}}", target="/data"), id="of-one-task"),
        pytest.param(Mount(type="volume", source=BY_NODE, target="/d", volume_options=ON_FILE_SERVER), id="nfs"),
        pytest.param(Mount(type="volume", source="data-{{.Task.Slot}}", target="/data"), id="gets-a-record"),
        pytest.param(Mount(type="volume", target="/data"), id="anonymous"),
    ],
)
def test_other_volumes_are_not_listed_as_unrecorded(mount: Mount) -> None:
    assert listed(mount) == []
