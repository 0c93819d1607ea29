"""Takes over the services of a Docker Swarm, in two steps.

1. While Docker Swarm still runs a service, the service is *prepared*: it is checked and stored with its ID, its
   registry credentials and its virtual IPs, but it is stopped and publishes no port.
2. When Docker Swarm has stopped, the service is *started*: one transaction gives it its ports, records its data,
   and creates each replica's first task for the node on which the replica ran. The spec stays as it was.

Each step may be repeated.
"""

import asyncio

from msgspec.structs import replace

from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument
from pyswarm.common.ids import is_id, new_id
from pyswarm.common.types import EndpointSpec, Service, Task, TaskState, VolumeQuery
from pyswarm.common.types.service import ServiceStop, TakeoverStage
from pyswarm.common.types.takeover import FormerReplica, FormerService, ServiceStart
from pyswarm.common.types.task import ContainerStatus
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.interface_notices import interface_warnings
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.service_credentials import auth_in_request, callers_auth
from pyswarm.manager.control.services import NewService, add_service, with_endpoint
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.control.volumes.brought import FoundData, record_brought
from pyswarm.manager.control.volumes.existing import ask_for_volumes
from pyswarm.manager.resources.allocator.ingress import ensure_ingress
from pyswarm.manager.resources.allocator.vips import former_virtual_ips
from pyswarm.manager.resources.volume_records.presence import inspect_paths
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.commit import create_task
from pyswarm.manager.tasks.orchestrator.schedule import not_started
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_TAKEN_OVER = "moved in from Docker Swarm"


class TakeoverControl(ControlHandlers):
    """Handles the call that prepares or starts a service of Docker Swarm. Runs on the leader only."""

    def __init__(self, shared: ControlContext, copies: ImageCopies) -> None:
        super().__init__(shared)
        self._copies = copies

    @handles(calls.ADOPT_SERVICE)
    async def adopt(self, request: pb.AdoptServiceRequest, context: HandlerContext) -> pb.WarningsReply:
        """Prepares or starts a service, and returns warnings."""
        former = decoded(request.service, FormerService)
        if not is_id(former.id):
            raise InvalidArgument("invalid service ID: it must have 25 lower-case letters or digits")
        await run_check(specs.check_service, former.spec)
        await self._raft.read_barrier()
        if (start := former.start) is None:
            spec, warnings = await self._copies.settle(former.spec, None, context.entry_node_id)
            auth = auth_in_request(request.registry_auth) or ""
            await self._store.update(lambda tx: _prepare(tx, replace(former, spec=spec), auth), reason="move in")
        else:
            found = await self._find_data(former, start)
            warnings = await self._store.update(lambda tx: _start(tx, former, start, found), reason="move in")
        return pb.WarningsReply(warnings=warnings)

    async def _find_data(self, former: FormerService, start: ServiceStart) -> FoundData:
        """Asks the nodes of the service's replicas for their volumes and paths."""
        view = self._store.view
        nodes = [view.nodes.find(node_id) for node_id in {replica.node_id for replica in start.replicas}]
        # The service is down meanwhile, so all nodes are asked at once.
        reports = await asyncio.gather(*(inspect_paths(self._queries, node.id, start.paths) for node in nodes))
        paths = {node.id: report for node, report in zip(nodes, reports, strict=True)}
        has_mounts = bool(former.spec.task_template.container_spec.mounts)
        if not has_mounts and not any(replica.anonymous_volumes for replica in start.replicas):
            return FoundData({}, paths)
        existing = await ask_for_volumes(view, self._queries, VolumeQuery())
        for node in nodes:
            if node.id in existing.silent_ids:
                raise FailedPrecondition(f"{node.display_name} does not say which volumes it has: try again")
        return FoundData(existing.listed, paths)


def _prepare(tx: Transaction, former: FormerService, auth: str) -> None:
    if (present := tx.view.services.get(former.id)) is not None:
        if present.move_in is TakeoverStage.NONE:
            raise AlreadyExists(f"service {present.spec.name} has the ID {former.id} already")
        return
    # The hosts would take the ports from Docker Swarm at once, and a new virtual IP might be a container's.
    spec = replace(former.spec, endpoint_spec=EndpointSpec(mode="dnsrr"))
    new = NewService(former.id, new_id(), tx.now, callers_auth(tx.view, auth))
    service = replace(add_service(tx, spec, new), move_in=TakeoverStage.PREPARED)
    # Standalone containers may have resolved these addresses, so no task of an earlier service may get them.
    vips = former_virtual_ips(tx.view, service, former.virtual_ips)
    service = replace(service, endpoint=replace(service.endpoint, virtual_ips=vips))
    # A job has run in Docker Swarm, and runs again when it is updated.
    tx.update(not_started(replace(service, stopped=ServiceStop(tx.now)), None, tx.now))


def _start(tx: Transaction, former: FormerService, start: ServiceStart, found: FoundData) -> list[str]:
    prepared = tx.view.services.find(former.id)
    if prepared.move_in is TakeoverStage.STARTED:
        return []
    if prepared.move_in is not TakeoverStage.PREPARED or tx.view.tasks.by_service(prepared.id):
        raise FailedPrecondition(f"service {prepared.spec.name} was started before its data was recorded")
    spec = replace(prepared.spec, endpoint_spec=former.spec.endpoint_spec)
    ensure_ingress(tx, spec, new_id())
    # A service keeps the ports that it has, even while hosts still report that Docker Swarm listens there.
    tx.update(service := replace(prepared, spec=spec, endpoint=replace(prepared.endpoint, ports=start.ports)))
    service = replace(with_endpoint(tx.view, service), stopped=None, move_in=TakeoverStage.STARTED)
    service, warnings = record_brought(tx, service, start, found)
    tx.update(service)
    for replica in start.replicas:
        if replica.is_wanted:
            _create_first_task(tx, service, replica)
    return warnings + interface_warnings(tx.view, service, None)


def _create_first_task(tx: Transaction, service: Service, replica: FormerReplica) -> None:
    task = create_task(tx, service, act.CreateTask(replica.slot, TaskState.RUNNING, _TAKEN_OVER, replica.node_id))
    if replica.exit_code is not None:
        tx.update(_as_ended(tx, task, replica.exit_code))


def _as_ended(tx: Transaction, task: Task, exit_code: int) -> Task:
    """Returns a task that fills its slot as one that has ended and is not restarted."""
    status = replace(
        task.status.with_message("finished"),
        state=TaskState.FAILED if exit_code else TaskState.COMPLETE,
        container_status=ContainerStatus(exit_code=exit_code),
        ended_at=tx.now,
    )
    ended = replace(task, status=status, desired_state=TaskState.SHUTDOWN)
    return ended.with_stop_reason(act.not_restarted("it has ended in Docker Swarm"))
