"""Examines the tasks of a service, and describes the service's problem for the status. Pure."""

from collections.abc import Container, Iterable, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from pyswarm.common.command_lines import command_line, option, quoted_command
from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.docker.labels import AUTO_FAILOVER_LABEL
from pyswarm.common.services.canaries import promote_command
from pyswarm.common.services.replicas import ended_at, has_given_up
from pyswarm.common.services.service_versions import is_canary, versions_of
from pyswarm.common.services.update_messages import split_at_quotes
from pyswarm.common.types import (
    EPOCH,
    Service,
    ServiceSpec,
    ServiceStatus,
    Task,
    TaskDiagnosis,
    TaskState,
    UpdateStatus,
)
from pyswarm.common.types.status import Condition, Problem, Severity
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.statuses import status_of
from pyswarm.manager.consensus.state.taskhistory import update_despite_pause
from pyswarm.manager.monitoring.status.canaries import undo_command
from pyswarm.manager.monitoring.status.failures import Explanation, explain_failure, explain_unready
from pyswarm.manager.monitoring.status.missing_tasks import explain_missing, explain_outage
from pyswarm.manager.monitoring.status.open_ports import bypassed_protection, ignored_label
from pyswarm.manager.monitoring.status.own_failures import NodeFailure
from pyswarm.manager.monitoring.status.running_faults import (
    SilentTasks,
    explain_repeated_kills,
    explain_unresponsive,
    faulty_tasks,
    is_unresponsive,
)
from pyswarm.manager.monitoring.status.shortfall import Shortfall, outage_of, shortfall_of
from pyswarm.manager.monitoring.status.slots import (
    PLACEMENT_GRACE,
    SlotTrouble,
    Symptom,
    is_recovering,
    schedule_troubles,
    slot_troubles,
    trouble_order,
)
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.resources.volume_records.former_writers import FormerWriters
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.details import ended_as_meant, ended_unasked
from pyswarm.manager.tasks.orchestrator.dirty import has_other_build, is_same_release
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.orchestrator.past_failures import deleted_failures
from pyswarm.manager.tasks.orchestrator.why import why_no_node

#: For how long an automatic rollback is reported, unless the service is updated sooner.
ROLLBACK_NOTICE = timedelta(days=1)


class ServiceHealth(NamedTuple):
    """The result of examining one service: its counts of tasks, and in ``troubles`` its replicas (slots) that are
    in trouble, for example because their tasks fail or find no node.

    ``shortfall`` is the verdict on the tasks that it lacks, which the troubles explain. ``no_node`` says why a
    global service has no task at all, and is otherwise empty. ``faulty`` has the ready tasks that are unresponsive
    or have lost a process, and ``silent`` says which tasks the probes cannot reach.
    """

    service: Service
    counts: ServiceStatus
    troubles: list[SlotTrouble]
    shortfall: Shortfall = Shortfall()
    no_node: str = ""
    faulty: Sequence[Task] = ()
    silent: SilentTasks = {}

    @property
    def unresponsive(self) -> list[Task]:
        """The tasks that count as ready, and do not answer."""
        return [task for task in self.faulty if is_unresponsive(task, self.silent)]

    @property
    def is_unresponsive(self) -> bool:
        """Whether the service has ready tasks, and none of them answers."""
        return len(self.unresponsive) >= max(self.counts.running_tasks, 1)

    @property
    def unplaced(self) -> Task | None:
        """The first task for which the scheduler finds no node, or None if there is no such task."""
        return next((trouble.task for trouble in self.troubles if trouble.symptom is Symptom.UNPLACED), None)

    @property
    def is_down(self) -> bool:
        """Whether the service is in trouble and has no running task, is a job in trouble, or is unresponsive, so
        that the services that depend on it cannot work.
        """
        if self.is_unresponsive:
            return True
        is_in_trouble = bool(self.troubles or self.no_node or self.shortfall.overdue)
        return is_in_trouble and (self.service.spec.mode.is_job or not self.counts.running_tasks)


