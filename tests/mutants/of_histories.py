"""The rules by which the leader records the changes of other clients in a stack's history."""

from safeguard import Mutant, safeguard

HISTORY = "volume_data/test_stack_history.py"

MUTANTS: tuple[Mutant, ...] = (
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
    safeguard(
        "history-awaits-upgrade",
        "nothing is observed while a manager runs the previous release",
        "DeploymentObserver.catch_up",
        "not store.can_store(previous_release.NEW_FORMAT)",
        "False",
        HISTORY,
    ),
)
