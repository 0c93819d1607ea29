"""Safeguards of replication: a copy is whole, its stream is confined, and an old epoch is never used unnoticed."""

from safeguard import Mutant, safeguard

_COPIES = "integration/test_replication_copies.py"
_NODE = "component/manager/volume_data/recovery/test_node_failover.py"
_PLAN = "unit/manager/volume_data/standby/test_standby_plan.py"
_CALLS = "component/manager/volume_data/test_synchronous_calls.py"
_RECOVERY = "component/manager/volume_data/test_synchronous_recovery.py"
_FAILOVER = "component/manager/volume_data/test_synchronous_failover.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "short-stream-accepted",
        "a stream that ends early is not taken for a fault of the copy",
        "receive",
        "    if end != END_COMMAND:",
        "    if False:",
        f"{_COPIES}::test_cut_and_flipped_streams_leave_the_last_copy",
    ),
    safeguard(
        "stream-unconfined",
        "a stream writes nothing outside its directory",
        "receive",
        ', "--chroot"',
        "",
        f"{_COPIES}::test_a_stream_reaches_nothing_outside_its_directory",
    ),
    safeguard(
        "received-link-followed",
        "a link that a stream has made never stands for another volume",
        "is_subvolume",
        "path.lstat()",
        "path.stat()",
        f"{_COPIES}::test_a_stream_reaches_nothing_outside_its_directory",
    ),
    safeguard(
        "old-epoch-received",
        "no stream is taken from an earlier epoch",
        "Copies._require_acceptable",
        "held.epoch > order.epoch",
        "held.epoch < 0",
        "integration/test_replication_rounds.py::test_rounds_send_only_changes_and_the_promoted_copy_is_the_same",
    ),
    safeguard(
        "old-epoch-runs",
        "no task starts on a volume while another node has a later epoch",
        "stopped_volumes",
        "    for volume in view.volumes.values():",
        "    for volume in ():",
        f"{_PLAN}::test_no_task_starts_on_a_volume_with_an_earlier_epoch",
    ),
    safeguard(
        "last-copy-dropped",
        "no copy is deleted while the volume's node is gone",
        "_for_copy",
        "ReplicaAction.RELEASE if is_lost or copy.epoch",
        "ReplicaAction.RELEASE if copy.epoch",
        f"{_PLAN}::test_what_becomes_of_a_replica",
    ),
    safeguard(
        "used-promotion-undone",
        "a promoted copy is not deleted once a task has mounted it",
        "steps_for",
        " and replica.is_unused and ",
        " and ",
        f"{_PLAN}::test_a_promotion_is_undone_only_if_the_original_has_all_its_data",
    ),
    safeguard(
        "forgotten-standby-deleted",
        "removing a lost volume does not delete a standby that a restored swarm has forgotten",
        "StandbyLoop._volume_changed",
        " and not Dataset(old).is_lost(self.store.view)",
        "",
        "test_failover_copies.py::"
        "test_the_removal_of_a_missing_volume_keeps_a_standby_that_a_restored_swarm_has_forgotten",
    ),
    safeguard(
        "lost-volume-takes-standby",
        "removing a lost volume does not delete its standby",
        "VolumeRemoval._remove_one",
        "        if has_standby and is_lost:",
        "        if False:",
        "component/manager/resources/volume_records/test_volumes_last_copy.py",
    ),
    safeguard(
        "source-removed-unchecked",
        "the source of a move stays if no task has started on the copy and that is gone",
        "_await_tasks",
        "and not has_started and",
        "and False and",
        "component/manager/volume_data/operations/test_move.py",
    ),
    safeguard(
        "filled-copy-on-own-node-dropped",
        "only an empty copy is deleted for being on the volume's own node",
        "_for_copy",
        "if node_id == volume.node_id and not copy.copied_at_s:",
        "if node_id == volume.node_id:",
        f"{_PLAN}::test_what_becomes_of_a_replica",
    ),
    safeguard(
        "confirmed-failover-outdated",
        "a confirmation does not start a second failover",
        "begin",
        '    if token not in ("", found.token):',
        "    if False:",
        "integration/test_standby.py::test_a_host_that_was_cut_off_keeps_its_unsent_writes_and_one_of_two_failovers_happens",
    ),
    safeguard(
        "node-failover-of-another-plan",
        "a confirmation applies only to the plan that was shown",
        "begin",
        '    if token not in ("", token_of(plan)):',
        "    if False:",
        f"{_NODE}::test_a_confirmation_does_not_apply_to_another_plan",
    ),
    safeguard(
        "node-failover-of-a-returned-node",
        "an older copy does not replace the volume of a node that is back",
        "_step_of",
        " and not is_gone(view, state.node_id)",
        " and False",
        f"{_NODE}::test_a_node_that_returns_in_time_keeps_its_volumes",
    ),
    safeguard(
        "outdated-copy-forgotten",
        "a node that returns sets aside the volumes that were restored elsewhere",
        "_restored",
        "with_passed_over_copies(tx, lost, op)",
        "lost.outdated",
        f"{_NODE}::test_a_node_that_returns_later_sets_restored_volumes_aside",
    ),
    safeguard(
        "deposed-leader-fences",
        "only the leader of the moment refuses a node's fence call",
        "SynchronousLoop.fence",
        "await self._raft.read_barrier()",
        "pass",
        f"{_CALLS}::test_a_deposed_leader_refuses_nobody",
    ),
    safeguard(
        "roles-of-any-node",
        "only a volume's own node can report later roles",
        "rediscover",
        "if is_trusted and ",
        "if ",
        f"{_CALLS}::test_no_other_node_gets_a_volume_by_reporting_later_roles",
    ),
    safeguard(
        "last-synchronous-copy-deleted",
        "a former host keeps its copy while the volume's node is gone",
        "_for_copy",
        "Dataset(volume).is_lost(view)",
        "Dataset(volume).is_missing_on_host",
        f"{_RECOVERY}::test_a_standby_whose_host_joins_again_is_kept_while_it_is_the_last_copy",
    ),
    safeguard(
        "failover-to-unfit-node",
        "a group fails over by itself only to a node that can run it",
        "_may_fail_over",
        " and not failover_obstacle(view, group)",
        "",
        f"{_FAILOVER}::test_a_group_fails_over_only_once_its_tasks_fit_on_the_standby",
    ),
    safeguard(
        "restored-record-trusted",
        "a restored swarm fails nothing over before the hosts have confirmed their roles",
        "mark_restored",
        "decisions.restored(state)",
        "state",
        f"{_FAILOVER}::test_a_restored_swarm_does_not_fail_over_before_the_hosts_have_confirmed",
    ),
)
