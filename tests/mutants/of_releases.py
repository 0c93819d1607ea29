"""The rules that keep a database from two writers, and a failed release from the place of a working one."""

from safeguard import Mutant, safeguard

DATABASES = "orchestrator/test_database_order.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "database-stops-first",
        "a database stops first in an update, whatever the order says",
        "_must_run_alone",
        "runs_database(service.spec, task)",
        "False",
        DATABASES,
    ),
    safeguard(
        "database-of-old-task",
        "a database that only the old task shows stops first",
        "runs_database",
        "any(lasting_databases(task.spec.container_spec))",
        "False",
        DATABASES,
    ),
    safeguard(
        "database-drains-stop-first",
        "a database stops first in a drain, wherever its data is",
        "Fitness._why_stops_first",
        "runs_database(self._service.spec, task)",
        "False",
        DATABASES,
    ),
    safeguard(
        "database-hangs",
        "a database that cannot be killed is waited for",
        "PlanContext.has_stopped",
        "not runs_database(self.service.spec, task) and ",
        "",
        DATABASES,
    ),
)
