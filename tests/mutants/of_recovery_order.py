"""The rules by which services start in the order of their dependencies after a recovery."""

from safeguard import Mutant, safeguard

ORDER = "recovery/test_recovery_order.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "update-awaits-new-dependency",
        "an update waits for the new tasks of a dependency that is being changed",
        "awaited_services",
        " or changed_dependencies.waits_for_changes(view, service, now)",
        "",
        "orchestrator/test_changed_dependencies.py",
    ),
    safeguard(
        "recovery-gates",
        "a failover makes a service wait for its dependencies again",
        "hand_over",
        "    start_in_order(tx, services)\n",
        "",
        ORDER,
    ),
    safeguard(
        "recovery-holds-released-task",
        "a task whose node was removed waits too",
        "start_in_order",
        "_hold(tx, task)",
        "pass",
        ORDER,
    ),
    safeguard(
        "recovery-awaits-data",
        "a service waits while the data of its dependency is restored",
        "_ids_awaiting_data",
        "takes_over or _has_running_recovery(view, volume)",
        "takes_over",
        ORDER,
    ),
    safeguard(
        "recovery-wait-ends",
        "a dependency that does not start holds nothing up for good",
        "_is_starting",
        "not waits_after_recovery(service) and not _is_recent(service, now)",
        "False",
        ORDER,
    ),
)