def examine(view: View, service: Service, now: datetime, silent: SilentTasks | None = None) -> ServiceHealth:
    """Examines all tasks of a service, and returns their counts and the replicas (slots) that are in trouble, for
    example because their tasks fail or find no node. A stopped service has no troubles.
    """
    counts = status_of(view, service)
    shortfall = shortfall_of(view, service, counts, now)
    if shortfall.condition is Condition.STOPPED:
        return ServiceHealth(service, counts, [], shortfall)
    is_empty = service.spec.mode.is_global and not counts.desired_tasks and not counts.completed_tasks
    is_late = is_empty and now - service.updated_at > PLACEMENT_GRACE
    no_node = why_no_node(service, list(view.nodes.values())) if is_late else ""
    troubles = slot_troubles(view, service, now) or schedule_troubles(view, service, now)
    troubles, silent = _with_missing(troubles, shortfall), silent or {}
    return ServiceHealth(
        service, counts, troubles, shortfall, no_node, faulty_tasks(view, service, silent), silent
    )


def _with_missing(troubles: list[SlotTrouble], shortfall: Shortfall) -> list[SlotTrouble]:
    """Returns the troubles together with one for each overdue replica that none of them explains. No trouble
    begins later than its replica's outage.
    """
    if not (troubles or shortfall.overdue):
        return troubles
    began = {gap.task.slot_key: gap.since for gap in shortfall.gaps if gap.task is not None}
    troubles = [t._replace(since=min(t.since, began.get(t.task.slot_key, t.since))) for t in troubles]
    explained = {trouble.task.slot_key for trouble in troubles if trouble.symptom < Symptom.MISSING}
    missing = [
        SlotTrouble(Symptom.MISSING, gap.task, gap.since)
        for gap in shortfall.overdue
        if gap.task is not None and gap.task.slot_key not in explained
    ]
    return sorted([*troubles, *missing], key=trouble_order)


def service_problem(
    view: View,
    health: ServiceHealth,
    placement: TaskDiagnosis | None,
    now: datetime,
    failures: Sequence[NodeFailure] = (),
) -> Problem | None:
    """Returns the service's most important problem, or None if it has no problem. ``placement`` is the scheduler's
    explanation of why it finds no node for a task of the service, if there is such a task. ``failures``
    are the errors of pyswarm's own parts that the caller may see.
    """
    service = health.service
    of_tasks = _lack_problem(view, health, placement, now, failures)
    if of_tasks is not None and of_tasks.severity is Severity.ERROR:
        return of_tasks
    of_update = _update_problem(view, service, now) if of_tasks is None else None
    problem = _worst(
        of_tasks,
        _outage_problem(view, health, now, failures),
        _running_problem(view, health, now),
        _warning(service, ignored_label(service)),
        of_update,
    )
    return problem or _warning(service, bypassed_protection(view, service))


def _worst(*problems: Problem | None) -> Problem | None:
    """Returns the first error among the problems, or else the first warning, or None."""
    return min(filter(None, problems), key=lambda problem: problem.severity is not Severity.ERROR, default=None)


def _warning(service: Service, explanation: Explanation | None, since: datetime | None = None) -> Problem | None:
    return _problem(service, explanation, since, severity=Severity.WARNING) if explanation else None


def _outage_problem(
    view: View, health: ServiceHealth, now: datetime, failures: Sequence[NodeFailure] = ()
) -> Problem | None:
    """Returns the warning about a server that is down, whatever its excuse, or None."""
    service = health.service
    outage = outage_of(view, service, health.counts, now)
    if outage is None or outage.task is None:
        return None
    return _warning(service, explain_outage(view, service, outage.task, failures, now), outage.since)


def _running_problem(view: View, health: ServiceHealth, now: datetime) -> Problem | None:
    """Returns the problem of ready tasks that are unresponsive or keep losing processes, or None."""
    if not health.faulty:
        return None
    if unresponsive := health.unresponsive:
        explanation = explain_unresponsive(view, unresponsive, health.counts.running_tasks, health.silent)
        severity = Severity.ERROR if health.is_unresponsive else Severity.WARNING
        return _problem(health.service, explanation, None, severity=severity)
    return _warning(health.service, explain_repeated_kills(view, health.faulty, now))


