"""Finds the projects whose drills fail, for the status. Pure.

A failed restore is a problem at once. Anything else is a problem only after two drills in a row have stayed below
the level that is expected of the project. A copy's output goes only into ``log``, which no notification has.
"""

from collections.abc import Iterator

from pyswarm.common.command_lines import option
from pyswarm.common.docker.labels import DRILL_EVERY_LABEL, DRILL_SKIP_LABEL
from pyswarm.common.types.drill import DrillResult, ProjectDrills
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.volume_data.backups import large
from pyswarm.manager.volume_data.drills.results import expected_level
from pyswarm.manager.volume_data.projects import choice, data

_TOLERATED_SHORTFALLS = 1
_LOG_LINES = 5
#: What it means that drills stay below each level.
_SHORTFALLS = {
    "restored": "do not restore its backups",
    "started": "do not show that it starts from its backups",
    "checked": "do not show that its backups pass its checks",
}


def drill_problems(view: View) -> Iterator[Problem]:
    """Yields a warning for each project whose backups could not be restored in a drill, or whose drills do not
    reach the expected level.
    """
    for drills in view.drills.values():
        if drills.failed_restore is not None:
            yield _restore_problem(view, drills.id, drills.failed_restore)
        elif drills.shortfalls > _TOLERATED_SHORTFALLS:
            expected = expected_level(view, drills)
            if drills.last.report.level.rank < expected.rank:
                yield _shortfall_problem(view, drills, expected.value)


def _restore_problem(view: View, project: str, result: DrillResult) -> Problem:
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id="drill",
        aspect=f"{project}/restore",
        name=project,
        title=f"A drill could not restore the backups of project {project}",
        since=result.at,
        cause=sentence(result.report.error),
        remedy="Check the backup store, make new backups, and drill them.",
        commands=(data.project_command(view, project, "backup"), _drill_command(view, project)),
    )


def _shortfall_problem(view: View, drills: ProjectDrills, expected: str) -> Problem:
    project, last = drills.id, drills.last
    left_out = "; ".join(f"{left.name} was left out, as {left.reason}" for left in last.plan.left_out)
    why = last.report.error or left_out or "it ran no check"
    checks_first = sorted(last.report.services, key=lambda copy: not copy.has_failed_check)
    log = next((copy.log for copy in checks_first if copy.log), "")
    commands = [_drill_command(view, project)]
    volumes = data.volumes_of(view, project)
    if len(choice.latest_backups(view, volumes)) < len(volumes):
        commands.insert(0, data.project_command(view, project, "backup"))
    if last.outcome == "not run":
        shortfall = "cannot run"
        advice = f"The label {DRILL_EVERY_LABEL}=0 ends the project's scheduled drills."
    else:
        shortfall = _SHORTFALLS[expected]
        advice = (
            "If the backups lack data, make new backups first. "
            f"The label {DRILL_SKIP_LABEL}=true leaves a service out."
        )
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id="drill",
        aspect=f"{project}/level",
        name=project,
        title=f"The drills of project {project} {shortfall}",
        since=last.at,
        cause=f"That was so {drills.shortfalls} times in a row. The last drill: {why.rstrip('.')}.",
        log=tuple(log.splitlines()[-_LOG_LINES:]),
        remedy=f"Remove the cause, and drill again. {advice}",
        commands=tuple(commands),
    )


def _drill_command(view: View, project: str) -> str:
    """Returns the command that drills all of the project's data."""
    backups = choice.latest_backups(view, data.volumes_of(view, project)).values()
    flags = [option("--all")] if any(large.has_large_data(view, backup) for backup in backups) else []
    return data.project_command(view, project, "drill", *flags)
