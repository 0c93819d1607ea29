"""Keeps the results of each project's drills, and decides when the next scheduled drill is due. Pure.

- A project with a check is expected to reach the level *checked*. Any other project is expected to reach the best
  level that it has reached before, because some applications never start without the internet.
- A drill that has left out a service with a check reaches only the level *started*.
- A failed restore is remembered until a drill has restored that volume, or the project has it no more.
- A drill that stays below the expected level is a *shortfall*, also if it could not run.
- A scheduled drill is due one interval after the last result. After a first shortfall, and after a drill that was
  cancelled, the next one follows sooner.
"""

from contextlib import suppress
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.drill_labels import check_command, drill_interval_s
from pyswarm.common.text import one_line
from pyswarm.common.types import EPOCH, ServiceSpec, Volume
from pyswarm.common.types.drill import DrillPlan, DrillResult, ProjectDrills
from pyswarm.common.types.drill_order import DrillCause, DrillCopyState, DrillLevel, DrillReport
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.drills.past import present_services
from pyswarm.manager.volume_data.operations.steps import DRILL
from pyswarm.manager.volume_data.projects import choice, data

RETRY_AFTER = timedelta(hours=1)
_MAX_ERROR_CHARS, _MAX_LOG_CHARS = 400, 4000


def bounded(report: DrillReport, plan: DrillPlan) -> DrillReport:
    """Returns a node's report in a size that may be stored: with the planned services only, short texts, and the
    log of the first failed copy alone.
    """
    reported = {copy.name: copy for copy in report.services}
    copies = [reported[name] for name in plan.services if name in reported]
    failed = next((copy for copy in copies if copy.state is DrillCopyState.FAILED), None)
    services = []
    for copy in copies:
        log = copy.log[-_MAX_LOG_CHARS:] if copy is failed else ""
        services.append(replace(copy, error=one_line(copy.error, _MAX_ERROR_CHARS), log=log))
    error = one_line(report.error, _MAX_ERROR_CHARS) or (report.cause.value if report.cause else "")
    failed_data = report.failed_data if report.failed_data in plan.backups else ""
    return replace(report, error=error, services=tuple(services), failed_data=failed_data)


def _with_check(view: View, project: str) -> set[str]:
    """Returns the names of the project's services that have a check."""
    specs = (service.spec for service in present_services(view, project))
    return {spec.name for spec in specs if check_command(spec) and not spec.mode.is_job}


def proved_level(view: View, project: str, plan: DrillPlan, reported: DrillLevel) -> DrillLevel:
    """Returns the level that a drill has proved for the project. A node knows only the checks that it ran."""
    if reported is DrillLevel.CHECKED and _with_check(view, project) & {left.name for left in plan.left_out}:
        return DrillLevel.STARTED
    return reported


def _unrestored_volume(view: View, drills: ProjectDrills) -> Volume | None:
    """Returns the volume or path that a drill has failed to restore, or None if the project has no such volume."""
    name = drills.failed_restore.report.failed_data if drills.failed_restore is not None else ""
    return next((volume for volume in data.volumes_of(view, drills.id) if data.shown(view, volume) == name), None)


def expected_level(view: View, drills: ProjectDrills) -> DrillLevel:
    """Returns the level that the project's drills are expected to reach."""
    if _with_check(view, drills.id):
        return DrillLevel.CHECKED
    return DrillLevel.STARTED if drills.best_level is DrillLevel.CHECKED else drills.best_level


def record(tx: Transaction, project: str, result: DrillResult) -> None:
    """Stores the result as that of the project's last drill."""
    stored = tx.view.drills.get(project)
    drills, level = stored or ProjectDrills(id=project), result.report.level
    if result.report.cause is DrillCause.RESTORE:
        drills = replace(drills, failed_restore=result)
    elif level is not DrillLevel.NONE:
        volume = _unrestored_volume(tx.view, drills)
        if volume is None or data.shown(tx.view, volume) in result.plan.backups:
            drills = replace(drills, failed_restore=None)
    drills = replace(
        drills,
        last=result,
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


def due_project(view: View, now: datetime) -> str:
    """Returns the project whose scheduled drill is the longest overdue, or an empty text if none is due. A
    project's first drill waits for its first backup.
    """
    due = []
    for project, interval_s in intervals_s(view).items():
        if not interval_s or (due_at := _due_at(view, project, timedelta(seconds=interval_s))) > now:
            continue
        if project in view.drills or choice.latest_backups(view, data.volumes_of(view, project)):
            due.append((due_at, project))
    return min(due)[1] if due else ""


def _due_at(view: View, project: str, interval: timedelta) -> datetime:
    retry_after = min(interval, RETRY_AFTER)
    own = (op for op in view.operations.values() if op.spec.kind == DRILL and op.spec.name == project)
    times = [op.updated_at + retry_after for op in own]
    if (drills := view.drills.get(project)) is not None:
        times.append(drills.last.at + (retry_after if drills.shortfalls == 1 else interval))
    return max(times, default=EPOCH)
