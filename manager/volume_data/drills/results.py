"""Keeps the results of each project's drills, and decides when the next scheduled drill is due. Pure.

- A project with a check is expected to reach the level *checked*. Any other project is expected to reach the best
  level that it has reached before, because some applications never start without the internet.
  But a scheduled drill that fails or cannot run is always below what is expected, and a drill that passes
  while a label leaves a service out only has to restore the backups.
- A drill that has left out a check reaches only the level *started*, unless a label has asked for that. It fails
  if the plan calls that check *blocked*.
- A failed restore is remembered until a drill has restored that volume, or the project has it no more.
- A drill that stays below the expected level is a *shortfall*, also if it could not run.
- A scheduled drill is due one interval after the last result. After a first shortfall, and after a drill that was
  cancelled or refused, the next one follows sooner.
- If a project has the label for it, each drill is followed by one rehearsal of the newer images known by then.
"""

from contextlib import suppress
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.drill_labels import check_command, drill_interval_s, is_skipped
from pyswarm.common.text import one_line
from pyswarm.common.types import EPOCH, ServiceSpec
from pyswarm.common.types.drill import DrillPlan, DrillResult, ProjectDrills
from pyswarm.common.types.drill_order import DrillCause, DrillCopyState, DrillLevel, DrillReport
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.tasks.image_checks.tags import newer_images, rehearsing_projects
from pyswarm.manager.volume_data.drills.past import present_services
from pyswarm.manager.volume_data.drills.planner import PlannedDrill
from pyswarm.manager.volume_data.operations.steps import DRILL, REHEARSAL
from pyswarm.manager.volume_data.projects import choice, data

RETRY_AFTER = timedelta(hours=1)
_MAX_ERROR_CHARS, _MAX_LOG_CHARS = 400, 4000
_SHORT_LOG_LINES, _SHORT_LOG_CHARS = 3, 400
#: How long a project's first scheduled drill waits at most for a first backup.
_FIRST_BACKUP_WAIT = timedelta(days=1)


def bounded(report: DrillReport, plan: DrillPlan) -> DrillReport:
    """Returns a node's report in a size that may be stored: with the planned services only, and short texts.
    Only the first failed copy keeps more than the last lines of its log.
    """
    reported = {copy.name: copy for copy in report.services}
    copies = [reported[name] for name in plan.services if name in reported]
    failed = next((copy for copy in copies if copy.state is DrillCopyState.FAILED), None)
    services = []
    for copy in copies:
        log = copy.log[-_MAX_LOG_CHARS:]
        if copy is not failed:
            log = "\n".join(log.splitlines()[-_SHORT_LOG_LINES:])[-_SHORT_LOG_CHARS:]
        services.append(replace(copy, error=one_line(copy.error, _MAX_ERROR_CHARS), log=log))
    error = one_line(report.error, _MAX_ERROR_CHARS) or (report.cause.value if report.cause else "")
    failed_data = report.failed_data if report.failed_data in plan.backups else ""
    unrestored = tuple(name for name in plan.backups if name in report.unrestored)
    return replace(report, error=error, services=tuple(services), failed_data=failed_data, unrestored=unrestored)


def _with_check(view: View, project: str) -> set[str]:
    """Returns the names of the project's services that have a check, and no label that leaves them out."""
    specs = (service.spec for service in present_services(view, project))
    return {spec.name for spec in specs if check_command(spec) and not is_skipped(spec)}


def judged(view: View, drill: PlannedDrill, report: DrillReport) -> DrillReport:
    """Returns a node's report with the level and the error that hold for the whole project. The node knows nothing
    of what was left out.
    """
    plan = drill.shown
    lacks_check = plan.blocked or _with_check(view, drill.project) & {left.name for left in plan.left_out}
    if report.level is DrillLevel.CHECKED and lacks_check:
        report = replace(report, level=DrillLevel.STARTED)
    mounted = {mount.data for service in drill.services for mount in service.mounts}
    if report.level is DrillLevel.STARTED and mounted.isdisjoint(plan.backups):
        report = replace(report, level=DrillLevel.RESTORED)
    if plan.blocked and not report.error:
        blocked = (left for left in plan.left_out if left.name in plan.blocked)
        errors = [f"the check of {left.name} could not run, as {left.reason}" for left in blocked]
        report = replace(report, cause=DrillCause.CHECK, error=", ".join(errors))
    return report


def _unrestored(view: View, drills: ProjectDrills) -> set[str]:
    """Returns the names of the project's present volumes and paths that a drill has failed to restore."""
    if drills.failed_restore is None:
        return set()
    report = drills.failed_restore.report
    present = {data.shown(view, volume) for volume in data.volumes_of(view, drills.id)}
    return present & {report.failed_data, *report.unrestored}


