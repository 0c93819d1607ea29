"""The rules by which the leader records the changes of other clients in a stack's history."""

from safeguard import Mutant, safeguard

HISTORY = "volume_data/test_stack_history.py"
_DATA_ROLLBACKS = "volume_data/test_data_rollbacks.py"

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
        "rollback-without-its-user",
        "the leader finishes a rollback with the rights of the user who has begun it",
        "ProjectRollback.carry_through",
        "ORIGIN.set(confirmed.origin)",
        'ORIGIN.set(Origin("leader"))',
        f"{_DATA_ROLLBACKS}::test_the_leader_acts_with_the_present_rights_of_the_user",
    ),
    safeguard(
        "deployment-during-rollback",
        "a rollback keeps the project's lock after its client has ended",
        "ProjectLocks.held",
        "rollback.under_way(self._store.view, project)",
        "None",
        f"{_DATA_ROLLBACKS}::test_a_deployment_waits_for_the_rollback",
    ),
    safeguard(
        "repeated-rollback-restores-again",
        "the repetition of an interrupted rollback keeps what was written since",
        "attempts",
        " and not is_unseen",
        "",
        f"{_DATA_ROLLBACKS}::test_the_leader_finishes_the_rollback_of_a_killed_client",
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