def _lack_problem(
    view: View,
    health: ServiceHealth,
    placement: TaskDiagnosis | None,
    now: datetime,
    failures: Sequence[NodeFailure] = (),
) -> Problem | None:
    """Returns the problem of replicas that are in trouble, or lack a ready task without an excuse, or None."""
    service, overdue = health.service, health.shortfall.overdue
    if health.troubles:
        repaired_at = _dependencies_started_at(view, service)
        acute = [trouble for trouble in health.troubles if not is_recovering(trouble, repaired_at, now)]
        trouble = (acute or health.troubles)[0]
        has_failed = bool(acute) and trouble.symptom < Symptom.UNREADY
        severity = Severity.ERROR if overdue or has_failed or rollback.is_halted(service) else Severity.WARNING
        explanation = _explain(view, service, trouble, placement) or explain_missing(
            view, service, trouble.task, _lack(health), failures, now
        )
        explanation = _with_lost_settings(
            view, service, _with_context(view, health, trouble.task, explanation, placement)
        )
        if not acute and not overdue:
            explanation = explanation._replace(what="runs again after repeated failures")
        return _problem(service, explanation, trouble.since, next(iter(trouble.failures), None), severity)
    if health.no_node:
        return _problem(service, _explain_no_node(view, service, health.no_node), service.updated_at)
    if overdue:
        return _problem(
            service, explain_missing(view, service, None, _lack(health), failures, now), overdue[0].since
        )
    return None


def failure_problem(
    view: View, service: Service, slots: Container[int | str], now: datetime, silent: SilentTasks | None = None
) -> Problem | None:
    """Returns what the status says about the tasks in ``slots`` that fail, do not become ready or do not answer,
    or about the service's outage or failed update. Returns None if there is no such problem.
    """
    health = examine(view, service, now, silent)
    is_asked = any(task.slot_key in slots for task in health.faulty)
    of_running = _running_problem(view, health, now) if is_asked else None
    if all(trouble.symptom is Symptom.MISSING for trouble in health.troubles):
        outage = None if health.shortfall.overdue else _outage_problem(view, health, now)
        return _worst(outage, of_running, _update_problem(view, service, now))
    troubles = [
        trouble
        for trouble in health.troubles
        if trouble.symptom in (Symptom.FAILING, Symptom.UNREADY) and trouble.task.slot_key in slots
    ]
    failing = _lack_problem(view, health._replace(troubles=troubles), None, now) if troubles else None
    return _worst(failing, of_running)


def _lack(health: ServiceHealth) -> str:
    """Returns the words that say what a service lacks, for the title of its problem."""
    if not health.shortfall.overdue:
        return "is slow to start"
    return "lacks replicas" if health.counts.running_tasks else "has no running task"


def _dependencies_started_at(view: View, service: Service) -> datetime:
    """Returns when the newest running, healthy task of the services on which this service depends started to run,
    or ``EPOCH`` if there is no such task.
    """
    needed = (
        find_dependency(view, service.spec, dependency.service) for dependency in service.spec.pyswarm.depends_on
    )
    tasks = (task for other in needed if other is not None for task in view.tasks.by_service(other.id))
    return max((task.status.running_since or EPOCH for task in tasks if task.is_serving), default=EPOCH)


def explain_trouble(view: View, service: Service, trouble: SlotTrouble) -> Explanation:
    """Returns the cause of the latest failure of a task of one service replica (slot), and a remedy. ``trouble``
    must have at least one failed task.
    """
    return _explain_task_failure(view, service, trouble.failures[0], is_repeated=len(trouble.failures) > 1)


