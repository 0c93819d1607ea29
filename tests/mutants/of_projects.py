"""Safeguards of the loader of Compose projects: small files cannot make it work without end."""

from safeguard import Mutant, safeguard

_MERGING = "unit/cli/composefile/project/test_project_merging.py"
_HUGE = f"{_MERGING}::test_small_files_that_stand_for_a_huge_project_are_refused"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "extends-uncounted",
        "what a service inherits counts towards a project's limits",
        "SourceReader._extended",
        "        self._budget.spend_on_copy(base, extends, key)\n",
        "",
        _HUGE,
    ),
    safeguard(
        "repeated-include-uncounted",
        "a file counts towards a project's limits each time that it is included",
        "SourceReader._prepared",
        "            if is_repeated:\n",
        "            if False:\n",
        _HUGE,
    ),
    safeguard(
        "includes-without-number",
        "the number of a project's files is limited",
        "SourceReader._prepared",
        "            if self._documents > MAX_DOCUMENTS:\n",
        "            if False:\n",
        _HUGE,
    ),
    safeguard(
        "saved-project-readable",
        "a project saved with its variables is readable by its owner only",
        "_save",
        "0o600",
        "0o644",
        "unit/cli/commands/test_compose_config.py::test_a_saved_file_is_private",
    ),
)
