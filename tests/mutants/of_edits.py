"""Safeguards of the edits in a writable directory: they never replace what containers have written."""

from safeguard import Mutant, safeguard

_EDITS = "integration/test_directory_edits.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "edit-over-data",
        "a directory in which a container has changed a sent file is data",
        "_why_data",
        "if not _is_ours(file, now, is_restored) and not",
        "if False and not",
        f"{_EDITS}::test_what_a_container_has_touched_is_data_for_good",
    ),
    safeguard(
        "edit-over-made-file",
        "a file that a container has made is never replaced",
        "_is_made_by_container",
        "return file.in_volume == ABSENT and not",
        "return False and not",
        f"{_EDITS}::test_what_a_container_has_made_stays_its_own",
    ),
    safeguard(
        "edit-over-late-write",
        "a node writes only to a volume that is as the client has seen it",
        "_compare_and_write",
        " and not found.digests:",
        ":",
        f"{_EDITS}::test_nothing_is_written_if_a_container_wrote_meanwhile",
    ),
    safeguard(
        "path-edited-without-permission",
        "only those who may mount a host's path can compare its files and write to them",
        "_volume",
        "    require_writable(require_caller(view, ORIGIN.get()), found[0])\n",
        "",
        "test_baselines.py::test_a_path_is_named_with_its_host_and_needs_the_permission_to_mount_it",
    ),
    safeguard(
        "files-beside-a-path-edited",
        "a path that is a file gives no access to the other files in its directory",
        "_compare_and_write_file",
        "if any(expected.digests) or any(expected.sent):",
        "if False:",
        "test_path_edits.py::test_the_files_beside_a_path_that_is_a_file_are_out_of_reach",
    ),
    safeguard(
        "live-data-taken-for-an-old-version",
        "an edit that would replace what the application has written is a conflict",
        "find_edits",
        "Edit(name, is_conflict)",
        "Edit(name, False)",
        "test_live_baseline.py::test_a_known_file",
    ),
)
