"""Explains why tasks of a service do not run."""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import EPOCH, Service, ServiceDiagnosis, Task, TaskDiagnosis, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.advice import advice_for_user
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.domains import DomainControl
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.task_names import tasks_in
from pyswarm.manager.control.volumes.copies import VolumeCopies
from pyswarm.manager.monitoring.status.canaries import canary_traffic
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.monitoring.status.own_failures import failure_notes
from pyswarm.manager.monitoring.status.running_faults import memory_kill_note
from pyswarm.manager.monitoring.status.services import failure_problem
from pyswarm.manager.monitoring.status.synchronous import service_notes
from pyswarm.manager.tasks.orchestrator.why import last_failures, why_service, why_slot
from pyswarm.manager.tasks.scheduler.scheduler import take_snapshot
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.tasks.scheduler.why import waits, why_task
from pyswarm.manager.volume_data.recovery.loss_wording import service_advice, visible_part
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: How many tasks are explained at most; the others are counted.
MAX_EXPLAINED = 50


class WhyControl(ControlHandlers):
    """Handles ``service why``, which explains why tasks of a service do not run.

    It rebuilds the scheduler's picture of the cluster for each call, as the call is rare.
    """

    def __init__(
        self, shared: ControlContext, copies: VolumeCopies, domains: DomainControl, status: StatusCollector
    ) -> None:
        super().__init__(shared)
        self._status = status
        self._copies = copies
        self._domains = domains

    @handles(calls.WHY)
    async def why(self, request: pb.WhyRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns a diagnosis of each slot of a service whose newest task is paused, or does not run although it
        should, and of the service's volumes and domains. Slots beyond ``MAX_EXPLAINED`` are only counted. Failures
        are explained as in the status, also while the newest task runs.

        The request's ``slot`` limits this to one slot or, for a global service, to one node, and leaves out the
        domains. Raises NotFound for an unknown service or node, and if the requested slot or node has no task of
        the service.
        """
        await self._raft.read_barrier()
        view = callers_view(self._store.view)
        service = view.services.find(request.ref)
        diagnosis = ServiceDiagnosis(service_id=service.id, service_name=service.spec.name)
        with Containment("manager.why", FailedObject("service", service.id), passing=(PyswarmError,)):
            diagnosis = await self._diagnose(view, service, request.slot)
        failures = failure_notes(view, service, self._status.failures(), is_limited=view is not self._store.view)
        diagnosis = replace(diagnosis, text="; ".join(filter(None, [*failures, diagnosis.text])))
        return object_reply(advice_for_user(require_caller(self._store.view, ORIGIN.get()), diagnosis))

    async def _diagnose(self, view: View, service: Service, slot: str) -> ServiceDiagnosis:
        asked = tasks_in(view, service, slot) if slot else view.tasks.by_service(service.id)
        slices, now = Slices(self._clock), timestamp(self._clock.now())
        snapshot: SchedulerSnapshot | None = None
        found: list[TaskDiagnosis] = []
        more = 0
        for tasks in _by_slot(service, asked):
            await slices.pause()
            newest = tasks[-1]
            own = why_slot(service, tasks, view.nodes.get, now)
            # A task that cannot be stopped may be the reason why its successor finds no room.
            if waits(newest) and (own is None or own.task_id == newest.id):
                if len(found) < MAX_EXPLAINED:
                    snapshot = snapshot or await take_snapshot(self._store.view, view, slices)
                    own = _diagnosis_of_waiting(why_task(newest, snapshot), own, last_failures(tasks))
                else:
                    more += 1
                    continue
            if own is None:
                continue
            if len(found) < MAX_EXPLAINED:
                found.append(own)
            else:
                more += 1
        advice = [*service_notes(view, service.id), *await self._advice_on_lost_hosts(view, service)]
        advice.append(memory_kill_note(asked))
        problem = failure_problem(
            view, service, {task.slot_key for task in asked}, now, self._status.silent_tasks()
        )
        if problem is not None:
            (problem,) = await self._status.tails.add_to([problem])
        return ServiceDiagnosis(
            service_id=service.id,
            service_name=service.spec.name,
            tasks=tuple(found),
            more=more,
            text="; ".join(filter(None, [why_service(service, view.nodes.values()), *advice])),
            copies=tuple(await self._copies.of(service, asked[0].slot if slot else None)),
            domains=() if slot else await self._domains.diagnose(service),
            problem=problem,
            traffic=canary_traffic(view, service, self._status.comparison_of(service))
            if service.canaries
            else None,
        )

    async def _advice_on_lost_hosts(self, view: View, service: Service) -> list[str]:
        """Returns, for each host that is down, the advice that ``pyswarm status`` gives for this service. The
        advice is an empty string for a host that the service does not need.
        """
        if not any(node.status.is_away for node in view.nodes.values()):
            return []
        # The plans cover all services, so their error may have nothing to do with this service.
        with Containment("manager.host-loss-advice", None, passing=(PyswarmError,)):
            plans = (visible_part(plan, view) for plan in await self._status.losses.recent() if plan.is_down)
            return [service_advice(view, plan, service.id) for plan in plans]
        return []


def _diagnosis_of_waiting(placing: TaskDiagnosis, own: TaskDiagnosis | None, failures: str) -> TaskDiagnosis:
    """Returns the diagnosis for a task that has no node yet: the scheduler's diagnosis ``placing``, with
    ``failures`` appended, a text about the earlier tasks of the same replica.

    If the scheduler rejects no node and the task only waits for its restart delay, returns ``own`` instead, the
    diagnosis from the replica's task history.
    """
    if own is not None and own.due != EPOCH and not placing.rejections:
        return own
    return replace(placing, text=f"{placing.text}; before it: {failures}") if failures else placing


def _by_slot(service: Service, tasks: Iterable[Task]) -> list[list[Task]]:
    """Groups tasks by slot, with the slots in order and each slot's oldest task first. The tasks of a global
    service are grouped by node. For a job service, only the tasks of its current run are included.
    """
    run = service.job_run
    slots: dict[tuple[int, str], list[Task]] = {}
    for task in sorted(tasks, key=lambda task: (task.created_at, task.id)):
        if task.job_iteration == run:
            slots.setdefault((task.slot, "" if task.slot else task.node_id), []).append(task)
    return [slots[key] for key in sorted(slots)]
