"""Safeguards with which a node reads and writes the paths of its host."""

from safeguard import Mutant, safeguard

PATHS = "component/agent/volumes/test_paths.py"
REFUSALS = f"{PATHS}::test_nothing_is_written_where_it_must_not_be"

MUTANTS: tuple[Mutant, ...] = (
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
)
