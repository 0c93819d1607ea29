"""Safeguards of the rule by which a project's tasks reach their peers that are still starting."""

from safeguard import Mutant, safeguard

_LEADER = "unit/manager/cluster/overlaymap/test_starting_peers.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "paused-starting-task-open",
        "no peer reaches a task that is paused before it is healthy",
        "is_open_to_peers",
        " or TaskCause.PAUSED in status.causes",
        "",
        f"{_LEADER}::test_only_a_starting_task_is_open",
    ),
    safeguard(
        "failed-release-open-to-peers",
        "no peer reaches a starting task of a failed release",
        "is_open_to_peers",
        " and not _is_of_failed_release(task, service, node)",
        "",
        f"{_LEADER}::test_a_failed_build_under_the_same_spec_stays_closed",
    ),
    safeguard(
        "starting-task-beside-healthy-one",
        "a starting task gets no traffic while its service has a healthy task",
        "starting_peers",
        "endpoint.service_id not in served and ",
        "",
        "unit/overlay/test_starting_peers.py",
    ),
)
