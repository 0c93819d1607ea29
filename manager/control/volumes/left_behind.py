"""Warns if a recreated service starts without the data of the earlier service of its name.

Only services outside Compose projects get this warning, as such a service merely prefers the nodes with that data.
"""

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, Task, Volume, VolumeQuery
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.claims import may_be_made
from pyswarm.manager.resources.volume_records.mounts import follows, named_volumes
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.tasks.scheduler.filters import NodeFilters
from pyswarm.manager.tasks.scheduler.scheduler import take_snapshot
from pyswarm.proto.queries import LIST_VOLUMES

_MAX_SHOWN = 5
_ANSWER_TIMEOUT_S = 0.5


async def left_behind_warnings(
    view: View, visible: View, service: Service, queries: QueryBroker, slices: Slices
) -> list[str]:
    """Returns warnings if a service that was just created will start without volumes of an earlier service of its
    name, because its tasks cannot run on their nodes or the volumes were deleted.

    ``view`` is the swarm's whole state. The warnings name only volumes in ``visible``, the part that the caller
    may see.
    """
    if not (earlier := _earlier_volumes(visible, service)):
        return []
    unreachable = await _out_of_reach(view, service, earlier, slices)
    # The volumes that the new tasks reach, and would create again if they were deleted.
    optional: dict[str, Volume] = {}
    for task, volumes in earlier:
        for volume in volumes:
            if volume.has_data and volume not in unreachable and may_be_made(view, task, volume):
                optional[volume.id] = volume
    requests = {volume.node_id: VolumeQuery() for volume in optional.values()}
    listed = (await queries.ask_all(LIST_VOLUMES, requests, at_most_s=_ANSWER_TIMEOUT_S)).replies
    deleted = []
    for volume in optional.values():
        if volume.node_id in listed and all(info.name != volume.spec.name for info in listed[volume.node_id]):
            deleted.append(volume)
    start = f"an earlier service {service.spec.name} kept data in"
    found = []
    if unreachable:
        found.append(
            f"{start} {_refs(view, unreachable)}, where its tasks cannot run now: they start without that data. "
            "'pyswarm volume adopt' returns to it later"
        )
    if deleted:
        found.append(f"{start} {_refs(view, deleted)}, which was deleted on its host: its tasks start without it")
    return found


def _earlier_volumes(view: View, service: Service) -> list[tuple[Task, list[Volume]]]:
    """Returns, for each replica of the new service under whose number a removed service of the same name kept
    data, a made-up task of that replica and those of the removed service's volumes that this task mounts. A
    replica that mounts none of these volumes is left out.

    The list is empty for a Compose project's service, a global service, and a service whose tasks need not stay
    with their volumes.
    """
    spec = service.spec
    if PROJECT_LABEL in spec.labels or not follows(spec.pyswarm) or spec.mode.is_global:
        return []
    left: dict[int, list[Volume]] = {}
    for volume in view.volumes.values():
        for claim in volume.claims:
            if not claim.service_id and claim.service_name == spec.name and 0 < claim.slot <= spec.replicas:
                left.setdefault(claim.slot, []).append(volume)
    found = []
    for slot, volumes in sorted(left.items()):
        task = Task(
            id=f"{service.id}.{slot}",
            service_id=service.id,
            service_name=spec.name,
            service_labels=spec.labels,
            slot=slot,
            spec=spec.task_template,
            ports=service.endpoint.ports,
        )
        names = {volume.name for volume in named_volumes(task)}
        if mounted := [volume for volume in volumes if volume.spec.name in names]:
            found.append((task, mounted))
    return found


async def _out_of_reach(
    view: View, service: Service, earlier: list[tuple[Task, list[Volume]]], slices: Slices
) -> list[Volume]:
    """Returns those volumes in ``earlier`` that their task is not expected to reach. Each task is assumed to go to
    the first of its volumes' nodes that passes the scheduler's filters. ``earlier`` pairs made-up tasks of the
    service with the volumes that a removed service of the same name has left for them.
    """
    snapshot = await take_snapshot(view, view, slices)
    for own in view.tasks.by_service(service.id):
        snapshot.cluster.observe_task(own, None)
    unreachable: list[Volume] = []
    for task, volumes in earlier:
        await slices.pause()
        filters, loads = NodeFilters(snapshot.requirements_of(task), snapshot.policy), snapshot.cluster.loads
        fitting = (v.node_id for v in volumes if v.node_id in loads and filters.failed(loads[v.node_id]) is None)
        if node_id := next(fitting, ""):
            snapshot.place(task, node_id)
        unreachable += [volume for volume in volumes if volume.node_id != node_id]
    return unreachable


def _refs(view: View, volumes: list[Volume]) -> str:
    return abridged(sorted({f"{hostname_of(view, v)}/{v.spec.name}" for v in volumes}), _MAX_SHOWN)