def _problem(
    service: Service,
    explanation: Explanation,
    since: datetime | None,
    failed: Task | None = None,
    severity: Severity = Severity.ERROR,
) -> Problem:
    return Problem(
        severity=severity,
        kind="service",
        subject_id=service.id,
        name=service.spec.name,
        title=f"{'Job' if service.spec.mode.is_job else 'Service'} {service.spec.name} {explanation.what}",
        since=since,
        cause=explanation.cause,
        detail=explanation.detail,
        task_id=failed.id if failed is not None and explanation.is_in_application else "",
        remedy=explanation.remedy,
        commands=explanation.commands,
    )


def _explain_task_failure(view: View, service: Service, task: Task, *, is_repeated: bool) -> Explanation:
    node = view.nodes.get(task.node_id)
    return explain_failure(service, task, node.display_name if node else "a removed node", is_repeated=is_repeated)


def _explain(
    view: View, service: Service, trouble: SlotTrouble, placement: TaskDiagnosis | None
) -> Explanation | None:
    """Returns the explanation that follows from a trouble's symptom, or None if the task is only late."""
    task = trouble.task
    if trouble.symptom is Symptom.FAILING:
        return explain_trouble(view, service, trouble)
    if trouble.symptom is Symptom.UNREADY:
        return explain_unready(service, task, view.nodes.display_name(task.node_id))
    if trouble.symptom is Symptom.UNPLACED:
        writer = FormerWriters(view).silent_writer(task)
        if writer is not None and (placement is None or not placement.rejections):
            return _explain_silent_writer(view, writer)
        return _explain_unplaced(service, task, placement)
    if trouble.symptom is Symptom.PAUSED:
        node = view.nodes.get(task.node_id)
        remedy = (
            f"Run {quoted_command('docker unpause', task.container_name)} on "
            f"{node.display_name if node else 'its host'}."
        )
        return Explanation("has a paused task", f"Task {task.name} gets no new connections.", remedy)
    if trouble.symptom is Symptom.OVERDUE:
        name = service.spec.name
        return Explanation(
            "is still running when its next run is due",
            f"Task {task.name} has not ended, and no other run begins until it has.",
            "Read the job's log. If the task hangs, the second command stops it and begins a new run. "
            "Otherwise, leave more time between the runs.",
            (
                command_line("pyswarm service logs --tail 50", name),
                command_line("pyswarm service update --force", name),
            ),
        )
    return None


def _explain_silent_writer(view: View, writer: Task) -> Explanation:
    host = view.nodes.display_name(writer.node_id)
    return Explanation(
        "waits, so that its database gets no second writer",
        f"Task {writer.id} may still run on {host}, which is down, and its data may be on a file server.",
        f"Bring {host} back, or switch it off and then run the command. With the label "
        f"{AUTO_FAILOVER_LABEL}=true, the service does not wait.",
        (command_line("pyswarm node failover", view.nodes.ref_of(writer.node_id)),),
    )


def _explain_unplaced(service: Service, task: Task, placement: TaskDiagnosis | None) -> Explanation:
    name, what = service.spec.name, "has no node to run on"
    why = command_line("pyswarm service why", name)
    if placement is None or not placement.rejections:
        return Explanation(what, sentence(task.status.err), "See what each node lacks.", (why,))
    first = placement.rejections[0]
    if len(placement.rejections) == 1 and first.filter == "constraints":
        return _explain_unmet_constraints(service, first.hint)
    hints = "; ".join(rejection.hint for rejection in placement.rejections if rejection.hint)
    return Explanation(what, sentence(placement.text), f"Change the nodes or the service: {hints}.", (why,))


def _explain_unmet_constraints(service: Service, detail: str) -> Explanation:
    constraints = service.spec.task_template.placement.constraints
    before = service.previous_spec.task_template.placement.constraints if service.previous_spec else ()
    suspects = [constraint for constraint in constraints if constraint not in before] or constraints
    commands: tuple[str, ...] = ()
    if suspects:
        removal = option("--constraint-rm", suspects[0])
        commands = (command_line("pyswarm service update", removal, service.spec.name),)
    return Explanation(
        "has no node to run on",
        f"No node meets its constraints: {', '.join(constraints)}.",
        "Label or add a node that meets them, or remove a constraint.",
        commands,
        detail,
    )


