"""What a safeguard is, and where the tests are that miss one.

A ``file`` is below the repository's folder. What is replaced must stand in it exactly once. ``tests`` are pytest
node ids below ``tests``, a file alone standing for all of it.
"""

from typing import NamedTuple

FOLLOWING, LEADING = "unit/test_raft_following.py", "unit/test_raft_leading.py"
VOTING, LAST_SEEN = "unit/test_raft_voting.py", "unit/test_raft_last_seen.py"
CORE = "unit/test_raft_core.py"
JOURNAL, SNAPSHOTS, DISK = "unit/test_raft_journal.py", "unit/test_raft_snapshots.py", "unit/test_raft_disk.py"
KEYS, SIM_DISK = "unit/test_raft_keys.py", "sim/test_disk.py"
CLUSTER, ROLLBACK = "component/test_raft_cluster.py", "component/test_raft_rollback.py"
RAFT_DISKS = "component/test_raft_disks.py"
STORE, APPLYING = "unit/test_state_store.py", "unit/test_state_apply.py"
ROLES, BACKUP = "component/test_daemon_roles.py", "component/test_backup.py"
FORMATS = "component/test_manager_formats.py"
ORDERS = "component/test_manager_rescue.py"
RESCUE, PEERS, GROUP = (
    "unit/test_raft_rescue.py",
    "component/test_manager_peers.py",
    "component/test_manager_group.py",
)

PLANS, UPDATE_PLANS = "unit/test_orchestrator_plan.py", "unit/test_orchestrator_update.py"
GLOBAL, JOBS, DEPENDS, NODE_PLANS, REAPER = (
    "unit/test_orchestrator_global.py",
    "unit/test_orchestrator_jobs.py",
    "unit/test_orchestrator_depends.py",
    "unit/test_orchestrator_nodes.py",
    "unit/test_orchestrator_reaper.py",
)
UPDATES, FLAPPING = "component/test_updates.py", "component/test_flapping.py"
VERSIONS, FILE_VERSIONS = "component/test_versions.py", "unit/test_file_versions.py"
UPDATE_WALKS, LOST_NODES = "component/test_update_walks.py", "component/test_lost_nodes.py"
PLANNED_WORLD = "unit/test_orchestrator_world.py"
STATUSES, WAKES = "unit/test_dispatcher_assignments.py", "unit/test_orchestrator_timers.py"
LOOPS, LARGE_SPECS = "component/test_manager_loops.py", "component/test_large_specs.py"
SERVICE_ROLLBACKS, DEPENDENCIES = "component/test_rollbacks.py", "component/test_dependencies.py"
LEADERS = "component/test_clocks_and_leaders.py"
PLACES, FILTERS, TREE = (
    "unit/test_scheduler_plan.py",
    "unit/test_scheduler_filters.py",
    "unit/test_scheduler_index.py",
)
VOLUMES = "unit/test_volumes_mounts.py"
CONTROL = "component/test_control_model.py"


class Edit(NamedTuple):
    """What stands in a file, and what stands there without the safeguard."""

    file: str
    old: str
    new: str


class Mutant(NamedTuple):
    """One safeguard taken out. Where two checks hold the same rule, both are taken out at once."""

    name: str
    rule: str
    edits: tuple[Edit, ...]
    tests: tuple[str, ...]

    @property
    def files(self) -> tuple[str, ...]:
        """The files it changes."""
        return tuple(dict.fromkeys(edit.file for edit in self.edits))


def safeguard(name: str, rule: str, file: str, old: str, new: str, *tests: str) -> Mutant:
    """One that stands in one place."""
    return Mutant(name, rule, (Edit(file, old, new),), tests)
