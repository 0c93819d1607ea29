"""What a safeguard is, and where the tests are that miss one.

``where`` names a function, a class, ``Class.method`` or a constant, which must have the text to replace exactly
once. ``tests`` are files or ``FILE::FUNCTION``, with as many of their directories as tell them apart.
"""

from typing import NamedTuple

FOLLOWING, LEADING = "unit/manager/consensus/raft/test_following.py", "unit/manager/consensus/raft/test_leading.py"
VOTING, LAST_SEEN = "unit/manager/consensus/raft/test_voting.py", "unit/manager/consensus/raft/test_last_seen.py"
CORE = "unit/manager/consensus/raft/test_core.py"
JOURNAL, SNAPSHOTS, DISK = (
    "unit/manager/consensus/raft/test_journal.py",
    "unit/manager/consensus/raft/test_snapshots.py",
    "unit/manager/consensus/raft/test_disk.py",
)
KEYS, SIM_DISK = "unit/manager/consensus/raft/test_keys.py", "sim/test_disk.py"
CLUSTER, ROLLBACK = (
    "component/manager/consensus/raft/test_cluster.py",
    "component/manager/consensus/raft/test_rollback.py",
)
RAFT_DISKS = "component/manager/consensus/raft/test_disks.py"
STORE, APPLYING = "unit/manager/consensus/state/test_store.py", "unit/manager/consensus/state/test_apply.py"
ROLES, BACKUP = "component/daemon/test_roles.py", "component/manager/cluster/test_backup.py"
FORMATS = "component/manager/cluster/test_formats.py"
ORDERS = "component/manager/cluster/test_rescue.py"
RESCUE, PEERS, GROUP = (
    "unit/manager/consensus/raft/test_rescue.py",
    "component/manager/cluster/test_peers.py",
    "component/manager/cluster/test_group.py",
)

PLANS, UPDATE_PLANS = (
    "unit/manager/tasks/orchestrator/test_plan.py",
    "unit/manager/tasks/orchestrator/test_update.py",
)
GLOBAL, JOBS, DEPENDS, NODE_PLANS, REAPER = (
    "unit/manager/tasks/orchestrator/test_global.py",
    "unit/manager/tasks/orchestrator/test_jobs.py",
    "unit/manager/tasks/orchestrator/test_depends.py",
    "unit/manager/tasks/orchestrator/test_nodes.py",
    "unit/manager/tasks/orchestrator/test_reaper.py",
)
UPDATES, FLAPPING = (
    "component/manager/tasks/orchestrator/test_updates.py",
    "component/manager/tasks/orchestrator/test_flapping.py",
)
VERSIONS, FILE_VERSIONS = (
    "component/manager/tasks/orchestrator/test_versions.py",
    "unit/manager/tasks/orchestrator/test_file_versions.py",
)
UPDATE_WALKS, LOST_NODES = (
    "component/manager/tasks/orchestrator/test_update_walks.py",
    "component/manager/tasks/orchestrator/test_lost_nodes.py",
)
PLANNED_WORLD = "unit/manager/tasks/orchestrator/test_world.py"
STATUSES, WAKES = (
    "unit/manager/tasks/dispatcher/test_assignments.py",
    "unit/manager/tasks/orchestrator/test_timers.py",
)
LOOPS, LARGE_SPECS = "component/manager/tasks/test_loops.py", "component/manager/consensus/test_large_specs.py"
SERVICE_ROLLBACKS, DEPENDENCIES = (
    "component/manager/tasks/orchestrator/test_rollbacks.py",
    "component/manager/tasks/orchestrator/test_dependencies.py",
)
LEADERS = "component/manager/consensus/test_clocks_and_leaders.py"
PLACES, FILTERS, TREE = (
    "unit/manager/tasks/scheduler/test_plan.py",
    "unit/manager/tasks/scheduler/test_filters.py",
    "unit/manager/tasks/scheduler/test_index.py",
)
VOLUMES = "unit/manager/resources/volume_records/test_volumes_mounts.py"
CONTROL = "component/manager/control/test_model.py"


class Edit(NamedTuple):
    """A text in a definition, and what replaces it to take the safeguard out."""

    where: str
    old: str
    new: str


class Mutant(NamedTuple):
    """One safeguard taken out. Where two checks hold the same rule, both are taken out at once."""

    name: str
    rule: str
    edits: tuple[Edit, ...]
    tests: tuple[str, ...]


def safeguard(name: str, rule: str, where: str, old: str, new: str, *tests: str) -> Mutant:
    """One that stands in one place."""
    return Mutant(name, rule, (Edit(where, old, new),), tests)
