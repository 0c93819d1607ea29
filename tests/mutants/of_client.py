"""Safeguards of the command line: input is bounded, and users' text stays on its line."""

from safeguard import Mutant, safeguard

_FILES = "unit/cli/shared/test_input_files.py"
_LINES = "unit/cli/shared/test_forged_lines.py"
_VARIABLES = "unit/cli/composefile/test_variables.py"
_STACKS = "unit/cli/composefile/test_limits.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "input-read-whole",
        "standard input and pipes are read only up to a limit",
        "_read",
        "        if content.tell() + len(chunk) > max_bytes:\n",
        "        if False:\n",
        f"{_FILES}::test_huge_standard_input_is_refused_with_its_limit",
    ),
    safeguard(
        "backup-of-any-date",
        "the date of an encrypted backup is checked before it is shown",
        "EncryptionHeader.made_at_s",
        "Annotated[float, msgspec.Meta(ge=0, le=_LATEST_DATE_S)]",
        "float",
        f"{_FILES}::test_any_damage_to_an_encrypted_backup_is_named",
    ),
    safeguard(
        "port-ranges-uncounted",
        "port ranges count towards a stack's limits before they are expanded",
        "_Loader._config",
        "        self._budget.spend_on_short_forms(file)\n",
        "",
        f"{_STACKS}::test_expansion_counts_towards_the_limits",
    ),
    safeguard(
        "variables-nested-without-end",
        "variables within variables have a limit",
        "ComposeInterpolation._substituted",
        "        if depth > MAX_NESTING:\n",
        "        if False:\n",
        f"{_VARIABLES}::test_variables_cannot_be_nested_without_end",
    ),
    safeguard(
        "variables-double-without-end",
        "the values of variables count towards the limits",
        "Interpolation._variable",
        "        self._budget.spend(value, path, chars=len(text))\n",
        "",
        f"{_VARIABLES}::test_a_variable_counts_each_time_it_is_used",
    ),
    safeguard(
        "labels-make-lines",
        "a line end in a value is escaped",
        "emit_lines",
        'escaped(line, keep="\\t") for line in lines',
        "lines",
        f"{_LINES}::test_text_stays_on_its_line",
    ),
    safeguard(
        "deployed-password-generated-again",
        "a clone that lacks a password's file does not replace the swarm's",
        "generate_secrets",
        'if secret["name"] in deployed:',
        "if False:",
        "unit/cli/deploy/applying/test_generated_secrets.py::test_another_clone_does_not_replace_a_deployed_password",
    ),
)
