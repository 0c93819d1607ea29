"""Safeguards of swarm files: an export has no secret value, and applying a file takes nothing away unasked."""

from safeguard import Mutant, safeguard

_COMMANDS = "component/cli/commands/test_swarm_file_commands.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "variables-are-exported",
        "an export has a reference for each variable of a service",
        "_Writer._value",
        "_is_private(path, context, value)",
        "False",
        "unit/cli/commands/swarmfile/test_file_text.py::test_credentials_become_references",
    ),
    safeguard(
        "pruning-lifts-a-users-stacks",
        "pruning never gives a limited user the whole swarm",
        "_NEVER_PRUNED",
        '"stacks", ',
        "",
        f"{_COMMANDS}::test_only_pruning_removes_and_only_in_the_files_sections",
    ),
)
