"""The rules by which the leader records the changes of other clients in a stack's history."""

from safeguard import Mutant, safeguard

HISTORY = "volume_data/test_stack_history.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "rollback-runs-migration",
        "a rollback does not run a service that is meant to end",
        "record_ended",
        "ended_in(tx.view, previous)",
        "()",
        f"{HISTORY}::test_a_rollback_does_not_run_a_service_that_was_meant_to_end",
    ),
    safeguard(
        "migration-without-backup",
        "a service that is meant to end does not run if the backup has failed",
        "ProjectPlan.changed_services",
        "runs_once(change.request.spec, self.before)",
        "False",
        f"{HISTORY}::test_a_service_that_is_meant_to_end_does_not_run_without_its_backup",
    ),
    safeguard(
        "rehearsal-reveals-secret",
        "a limited user's newer image does not get an admin's secret in a rehearsal",
        "plan_rehearsal",
        "product(users, tested)",
        "product((), tested)",
        "volume_data/test_rehearsals.py::test_a_scheduled_stack_rehearses_no_image_without_the_grant_of_its_secret",
    ),
    safeguard(
        "history-keeps-newest-backup",
        "the changes of other clients do not push out the newest deployment with a backup",
        "expired",
        "kept.add(backed_up)",
        "pass",
        HISTORY,
    ),
    safeguard(
        "history-ends-with-stack",
        "a project's history outlasts its services",
        "end",
        "is_of_project(history_of(tx.view, stack))",
        "False",
        HISTORY,
    ),
    safeguard(
        "history-awaits-takeover",
        "a stack is recorded only once all its services are taken over",
        "is_unrecorded",
        "service.move_in is TakeoverStage.PREPARED",
        "False",
        HISTORY,
    ),
)
