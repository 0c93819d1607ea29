"""The rules of early health checks, and of the bounded wait for a started dependency."""

from safeguard import Mutant, safeguard

EARLY = "tasks/test_early_checks.py"
WAITS = "orchestrator/test_extra_waits.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "early-check-must-pass",
        "an early check that fails does not make a task run",
        "EarlyChecks._passes",
        "return exit_code == 0",
        "return True",
        EARLY,
    ),
    safeguard(
        "early-check-awaits-port",
        "a database's temporary server gets no early check",
        "_may_be_ready",
        "if not container.exposed_ports:",
        "if True:",
        EARLY,
    ),
    safeguard(
        "extra-wait-ends",
        "a service waits only briefly for more than its dependency asks",
        "describe_unmet",
        "now >= end",
        "False",
        WAITS,
    ),
)
