"""Safeguards of the leader's part in restore drills."""

from safeguard import Mutant, safeguard

_DRILLS = "component/manager/volume_data/test_drills.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "anybody-sets-a-drills-check",
        "setting a check needs the right to change the service's command",
        "_changes_tasks",
        " or check_command(spec) != check_command(before)",
        "",
        "unit/manager/access/users/test_confined_stack_rules.py",
    ),
    safeguard(
        "drill-starts-without-data",
        "a service whose data has no backup gets no copy",
        "copy_of",
        "if volume.id in available.obstacles:",
        "if False:",
        _DRILLS,
    ),
    safeguard(
        "drill-passes-without-its-check",
        "a check that could not run fails the drill, unless it is excused",
        "judged",
        "if plan.blocked and not report.error:",
        "if False:",
        _DRILLS,
    ),
    safeguard(
        "drill-reads-forbidden-paths",
        "a drill restores only the backups that its user may read",
        "DrillControl._plan",
        "require_writable(caller, volume)",
        "pass",
        _DRILLS,
    ),
    safeguard(
        "drill-outlasts-a-restore",
        "a failover or a restore interrupts a drill",
        "interrupt_drills",
        "if op.spec.kind in DRILL_KINDS and",
        "if False and",
        _DRILLS,
    ),
    safeguard(
        "upload-interrupts-a-drill",
        "the first deployment of a project's directory does not interrupt a drill",
        "is_recovery",
        " and not is_upload",
        "",
        f"{_DRILLS}::test_the_upload_of_a_new_directory_is_no_restore_for_a_drill",
    ),
    safeguard(
        "drills-of-all-stacks-are-listed",
        "a user who is limited to stacks does not get the log of another stack's drill",
        "DrillControl.listed",
        "callers_view(self._store.view)",
        "self._store.view",
        _DRILLS,
    ),
)
