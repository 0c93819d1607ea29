"""Records the data that a service brings from Docker Swarm, beside the service's spec. Pure.

1. Each replica claims the named volumes that it mounts on its node.
2. An anonymous volume is recorded for its replica, whose later tasks mount it by its name.
3. A path of the host is kept like a volume, unless it is on a network file system or a node rules it out. Global
   services need no record of their named volumes and paths, as their tasks never change nodes.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.image_volumes import with_volumes
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.text import excerpt
from pyswarm.common.types import Service, Task, VolumeInfo, VolumeSpec
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.takeover import FormerReplica, ServiceStart
from pyswarm.common.types.volume import ImageMount
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.volumes.first_claims import claim_found
from pyswarm.manager.resources.volume_records.groups import next_task
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes
from pyswarm.manager.resources.volume_records.paths import claim_path


class FoundData(NamedTuple):
    """What the nodes have reported."""

    #: By the volume's name, and then by the node's ID.
    volumes: Mapping[str, Mapping[str, VolumeInfo]]
    #: By the node's ID, and then by the path.
    paths: Mapping[str, Mapping[str, PathInfo]]


def record_brought(
    tx: Transaction, service: Service, start: ServiceStart, found: FoundData
) -> tuple[Service, list[str]]:
    """Stores the records of a service's data. Returns the service with its recorded paths, and warnings.

    Raises FailedPrecondition if an anonymous volume is gone.
    """
    paths, warnings = _recordable(tx, service, start, found)
    service = replace(service, paths=tuple(paths))
    for replica in start.replicas:
        task = next_task(service, replica.slot, replica.node_id)
        _record_anonymous(tx, task, replica, found)
        for spec in named_volumes(task) if replica.slot else ():
            if is_path(spec.name):
                claim_path(tx, task, spec.name, found.paths[task.node_id][spec.name])
            elif info := found.volumes.get(spec.name, {}).get(task.node_id):
                _record_volume(tx, task, spec, info)
    return service, warnings


def _recordable(
    tx: Transaction, service: Service, start: ServiceStart, found: FoundData
) -> tuple[list[str], list[str]]:
    """Returns the paths that all nodes of the service's replicas can keep like volumes, and warnings."""
    paths, warnings = [], []
    for path in start.paths if found.paths and not service.spec.mode.is_global else ():
        infos = {node_id: reports[path] for node_id, reports in found.paths.items()}
        if any(info.share or info.state is PathState.MISSING for info in infos.values()):
            continue
        for node_id, info in infos.items():
            if left_out := why_left_out(path) or info.left_out:
                warnings.append(
                    f"{on_host(tx.view.nodes.display_name(node_id), path)} {excerpt(left_out)}, so it gets no "
                    f"backups, and only a constraint keeps later tasks of {service.spec.name} there"
                )
                break
        else:
            paths.append(path)
    return paths, warnings


def _record_volume(tx: Transaction, task: Task, spec: VolumeSpec, info: VolumeInfo) -> None:
    volume = claim_found(tx, task, spec, task.node_id, info.labels)
    # With the service's ID, the claim decides the node whatever other hosts have under this name.
    claims = (*volume.claims[:-1], claim_of(task))
    tx.update(replace(volume, claims=claims, uid=volume.uid or new_id(), has_data=True))


def _record_anonymous(tx: Transaction, task: Task, replica: FormerReplica, found: FoundData) -> None:
    mounted = {spec.name: spec for spec in named_volumes(with_volumes(task, replica.anonymous_volumes))}
    for target, name in replica.anonymous_volumes.items():
        if (info := found.volumes.get(name, {}).get(task.node_id)) is None:
            ref = on_host(tx.view.nodes.display_name(task.node_id), excerpt(name))
            raise FailedPrecondition(f"the volume {ref}, which {task.service_name} had at {target}, is gone")
        mount = ImageMount(task.service_name, task.slot, target, task.service_id)
        _record_volume(tx, task, replace(mounted[name], image_mount=mount), info)
