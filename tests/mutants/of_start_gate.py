"""Safeguards against a start with an empty volume in place of known data."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/volume_data/test_start_gate.py"
_WAITING = "component/manager/volume_data/test_waiting_tasks.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "gate-passes-any-node",
        "the gate refuses a node without the data that a task is owed",
        "StartGate.refusal",
        "        elif owed:\n",
        "        elif False:\n",
        f"{_TESTS}::test_a_new_service_waits_for_the_data_that_a_removed_one_has_left",
    ),
    safeguard(
        "gate-forgets-earlier-service",
        "a slot is owed the volume that it had under an earlier service",
        "StartGate._owed",
        "[v for v in used if Dataset(v).is_irreplaceable] or ",
        "",
        f"{_TESTS}::test_a_new_service_waits_for_the_data_that_a_removed_one_has_left",
    ),
    safeguard(
        "gate-forgets-project",
        "a project's new service is owed the project's volume",
        "StartGate._owed",
        "if not is_per_node(v, view.services.get)]",
        "if False]",
        f"{_TESTS}::test_the_gate_alone_keeps_a_new_service_of_a_project_from_starting_empty",
    ),
    safeguard(
        "gate-leaves-copy-to-nobody",
        "an unused copy is owed to one replica",
        "StartGate._unused_copies",
        "        self._spare_slots[key] -= 1\n",
        "",
        f"{_TESTS}::test_an_unused_copy_is_owed_to_one_replica",
    ),
    safeguard(
        "gate-passes-missing-volume",
        "the gate refuses a node that has lost the task's volume",
        "StartGate.refusal",
        "data.is_missing_on_host and",
        "False and",
        f"{_TESTS}::test_a_volume_that_its_host_has_lost_is_not_made_again",
    ),
    safeguard(
        "gate-asked-without-end",
        "a refused placement is not planned again until something changes",
        "Scheduler._commit",
        "if outcomes[placement.task.id] is _Outcome.OUTDATED:",
        "if True:",
        f"{_TESTS}::test_a_refusal_of_the_gate_is_not_retried_until_something_changes",
    ),
    safeguard(
        "refused-sidecar-planned-again",
        "the sidecar of a refused task is not planned again until something changes",
        "_carry_out",
        "if owner is not None and is_waiting(owner):",
        "if False:",
        f"{_TESTS}::test_the_sidecar_of_a_refused_task_is_not_retried_until_something_changes",
    ),
    safeguard(
        "unused-copy-not-sought",
        "the scheduler sends a new replica to an unused copy, or lets it wait",
        "Namesakes._left_over",
        "        return Location(volumes, is_any=True)\n",
        "        return None\n",
        f"{_TESTS}::test_each_report_names_the_data_and_the_choices",
    ),
    safeguard(
        "recovery-without-waiting-task",
        "a recovery takes into account the task that waits for an unused volume",
        "Groups._users",
        ", *self._slots_in_need_of(volume)]",
        "]",
        f"{_TESTS}::test_a_restored_volume_of_a_removed_node_is_recovered_for_its_waiting_task",
    ),
    safeguard(
        "gate-forgets-stopping-database",
        "a database waits until the database of a removed service has stopped",
        "_former_database",
        "if mount.source in sources:",
        "if False:",
        f"{_WAITING}::test_a_database_waits_until_that_of_a_removed_service_has_ended",
    ),
    safeguard(
        "prune-takes-awaited-volume",
        "a prune spares the volume that a service has yet to get",
        "_names_before_placement",
        "if task.is_wanted and not task.is_placed:",
        "if False:",
        f"{_WAITING}::test_a_prune_spares_the_volume_that_a_service_has_yet_to_get",
    ),
)
