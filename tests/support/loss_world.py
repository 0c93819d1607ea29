"""States of a swarm, for tests and the benchmark of the plan for the loss of a host."""

from typing import Any

from msgspec.structs import replace

from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.types import Node, Resources, Service, Task, Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.container import Mount
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.service import ResourceRequirements
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.resources.volume_records import volume_id
from support import status_world
from support.status_world import ago

GIB = 1 << 30


def node(name: str, *, gib: int = 4, **fields: Any) -> Node:
    return status_world.node(name, resources=Resources(memory_bytes=gib * GIB), **fields)


def service(name: str, *sources: str, gib: int = 0, stack: str = "shop", **fields: Any) -> Service:
    """Returns a service of a Compose project that mounts these volumes and host paths, and reserves ``gib`` GiB of
    memory.
    """
    found = status_world.service(name, stack=stack, **fields)
    mounts = (Mount(type="bind" if "/" in each else "volume", source=each, target=f"/{each}") for each in sources)
    template = replace(
        found.spec.task_template,
        container_spec=replace(found.spec.task_template.container_spec, mounts=tuple(mounts)),
        resources=ResourceRequirements(reservations=Resources(memory_bytes=gib * GIB)),
    )
    labels = {STACK_LABEL: stack, PROJECT_LABEL: stack}
    return replace(found, spec=replace(found.spec, labels=labels, task_template=template))


def running(of: Service, *hosts: str) -> list[Service | Task]:
    """Returns a list of the service and one running task on each of the hosts."""
    task = replace(status_world.running(of), service_labels=of.spec.labels, ports=of.endpoint.ports)
    return [of, *(replace(task, id=f"{of.id}.{n}", slot=n, node_id=host) for n, host in enumerate(hosts, 1))]


def volume(name: str, of: Service, *, on: str = "h1", standby: str = "", age_s: float = 3) -> Volume:
    return Volume(
        id=volume_id(on, name),
        spec=VolumeSpec(name=name, labels={STACK_LABEL: of.spec.labels[STACK_LABEL]}),
        node_id=on,
        uid=name,
        has_data=True,
        claims=(VolumeClaim(service_id=of.id, service_name=of.spec.name, slot=1),),
        settings=VolumeSettings(standby=1 if standby else 0),
        replication=Replication(standby_node_id=standby, copied_at=ago(age_s) if standby else None),
    )


def backup(name: str, *, on: str = "h3", age_s: float = 2400) -> Backup:
    repository = Repository("", on, name)
    return Backup(
        id=f"{name}-{age_s}", snapshot=Snapshot(id="0" * 64), repository=repository, started_at=ago(age_s)
    )
