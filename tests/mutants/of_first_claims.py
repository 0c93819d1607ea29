"""Safeguards for the volumes that hosts have before a service's replicas first start."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/volume_data/test_first_claims.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "existing-volume-ignored",
        "a new replica takes an existing volume",
        "FirstClaims._take",
        "if not candidate.is_known:",
        "if False:",
        f"{_TESTS}::test_a_plain_service_starts_on_the_only_host_that_has_its_volume",
    ),
    safeguard(
        "used-volume-taken",
        "no replica is sent to a volume that a running container uses",
        "FirstClaims._other_user",
        "if info.has_running_user and not is_explained",
        "if False",
        f"{_TESTS}::test_a_volume_that_a_container_or_another_service_uses_is_not_taken",
    ),
    safeguard(
        "given-up-volume-taken",
        "no replica takes data that is outdated or was given up",
        "FirstClaims._candidates",
        " or not self._has_usable_data(node_id, info)",
        "",
        f"{_TESTS}::test_a_volume_that_was_given_up_does_not_count",
    ),
    safeguard(
        "placed-replica-sent-away",
        "a new mount takes no replica away from its data",
        "FirstClaims._awaited_node",
        " or self._has_data(task)",
        "",
        f"{_TESTS}::test_a_new_mount_moves_no_replica_that_has_data",
    ),
    safeguard(
        "data-host-filled-first",
        "tasks with data are placed before the tasks that could run anywhere",
        "_add_to_batch",
        "snapshot.volumes.nodes_for(task) is None",
        "False",
        f"{_TESTS}::test_a_replica_takes_the_volume_of_its_slot_before_others_take_the_room",
    ),
    safeguard(
        "job-ignores-stack-volume",
        "a job runs only on its stack's volume",
        "Namesakes.of_stack_for",
        "found = of_services or (",
        "found = (",
        f"{_TESTS}::test_each_run_of_a_job_waits_for_the_volume_of_its_stack",
    ),
    safeguard(
        "job-ignores-left-volume",
        "a job waits for the volume that a removed service of its stack has left",
        "Namesakes._is_left_by_stack",
        "return any(",
        "return False and any(",
        f"{_TESTS}::test_a_job_waits_for_the_volume_of_another_job_or_of_a_removed_service",
    ),
    safeguard(
        "fallback-volume-awaited",
        "no service waits for a volume that a job has used in place of its stack's",
        "_is_fallback",
        "return is_alone and",
        "return False and",
        f"{_TESTS}::test_no_service_waits_for_the_volume_that_a_job_has_had_before_its_stack",
    ),
)
