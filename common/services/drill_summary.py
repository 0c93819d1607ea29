"""Counts what a restore drill has proved, in one sentence. Pure."""

from pyswarm.common.docker.labels import DRILL_CHECK_LABEL
from pyswarm.common.types.drill import DrillResult
from pyswarm.common.types.drill_order import DrillCopyState, DrillLevel


def drill_summary(result: DrillResult) -> str:
    """Returns a text such as ``Restored 13 of 13 volumes, started 12 of 13 services, 1 check passed``. Returns an
    empty text if the drill has not run, or if its result was stored without the counts.
    """
    plan, report = result.plan, result.report
    if result.outcome == "not run" or not plan.volume_count:
        return ""
    has_tried_all = report.level is not DrillLevel.NONE or report.unrestored
    restored = len(plan.backups) - len(report.unrestored) if has_tried_all else 0
    started = sum(copy.healthy_after_s is not None for copy in report.services)
    return (
        f"Restored {restored} of {_counted(plan.volume_count, 'volume')}, "
        f"started {started} of {_counted(len(plan.services) + len(plan.left_out), 'service')}, {_checks(result)}"
    )


def _checks(result: DrillResult) -> str:
    """Returns what became of the project's checks, such as ``2 checks passed, 1 check untested (shop_db)``."""
    plan = result.plan
    copies = [copy for copy in result.report.services if copy.name in plan.checked]
    passed = sum(copy.state is DrillCopyState.CHECKED for copy in copies)
    failed = sum(copy.has_failed_check for copy in copies)
    counts = {
        "passed": passed,
        "failed": failed,
        "could not run": len(plan.checked) - passed - failed + len(plan.blocked),
        f"untested ({', '.join(plan.untested)})": len(plan.untested),
    }
    parts = [f"{_counted(count, 'check')} {outcome}" for outcome, count in counts.items() if count]
    return ", ".join(parts) or f"no check has looked at the data (label {DRILL_CHECK_LABEL})"


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
