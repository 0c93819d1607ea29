"""The rules for what an update waits for, and for what does not hold an update up."""

from safeguard import Mutant, safeguard

EXCUSES, DEPENDENCIES = "orchestrator/test_update_excuses.py", "orchestrator/test_changed_dependencies.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "stranded-slot-blocks",
        "a replica without a node uses none of an update's parallelism",
        "_in_progress",
        "if slot.is_stranded:",
        "if False:",
        EXCUSES,
    ),
    safeguard(
        "unplaceable-version-excused",
        "a new version that finds no node is not taken for a stranded replica",
        "_has_same_chances",
        "image_mark)) == former",
        "image_mark)) is not None",
        f"{EXCUSES}::test_a_version_that_fits_nowhere_does_not_count_as_stranded",
    ),
    safeguard(
        "all-slots-stranded",
        "a service is not up before one of its replicas runs",
        "awaited_count",
        "min(wanted, 1)",
        "0",
        "waiting/test_health.py::test_a_stranded_replica_is_excused_only_while_another_replica_runs",
    ),
    safeguard(
        "cut-short-start-fails",
        "a start that was cut short pauses no update",
        "was_cut_short",
        "return task.status.was_interrupted and",
        "return False and",
        f"{EXCUSES}::test_a_start_that_the_engine_cuts_short_is_tried_again_and_pauses_nothing",
    ),
    safeguard(
        "engine-end-fails-task",
        "a pull, creation or start that the engine's end cuts short is tried again",
        "ContainerSteps._unless_engine_ends",
        "if not exc.retryable:",
        "if False:",
        "tasks/test_restart.py::test_a_step_that_the_end_of_the_engine_cuts_short_is_tried_again",
    ),
    safeguard(
        "crashed-server-may-complete",
        "a server's failure does not let the next release exit with 0",
        "_was_meant_to_end",
        "return task.may_complete or",
        "return True or",
        f"{EXCUSES}::test_the_corrected_release_of_a_failed_migration_completes",
    ),
    safeguard(
        "waiting-replica-takes-room",
        "no waiting replica takes the room that an update has freed for its own task",
        "has_precedence",
        "return task.reason == MADE_BY_UPDATE and",
        "return False and",
        f"{EXCUSES}::test_no_waiting_replica_takes_the_room_of_a_starting_task_that_is_replaced",
    ),
    safeguard(
        "room-given-before-allocation",
        "the scheduler waits for the allocation of a task with precedence",
        "Scheduler.tick",
        "if not self._arriving:",
        "if True:",
        f"{EXCUSES}::test_no_waiting_replica_takes_the_room_of_a_starting_task_that_is_replaced",
    ),
    safeguard(
        "restarted-canary-unwatched",
        "a canary's failure fails the update, whatever has created its task",
        "_ran_as_canary",
        "return has_run and",
        "return False and",
        "orchestrator/test_canaries.py::test_a_canary_is_watched_whatever_has_created_its_task",
    ),
    safeguard(
        "bad-rotation-stays-stable",
        "a rotation that fails beside canaries does not stay in the version to go back to",
        "_before_rotation",
        "if key[1] in former",
        "if False",
        "orchestrator/test_canaries.py::test_a_rotation_that_fails_during_the_wait_is_rolled_back",
    ),
    safeguard(
        "dependency-rolled-back",
        "no new task starts beside a dependency whose update was rolled back",
        "_failed_dependency",
        "return dependency.service",
        "pass",
        f"{DEPENDENCIES}::test_no_new_task_starts_beside_a_dependency_that_was_rolled_back",
    ),
    safeguard(
        "exchange-fits-nowhere",
        "an exchange of host ports stops no task for a version that fits nowhere",
        "_exchanges_ports",
        "wanted.placement != former.placement or ",
        "",
        f"{DEPENDENCIES}::test_an_exchange_that_fits_nowhere_stops_no_task",
    ),
)
