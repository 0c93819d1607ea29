"""Safeguards with which a node reads and writes the paths of its host."""

from safeguard import Mutant, safeguard

PATHS = "component/agent/volumes/test_paths.py"
REFUSALS = f"{PATHS}::test_nothing_is_written_where_it_must_not_be"
EXCHANGE = "integration/test_path_exchange.py"
IN_PLACE = "component/manager/volume_data/test_paths_in_place.py"
MOVED = "component/manager/volume_data/test_moved_paths.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "moved-path-started",
        "a node starts no task of a restored swarm on a path that has moved away",
        "HostPaths.require_for_task",
        "mark.is_after(volume.recorded_at)",
        "False",
        f"{PATHS}::test_a_restored_swarm_starts_no_task_on_a_path_that_has_moved_away",
    ),
    safeguard(
        "moved-path-started-by-placed-task",
        "a task that was placed before the swarm's backup does not start on a path that has moved away",
        "_date_paths_of_unstarted_tasks",
        "recorded_at=recorded_at",
        "recorded_at=None",
        f"{MOVED}::test_a_task_that_was_placed_before_the_backup_does_not_start_on_the_old_copy",
    ),
    safeguard(
        "moved-path-recorded-anew",
        "a restored swarm does not record the old copy of a path unless the user adopts it",
        "_require_usable",
        " or is_unknown_old_copy(view, node.id, path, info)",
        "",
        f"{MOVED}::test_a_swarm_from_before_the_project_uses_the_old_copy_only_once_it_is_adopted",
    ),
    safeguard(
        "moved-path-not-marked",
        "the former host of a path learns that its copy is outdated",
        "PresenceWatcher.tick",
        "await self._mark_moved_paths(due)",
        "pass",
        f"{MOVED}::test_the_tasks_wait_until_the_user_chooses_a_copy",
    ),
    safeguard(
        "moved-path-current-after-join",
        "an old copy stays outdated when its host joins a restored swarm again",
        "recorded_before_restore",
        "volume.first_recorded_at or volume.created_at",
        "volume.created_at",
        f"{MOVED}::test_the_old_copy_is_known_after_its_host_has_joined_again",
    ),
    safeguard(
        "path-written-despite-refusal",
        "a node writes to no path that is left out, behind a link or on a disk that is not mounted",
        "HostPaths.require_writable",
        "if seen.info.refusal:",
        "if False:",
        REFUSALS,
    ),
    safeguard(
        "path-with-data-filled",
        "a recovery writes only where the path is missing or empty",
        "HostPaths.require_writable",
        "if seen.info.state is PathState.DATA and not replaces:",
        "if False:",
        REFUSALS,
    ),
    safeguard(
        "path-keeps-setuid",
        "received files are not setuid or setgid",
        "Staging.seal",
        "_drop_privileges(entry)",
        "pass",
        f"{PATHS}::test_new_data_keeps_its_modes_but_gives_no_privileges",
    ),
    safeguard(
        "path-starts-off-its-disk",
        "no task starts on the empty mount point of its disk",
        "Seen.why_missing",
        'if mount_point not in ("", self.info.mount_point):',
        "if False:",
        f"{PATHS}::test_a_task_does_not_start_without_the_data_of_its_path",
    ),
    safeguard(
        "path-replaced-behind-changed-link",
        "a node replaces a path only while its links lead to the recorded target",
        "HostPaths.require_leading_to",
        "if seen.info.real_path != real_path:",
        "if False:",
        f"{PATHS}::test_nothing_is_replaced_once_a_link_has_changed",
    ),
    safeguard(
        "changed-link-accepted-by-up",
        "only an admin's command accepts a new target of a link",
        "with_first_target",
        "if record.real_path or not info.real_path",
        "if not info.real_path",
        f"{IN_PLACE}::test_only_adopt_accepts_a_new_target",
    ),
    safeguard(
        "task-starts-half-exchanged",
        "an interrupted exchange is completed or undone before a task starts",
        "HostPaths.require_for_task",
        "if seen.is_half_exchanged:",
        "if False:",
        f"{EXCHANGE}::test_after_a_kill_at_any_step_a_task_gets_all_of_the_old_data_or_all_of_the_new",
    ),
    safeguard(
        "mount-point-restored-under-its-tasks",
        "the tasks of a mount point stop before its new data is written",
        "_restores_after_stop",
        "return swap.is_staged and swap.is_mount_point",
        "return False",
        f"{IN_PLACE}::test_a_path_is_restored_in_place_and_its_data_comes_back",
    ),
    safeguard(
        "silent-host-counts-as-able",
        "no path is planned for a host that has not answered",
        "GroupPlanner._path_refusal",
        "if refusal is None:",
        "if refusal is None or refusal.is_unknown:",
        f"{IN_PLACE}::test_a_host_that_answers_late_is_unknown_and_never_able",
    ),
)
