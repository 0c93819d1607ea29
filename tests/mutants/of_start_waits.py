"""The rules of early health checks, slow starts, releases that must listen, and waits for dependencies."""

from safeguard import UPDATE_PLANS, Mutant, safeguard

EARLY = "tasks/test_early_checks.py"
SLOW = "tasks/test_slow_starts.py"
TERMS = "orchestrator/test_start_terms.py"
WAITS = "orchestrator/test_extra_waits.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "server-must-not-complete",
        "an exit with 0 fails an update if the slot's old task had not completed",
        "ended_as_meant",
        "task.may_complete and ",
        "",
        "orchestrator/test_update_excuses.py",
    ),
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
    safeguard(
        "release-must-listen",
        "a release has to listen if the one before it did",
        "_demands_listening",
        "task.status.has_listened",
        "False",
        TERMS,
    ),
    safeguard(
        "listen-demand-passes-on",
        "a crash does not spare a release the demand to listen",
        "_demands_listening",
        "return task.must_listen",
        "return False",
        TERMS,
    ),
    safeguard(
        "listen-wait-has-no-timeout",
        "a task that must listen does not become ready by waiting",
        "PortReadiness.missing",
        "if ports.any_of and not",
        "if not self.has_timed_out and ports.any_of and not",
        "agent/tasks/test_port_readiness.py",
    ),
    safeguard(
        "slow-start-is-spared",
        "a task that starts slowly outlives its health check's verdict",
        "with_slow_start",
        "starting_s < SLOW_START_S",
        "False",
        SLOW,
    ),
    safeguard(
        "slow-start-ends",
        "a task that is never healthy fails in the end",
        "with_slow_start",
        "starting_s < SLOW_START_S",
        "True",
        SLOW,
    ),
    safeguard(
        "rollback-keeps-timing",
        "an update that rolls back by itself allows no slow start",
        "may_start_slowly",
        "rollback.goes_back_on_failure(service)",
        "False",
        TERMS,
    ),
    safeguard(
        "deadline-spares-slow-start",
        "an update is not paused while its task starts slowly",
        "_missed_deadline",
        "task.may_start_slowly",
        "False",
        UPDATE_PLANS,
    ),
)
