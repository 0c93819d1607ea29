"""Safeguards against two servers on a database's data, and against a prune without the leader."""

from safeguard import Mutant, safeguard

_RENAMED, _REMOVAL = "deploy/test_renamed_database.py", "leader/test_local_volume_removal.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "database-beside-its-orphan",
        "a database does not start on the data of an orphaned database",
        "Planner.guard_databases",
        "if not self._choices.remove_orphans:",
        "if False:",
        f"{_RENAMED}::test_a_stopped_orphan_counts_because_it_could_be_started_again",
    ),
    safeguard(
        "replaced-database-not-awaited",
        "a database that is removed has ended before its successor starts",
        "stop_databases",
        "if names:",
        "if False:",
        f"{_RENAMED}::test_up_is_refused_and_its_remedy_stops_the_old_service_first",
    ),
    safeguard(
        "recorded-volume-pruned-on-a-worker",
        "a prune without the leader spares the volumes of which the swarm has records",
        "LocalVolumeRemoval.needed_names",
        " await self._recorded.names(),",
        "",
        f"{_REMOVAL}::test_recorded_volumes_are_spared_also_after_a_restart_without_a_leader",
    ),
)