def expected_level(view: View, drills: ProjectDrills) -> DrillLevel:
    """Returns the level that the project's drills are expected to reach."""
    if not data.volumes_of(view, drills.id):
        return DrillLevel.NONE
    if _with_check(view, drills.id):
        return DrillLevel.CHECKED
    has_passed = drills.last.outcome == "passed"
    if not has_passed and intervals_s(view).get(drills.id):
        return DrillLevel.STARTED
    if has_passed and any(is_skipped(service.spec) for service in present_services(view, drills.id)):
        return DrillLevel.RESTORED
    return DrillLevel.STARTED if drills.best_level is DrillLevel.CHECKED else drills.best_level


def record(tx: Transaction, project: str, result: DrillResult) -> None:
    """Stores the result as that of the project's last drill."""
    stored = tx.view.drills.get(project)
    drills, level = replace(stored or ProjectDrills(id=project), last=result), result.report.level
    if result.report.cause is DrillCause.RESTORE:
        drills = replace(drills, failed_restore=result)
    elif level is not DrillLevel.NONE and _unrestored(tx.view, drills).issubset(result.plan.backups):
        drills = replace(drills, failed_restore=None)
    drills = replace(
        drills,
        best_level=max(drills.best_level, level, key=lambda reached: reached.rank),
        shortfalls=drills.shortfalls + 1 if level.rank < expected_level(tx.view, drills).rank else 0,
    )
    if stored is None:
        tx.create(drills)
    else:
        tx.update(drills)


def intervals_s(view: View) -> dict[str, int]:
    """Returns the interval of scheduled drills for each project with services, and 0 for a project without them.

    A label on any of the project's services overrides the swarm's setting. Of several labels the lowest counts.
    """
    specs: dict[str, list[ServiceSpec]] = {}
    for service in view.services.values():
        if project := service.spec.labels.get(STACK_LABEL):
            specs.setdefault(project, []).append(service.spec)
    default_s = view.cluster.spec.pyswarm.drill_every_s if view.cluster is not None else 0
    return {project: min(_labelled_s(own), default=default_s) for project, own in specs.items()}


def _labelled_s(specs: list[ServiceSpec]) -> list[int]:
    found = []
    for spec in specs:
        # An earlier release has accepted any value.
        with suppress(InvalidArgument):
            if (interval_s := drill_interval_s(spec)) is not None:
                found.append(interval_s)
    return found


def due_project(view: View, now: datetime, contain: Contain = no_containment) -> str:
    """Returns the project whose scheduled drill is the longest overdue, or an empty text if none is due. A
    project's first drill waits for its first backup, but at most for one interval or a day.
    """
    due = []
    for project, interval_s in intervals_s(view).items():
        with contain(FailedObject("project", project)) as has_failed:
            if (
                has_failed
                or not interval_s
                or (due_at := _due_at(view, project, timedelta(seconds=interval_s))) > now
            ):
                continue
            volumes, wait = data.volumes_of(view, project), min(timedelta(seconds=interval_s), _FIRST_BACKUP_WAIT)
            has_waited = any(volume.created_at + wait <= now for volume in volumes)
            if project in view.drills or has_waited or choice.latest_backups(view, volumes):
                due.append((due_at, project))
    return min(due)[1] if due else ""


def due_rehearsal(view: View, contain: Contain = no_containment) -> str:
    """Returns a project with scheduled drills whose last drill has yet to be followed by a rehearsal, or an empty
    text. A rehearsal that was cancelled counts too.
    """
    for project in sorted(rehearsing_projects(view)):
        with contain(FailedObject("project", project)) as has_failed:
            if has_failed or (drills := view.drills.get(project)) is None or not intervals_s(view).get(project):
                continue
            tried_at = [op.created_at for op in _operations(view, project, REHEARSAL)]
            if (last := view.rehearsals.get(project)) is not None:
                tried_at.append(last.updated_at)
            known = newer_images(view, present_services(view, project))
            if all(at < drills.last.at for at in tried_at) and any(each.since <= drills.last.at for each in known):
                return project
    return ""


def _due_at(view: View, project: str, interval: timedelta) -> datetime:
    retry_after = min(interval, RETRY_AFTER)
    times = [op.updated_at + retry_after for op in _operations(view, project, DRILL)]
    if (drills := view.drills.get(project)) is not None:
        was_refused = not drills.last.plan.backups
        times.append(drills.last.at + (retry_after if drills.shortfalls == 1 or was_refused else interval))
    return max(times, default=EPOCH)


def _operations(view: View, project: str, kind: str) -> list[Operation]:
    return [op for op in view.operations.values() if op.spec.kind == kind and op.spec.name == project]
