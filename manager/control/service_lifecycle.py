"""Changes of a service that leave its spec as it is: stop, start, promotion, signals, and the pulled image."""

import signal
from collections import defaultdict
from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes
from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, Unavailable
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.services.canaries import promote_command
from pyswarm.common.text import excerpt
from pyswarm.common.types import SECOND_NS, Service, Task
from pyswarm.common.types.execs import ContainerSignal
from pyswarm.common.types.service import ServiceStop
from pyswarm.manager.access.users import callers_view, check_object, require_caller, require_owner
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.statuses import is_on_live_node
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.engine_reach import require_rights_of
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.volumes.started_empty import empty_start_warnings
from pyswarm.manager.monitoring.status.canaries import undo_command
from pyswarm.manager.tasks.orchestrator.commit import commit_steps
from pyswarm.manager.tasks.orchestrator.features.stopped import restart_steps, started
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_halted
from pyswarm.manager.tasks.orchestrator.promotion import promote
from pyswarm.manager.tasks.orchestrator.schedule import resumed
from pyswarm.proto.control import calls
from pyswarm.proto.queries import SIGNAL_CONTAINER
from pyswarm.proto.v1 import control_pb2 as pb


class ServiceLifecycle(ControlHandlers):
    """Handles the calls that stop, start, promote and signal a service, and that record a pulled image. Runs on
    the leader only.
    """

    @handles(calls.STOP_SERVICE)
    async def stop(self, request: pb.StopServiceRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Marks the service as stopped, so that the leader ends its tasks.

        With a timeout of 0, tasks that were stopping already get SIGKILL now. Returns a warning for each task that
        did not get that signal.
        """
        grace_ns = request.timeout_s * SECOND_NS if request.HasField("timeout_s") else None

        def build(tx: Transaction) -> list[Task]:
            service = _own_service(tx.view, request.ref)
            tasks = _tasks_with_process(tx.view, service)
            if service.stopped is None:
                tx.update(replace(service, stopped=ServiceStop(at=tx.now, grace_ns=grace_ns)))
            return tasks

        tasks = await self._store.update(build, reason="service stop")
        # A kill has to signal the tasks that were stopping already, as their agents are waiting for their engines.
        stopping = [task for task in tasks if grace_ns == 0 and not task.is_wanted]
        return pb.WarningsReply(warnings=await self._send(stopping, signal.SIGKILL))

    @handles(calls.START_SERVICE)
    async def start(self, request: pb.StartServiceRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Starts a stopped service, so that the leader gives a task to each replica that has none. A job service
        continues its current run, or waits for its schedule. Returns warnings about volumes that start empty.
        """
        return pb.WarningsReply(warnings=await self.start_service(request.ref))

    async def start_service(self, ref: str) -> list[str]:
        """Does what ``start`` does, and returns the warnings."""
        present = _own_service(self._store.view, ref)
        warnings = await empty_start_warnings(self._store.view, self._queries, self._clock, present.spec, present)

        def build(tx: Transaction) -> Service:
            service = _own_service(tx.view, ref)
            if (changed := started(resumed(service, tx.now), tx.view.services.by_name)) is not service:
                tx.update(changed)
            return changed

        service = await self._store.update(build, reason="service start")
        steps = restart_steps(service, self._store.view.tasks.by_service(service.id))
        await commit_steps(self._store, steps, "service start")
        return warnings

    @handles(calls.PROMOTE_SERVICE)
    async def promote(self, request: pb.PromoteServiceRequest, _context: HandlerContext) -> pb.Empty:
        """Lets the service's update go on from its canaries to all replicas."""

        def build(tx: Transaction) -> None:
            service = _own_service(tx.view, request.ref)
            require_promotable(tx.view, service, force=request.force)
            promote(tx, service)

        await self._store.update(build, reason="service promote")
        return pb.Empty()

    @handles(calls.SIGNAL_SERVICE)
    async def signal(self, request: pb.SignalServiceRequest, _context: HandlerContext) -> pb.Empty:
        """Sends a signal to the service's running containers, except for those that went down with their node.
        Raises Unavailable if sending the signal to a container fails.
        """
        if not 0 < request.signal <= signal.SIGRTMAX:
            raise InvalidArgument(f"invalid signal: {request.signal}")
        view = self._store.view
        tasks = _tasks_with_process(view, _own_service(view, request.ref))
        for task in tasks:
            require_rights_of(view, task)
        if errors := await self._send(tasks, request.signal):
            raise Unavailable("; ".join(errors))
        return pb.Empty()

    @handles(calls.PULL_SERVICE)
    async def pull(self, request: pb.PullServiceRequest, _context: HandlerContext) -> pb.Empty:
        """Records the digest that a pull has found for the service's image. Tasks use that digest only after a
        later update of the service.
        """

        def build(tx: Transaction) -> None:
            service = _own_service(tx.view, request.ref)
            name, _, digest = request.image.partition("@")
            if not (digest and is_image_reference(request.image) and name == service.spec.image.partition("@")[0]):
                raise InvalidArgument(f'"{excerpt(request.image)}" is not the service\'s image with a digest')
            pulled = "" if request.image == service.spec.image else request.image
            if pulled != service.pulled_image:
                # Whoever runs the next "up" deploys this image, so the caller needs the rights to deploy it.
                template = service.spec.task_template
                template = replace(template, container_spec=replace(template.container_spec, image=request.image))
                deployed = replace(service, spec=replace(service.spec, task_template=template))
                check_object(require_caller(tx.view, ORIGIN.get()), service, deployed, tx.view)
                tx.update(replace(service, pulled_image=pulled))

        await self._store.update(build, reason="service pull")
        return pb.Empty()

    async def _send(self, tasks: Iterable[Task], number: int) -> list[str]:
        """Sends the signal ``number`` to the tasks' containers, one at a time on each node. Returns an error
        message for each task that did not get the signal.
        """
        by_node: dict[str, list[Task]] = defaultdict(list)
        for task in tasks:
            by_node[task.node_id].append(task)
        errors: list[str] = []
        while batch := {node_id: left.pop() for node_id, left in by_node.items() if left}:
            orders = {key: ContainerSignal(container=t.container_name, signal=number) for key, t in batch.items()}
            for node_id, failure in (await self._queries.ask_all(SIGNAL_CONTAINER, orders)).failed.items():
                errors += [f"task {t.name} got no signal: {failure}" for t in (batch[node_id], *by_node[node_id])]
                by_node[node_id].clear()
        return errors


def require_promotable(view: View, service: Service, *, force: bool = False) -> None:
    """Raises FailedPrecondition if the service has no canaries, or if their failure has paused the update.
    ``force`` overrides only the verdict on their requests.
    """
    name = service.spec.name
    if service.canaries is None:
        raise FailedPrecondition(f"service {name} has no canaries to promote")
    if service.update_status is None or not is_halted(service):
        return
    undo = in_quotes(undo_command(view, service))
    if not service.has_worse_canaries:
        raise FailedPrecondition(
            f"the update of {name} has failed, so it cannot be promoted: update the service again, or run {undo}"
        )
    if not force:
        raise FailedPrecondition(
            f"the update of {name} has failed, because {service.update_status.facts.reason}: go back with {undo}, "
            f"or promote it anyway with {in_quotes(promote_command(name, force=True))}"
        )


def _own_service(view: View, ref: str) -> Service:
    """Returns the stored service that ``ref`` names. Raises NotFound or PermissionDenied if the caller is limited
    to stacks and the service belongs to none of them. The caller's role is not checked here.
    """
    service = view.services.find(callers_view(view).services.find(ref).id)
    require_owner(require_caller(view, ORIGIN.get()), service, view)
    return service


def _tasks_with_process(view: View, service: Service) -> list[Task]:
    tasks = view.tasks.by_service(service.id)
    return [task for task in tasks if task.status.has_process and is_on_live_node(view, task)]