def _explain_no_node(view: View, service: Service, why: str) -> Explanation:
    if not any(map(Fitness(service, {}).meets_constraints, view.nodes.values())):
        return _explain_unmet_constraints(service, "")
    remedy = "Make a node available that meets its constraints and can run its image."
    return Explanation("has no node to run on", sentence(why), remedy, (command_line("pyswarm node ls"),))


def _with_context(
    view: View, health: ServiceHealth, task: Task, explanation: Explanation, placement: TaskDiagnosis | None
) -> Explanation:
    """Returns the explanation of a service's problem with added context: whether the task was restarted several
    times or will not be restarted, how many tasks still run, and whether an update is paused or can be undone.
    """
    service, counts = health.service, health.counts
    name, facts = service.spec.name, [explanation.cause]
    if has_given_up(task):
        facts.append(sentence(f"it is {task.stop_reason}"))
        again = command_line("pyswarm service update --force", name)
        explanation = explanation._replace(
            remedy=f"{explanation.remedy} Then start it again.", commands=(*explanation.commands, again)
        )
    elif task.restarts > 1:
        facts.append(f"Task {task.name} was restarted {task.restarts} times.")
    if not service.spec.mode.is_job:
        facts.append(f"Tasks running: {counts.running_tasks} of {counts.desired_tasks}.")
    if rollback.is_halted(service):
        facts.append(f"The {_update_or_rollback(service)} is paused.")
    if not task.is_stranded and _may_rollback_help(service, task, placement):
        back = undo_command(view, service)
        explanation = explanation._replace(
            remedy=f"{explanation.remedy} Or undo the update.", commands=(*explanation.commands, back)
        )
    return explanation._replace(cause=" ".join(facts))


def _may_rollback_help(service: Service, task: Task, placement: TaskDiagnosis | None) -> bool:
    """Returns whether the service has an unfinished update that may have caused the task's problem. The update has
    not caused the failure of a stable replica beside canaries, or a wait for volumes that the previous spec mounts
    too.
    """
    before = service.previous_spec
    if before is None or service.update_state not in (rollback.UPDATING, rollback.PAUSED):
        return False
    if placement is None and service.canaries is not None and not is_canary(service, task.slot_key):
        return False
    filters = {rejection.filter for rejection in placement.rejections} if placement is not None else set()
    return filters != {"volumes"} or _mount_sources(service.spec) != _mount_sources(before)


def _mount_sources(spec: ServiceSpec) -> set[str]:
    return {mount.source for mount in spec.task_template.container_spec.mounts}


def _update_or_rollback(service: Service) -> str:
    return "update" if service.update_state == rollback.PAUSED else "rollback"


def _update_problem(view: View, service: Service, now: datetime) -> Problem | None:
    """Returns the problem of a service whose update is paused, or was rolled back automatically within the last
    day. Returns None otherwise, and for a stopped service.

    Call it for a service none of whose replicas is in trouble.
    """
    update, name = service.update_status, service.spec.name
    if update is None or update.started_at is None or service.stopped is not None:
        return None
    if rollback.is_halted(service):
        return _halted_problem(view, service, update)
    # A rollback that a user asked for keeps a previous spec.
    is_rolled_back = update.state in (rollback.ROLLBACK_STARTED, rollback.ROLLBACK_COMPLETED)
    if not is_rolled_back or service.previous_spec is not None or now - update.started_at > ROLLBACK_NOTICE:
        return None
    earlier = (task for task in view.tasks.by_service(service.id) if task.created_at <= update.started_at)
    others = sorted((t for t in earlier if not _has_present_version(service, t)), key=lambda t: t.created_at)
    # The tasks of versions that were given up before are still in the store.
    failed = _last_failed(task for task in others if is_same_release(task, others[-1]))
    failed = failed or _deleted_crash(view, service, update.started_at)
    if failed is None:
        tasks = command_line("pyswarm service ps --no-trunc", name)
        explanation = _explain_update("was rolled back", update, "Fix the update, and repeat it.", (tasks,))
    else:
        explanation = _explain_task_failure(view, service, failed, is_repeated=False)
        explanation = explanation._replace(what=f"was rolled back: the new version {explanation.what}")
    explanation = explanation._replace(cause=f"{explanation.cause} The previous version runs.")
    return _problem(service, explanation, update.started_at, failed, Severity.WARNING)


