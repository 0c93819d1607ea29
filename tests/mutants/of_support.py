"""Safeguards of the archive for a bug report."""

from safeguard import Mutant, safeguard

_PRIVATE = "component/cli/commands/test_support.py::test_nothing_private_is_in_the_archive"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "support-keeps-private-fields",
        "commands, configs and tokens are not in the archive",
        "_private_part",
        "if is_users_entry or not _PRIVATE_FIELDS.isdisjoint(path):",
        "if is_users_entry:",
        _PRIVATE,
    ),
    safeguard(
        "support-keeps-quoted-values",
        "a variable's value is removed from the errors that quote it",
        "Redactor._redacted",
        "if value in public]",
        "if False]",
        _PRIVATE,
    ),
    safeguard(
        "support-keeps-escaped-tracebacks",
        "a value that a traceback quotes is removed, although the host has stored the traceback as JSON",
        "_parsed",
        "readable_records(files[FAILURES_FILE])",
        "files[FAILURES_FILE]",
        _PRIVATE,
    ),
    safeguard(
        "support-reads-any-process",
        "a stale pid file does not bring an application's log into the archive",
        "_FUNCTIONS",
        "grep -qsa -e pyswarm -e etcd",
        "true",
        "component/cli/commands/test_support.py::test_a_log_file_is_read_in_whole_lines_and_only_if_it_is_the_daemons",
    ),
)