def _has_present_version(service: Service, task: Task) -> bool:
    """Returns whether the task has the service's present spec, build of the image and published ports."""
    is_same_spec = without_volumes(task.spec) == service.spec.task_template
    return (
        is_same_spec
        and not has_other_build(versions_of(service).newest, task)
        and task.ports == service.endpoint.ports
    )


def _deleted_crash(view: View, service: Service, rolled_back_at: datetime) -> Task | None:
    """Returns a stand-in for a deleted task whose application failed just before the rollback, or None. Other
    failures cannot be explained without the task's spec.
    """
    tasks = view.tasks.by_service(service.id)
    for task in tasks:
        for failed in deleted_failures(task, tasks, limit=1):
            is_last = failed.created_at <= rolled_back_at <= task.created_at
            if is_last and _explain_task_failure(view, service, failed, is_repeated=False).is_in_application:
                return failed
    return None


def _explain_update(what: str, update: UpdateStatus, remedy: str, commands: tuple[str, ...]) -> Explanation:
    """Returns an explanation from the update's message. The parts of the message that may quote a task's error
    become the detail, because a cause is sent in notifications.
    """
    cause, detail = split_at_quotes(update.message, update.facts)
    return Explanation(what, sentence(cause), remedy, commands, detail)


def _halted_problem(view: View, service: Service, update: UpdateStatus) -> Problem:
    """Returns the error for a service whose update or rollback is paused although none of its replicas is in
    trouble. That happens, for example, when a new task has failed before it replaced an old task.
    """
    name, what = service.spec.name, f"has a paused {_update_or_rollback(service)}"
    commands = [command_line("pyswarm service update --force", name)]
    or_undo = ""
    # A paused rollback is what the user has just asked for, and another would return to the update that failed.
    if service.previous_spec is not None and service.update_state == rollback.PAUSED:
        commands.append(undo_command(view, service))
        or_undo = ", or undo it"
    tasks = view.tasks.by_service(service.id)
    failed = _last_failed(task for task in tasks if _has_present_version(service, task))
    if service.has_worse_canaries:
        choices = (undo_command(view, service), promote_command(name, force=True))
        failed, explanation = (
            None,
            _explain_update(what, update, "Undo the update, or promote it anyway.", choices),
        )
    elif failed is None:
        explanation = _explain_update(what, update, f"Start the update again{or_undo}.", tuple(commands))
    else:
        explanation = _explain_task_failure(view, service, failed, is_repeated=False)
        explanation = explanation._replace(
            what=f"{what}: a new task {explanation.what}",
            remedy=f"{explanation.remedy} Then start the update again{or_undo}.",
            commands=(*explanation.commands, *commands),
        )
    since = service.updated_at if failed is None else max(ended_at(failed), update.started_at or EPOCH)
    return _problem(service, _with_lost_settings(view, service, explanation), since, failed)


def _with_lost_settings(view: View, service: Service, explanation: Explanation) -> Explanation:
    """Adds to an explanation why an old task's replacement got the settings of a paused update, if one did."""
    if rollback.is_halted(service):
        for task in view.tasks.by_service(service.id):
            if event := update_despite_pause(service, task):
                fact = f"Task {task.name} could not keep its old settings, because {event.detail}."
                return explanation._replace(cause=f"{explanation.cause} {fact}")
    return explanation


def _last_failed(tasks: Iterable[Task]) -> Task | None:
    failed = (
        task
        for task in tasks
        if (ended_unasked(task) and not ended_as_meant(task))
        or task.status.state in (TaskState.FAILED, TaskState.REJECTED)
    )
    return max(failed, key=lambda task: task.created_at, default=None)
