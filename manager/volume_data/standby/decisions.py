"""Decides where a volume's asynchronous standby (its btrfs replica on another node) goes, and what becomes of the
copies that a node reports. Pure.

A *round* sends a volume's changes to its standby. A *received copy* is the result of rounds, and tasks cannot
mount it. The *epoch* is a counter that rises with a volume's failovers and with changes such as recoveries, so of
two copies the higher epoch is the newer. The rules:

1. Volumes that one task writes usually share their rounds, so that their standbys show one moment.
2. The standbys of volumes that must be on one node are on one node too, which meets the constraints of their
   services. They stay there while that node is down for less than ``REPLACE_AFTER``, as in a reboot.
3. A mountable copy of an earlier epoch on another node is set aside under another name. A copy of a later epoch is
   reported to the user, unless it is an unused leftover of a failed move or failover.
4. A received copy with data is deleted only while the volume, and any standby that it should have, can be reached,
   or after a user has removed the volume.
5. A received copy that may be the last, or may have writes that the volume lacks, is not deleted. Unless it is
   kept as it is, for example as the standby, it is *released*: it becomes an ordinary volume.
6. The copies of a volume are left alone while an operation uses it.
"""

from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from enum import StrEnum
from typing import NamedTuple

from pyswarm.common.nodes.reboots import is_retiring
from pyswarm.common.types import Node, NodeAvailability, NodeState, Volume, timestamp
from pyswarm.common.types.replication import Replica
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.groups import Group, group_of
from pyswarm.manager.resources.volume_records.writers import joined, writers_of
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.scheduler.group_filters import ignores_memory_limits
from pyswarm.manager.volume_data.operations.steps import running_on
from pyswarm.manager.volume_data.operations.targets import TargetCapacity

#: A standby is late when it is older than this.
LATE_AFTER = timedelta(minutes=1)
#: How long a standby's node may be down, as for a reboot, before another node gets a copy.
REPLACE_AFTER = timedelta(minutes=5)


def is_late(volume: Volume, now: datetime) -> bool:
    """Returns whether the data in the volume's asynchronous standby is older than ``LATE_AFTER``. False if it has
    no complete standby.
    """
    copied_at = volume.replication.copied_at
    return copied_at is not None and now - copied_at > LATE_AFTER


def copied_together(view: View, volumes: Iterable[Volume]) -> list[list[Volume]]:
    """Divides volumes into the lists whose changes are sent to their standbys together, from snapshots of one
    moment: the volumes that one task writes.

    A missing volume stays in its list, so that the standbys of the other members stay at the same moment as its
    own. Volumes without a standby yet are apart from the rest, as a first copy may take hours or fail.
    """

    def keys_of(volume: Volume) -> Iterable[Hashable]:
        writers = writers_of(view, volume) if Dataset(volume).was_made else ()
        return ((volume.node_id, writer, volume.replication.copied_at is None) for writer in writers)

    return joined(volumes, keys_of)


def choose_target(
    view: View, volume: Volume, now: datetime, targets: Mapping[str, str], refused: Container[str]
) -> str:
    """Returns the ID of the node that the volume's changes are sent to next, as its asynchronous standby, or an
    empty text if no node can have that.

    The volumes of a group get the same target, which meets their services' constraints. If a new target is needed,
    a node with room for their tasks is preferred. ``targets`` has the nodes that were chosen before, by the
    volumes' uids, and ``refused`` the nodes to leave out.
    """
    group = group_of(view, volume)
    volumes = sorted(group.volumes, key=lambda member: member.id)
    fitnesses = [Fitness(service, {}) for service in group.services.values()]

    def suits(node: Node) -> bool:
        return (
            node.id != volume.node_id
            and node.id not in refused
            and not is_retiring(node)
            and all(fitness.matches(node) for fitness in fitnesses)
            and all(volume_id(node.id, member.spec.name) not in view.volumes for member in volumes)
        )

    return _kept_target(view, volumes, now, targets, suits) or _new_target(view, group, targets, suits)


def _kept_target(
    view: View, volumes: Sequence[Volume], now: datetime, targets: Mapping[str, str], suits: Callable[[Node], bool]
) -> str:
    """Returns the ID of a suitable node that has a standby of one of the volumes, or else was chosen for one, or
    an empty text. The node must be up, unless it has a standby and may only be rebooting."""
    standby_ids = [volume.replication.standby_node_id for volume in volumes]
    for node_id in (*standby_ids, *(targets.get(volume.uid, "") for volume in volumes)):
        node = view.nodes.get(node_id)
        if node is None or not suits(node):
            continue
        is_rebooting = node_id in standby_ids and now - (node.status.since or node.updated_at) < REPLACE_AFTER
        if is_rebooting or not node.status.is_away:
            return node_id
    return ""


def _new_target(view: View, group: Group, targets: Mapping[str, str], suits: Callable[[Node], bool]) -> str:
    """Returns the ID of a node for the new standbys of a group of volumes: the active, ready and suitable node
    that gets the standbys of the fewest volumes in ``targets``. Nodes on which the group's tasks would fit go
    first. Returns an empty text if there is none.
    """
    load = Counter(targets.values())
    active = (node for node in view.nodes.values() if node.spec.availability is NodeAvailability.ACTIVE)
    candidates = [node for node in active if node.status.state is NodeState.READY and suits(node)]
    ranked = sorted(candidates, key=lambda node: (ignores_memory_limits(group, node), load[node.id], node.id))
    for node in ranked:
        if not TargetCapacity(view, [node]).obstacle(group, node.id):
            return node.id
    return ranked[0].id if ranked else ""


def is_paused(view: View, volume: Volume, target_id: str) -> bool:
    """Returns whether sending the volume's changes to its standby on ``target_id`` has to wait: for its first
    task, for an operation that uses the copy there, for the end of a synchronous standby, or for a user's decision
    because another node has a newer copy.
    """
    in_use = running_on(view, volume_id(target_id, volume.spec.name)) is not None
    in_use = in_use or volume.replication.sync_status is not None
    return not Dataset(volume).was_made or in_use or bool(volume.replication.newer_node_id)


class ReplicaAction(StrEnum):
    """What the leader does about a copy of a volume that a node has reported. The first five actions are jobs of
    that node, and the others change only what the managers store.
    """

    #: Stop the tasks of an outdated volume, and keep it under another name.
    SET_ASIDE = "set-aside"
    #: Delete the snapshots that were kept for another node.
    FORGET = "forget"
    DROP = "drop"
    #: Make a copy that may be the last one an ordinary volume.
    RELEASE = "release"
    #: Delete a copy that was promoted by a move or a failover which then failed.
    UNDO_PROMOTION = "undo-promotion"
    #: The volume's own node has a later epoch than the swarm remembers.
    ADOPT_EPOCH = "adopt-epoch"
    #: The volume's node is gone, and this is the best copy, as on a standby's host that has joined again.
    ADOPT_STANDBY = "adopt-standby"
    #: Another node has a later epoch than the swarm remembers.
    REPORT_NEWER = "report-newer"


class ReplicaStep(NamedTuple):
    """An action on a node's copy of a volume. ``target_id`` is the node of the standby copy that the action
    concerns, if any: the copy itself, or the one for which snapshots are kept.
    """

    action: ReplicaAction
    target_id: str = ""


def steps_for(
    view: View,
    node_id: str,
    replica: Replica,
    volume: Volume | None,
    target_id: str,
    *,
    was_removed: bool,
    original: Replica | None = None,
    is_original_missing: bool = False,
) -> list[ReplicaStep]:
    """Returns what to do about a copy that a node has reported of ``volume``, which is None if the swarm does not
    know it.

    - ``target_id`` is the node that the volume's changes are sent to, as its standby.
    - ``was_removed`` says that a user has removed the volume, so its copies are not wanted.
    - ``original`` is what the volume's own node has, if that node was asked.
    - ``is_original_missing`` says that the node was asked and has no data, which ``volume`` may not say yet.
    """
    if volume is None:
        return _for_unknown_volume(node_id, replica, was_removed=was_removed)
    if running_on(view, volume.id) is not None:
        return []
    state = volume.replication
    if replica.is_restored and node_id != volume.node_id:
        return _for_restored_copy(node_id, replica, volume)
    wanted = {target_id, state.standby_node_id} if volume.settings.has_asynchronous_standby else set()
    if not replica.is_live:
        action = _for_copy(view, node_id, replica, volume, is_wanted=node_id in wanted)
        if (
            action is ReplicaAction.DROP
            and replica.copied_at_s
            and (Dataset(volume).is_missing_on_host or is_original_missing)
        ):
            action = ReplicaAction.RELEASE
        return [] if action is None else [ReplicaStep(action, node_id)]
    if node_id == volume.node_id:
        return _for_own_copy(replica, volume, wanted)
    if state.sync_status is not None:
        return []  # DRBD's copies go by their own roles.
    if replica.epoch == state.epoch:
        return []  # This is the volume's own host, which has joined again as another node.
    is_intact = original is not None and original.is_intact and original.epoch == state.epoch
    if is_intact and replica.is_unused and replica.epoch == state.epoch + 1:
        # Only the epoch is later. Any task has gone on writing to the original.
        return [ReplicaStep(ReplicaAction.UNDO_PROMOTION, node_id)]
    return [ReplicaStep(ReplicaAction.SET_ASIDE if replica.epoch < state.epoch else ReplicaAction.REPORT_NEWER)]


def _for_unknown_volume(node_id: str, replica: Replica, *, was_removed: bool) -> list[ReplicaStep]:
    """Returns the steps for a node's copy of a volume that the swarm does not know. A copy that tasks can mount
    only loses the snapshots for its standbys. A standby copy is deleted if a user has removed the volume, and is
    otherwise made an ordinary volume.
    """
    if replica.is_live:
        return [ReplicaStep(ReplicaAction.FORGET, target_id) for target_id in replica.target_ids]
    return [ReplicaStep(ReplicaAction.DROP if was_removed else ReplicaAction.RELEASE, node_id)]


def _for_restored_copy(node_id: str, replica: Replica, volume: Volume) -> list[ReplicaStep]:
    """Returns the step that reports a copy of the volume with a higher epoch, if a restore that the swarm knows
    nothing of has left one on another node. Otherwise returns no steps.
    """
    state = volume.replication
    is_later = replica.epoch > state.epoch and replica.name == volume.spec.name
    # A restore that this swarm has begun would have raised the volume's epoch by completing.
    if is_later and node_id not in state.restore_node_ids:
        return [ReplicaStep(ReplicaAction.REPORT_NEWER)]
    return []


def _for_own_copy(replica: Replica, volume: Volume, wanted_ids: Container[str]) -> list[ReplicaStep]:
    """Returns the steps for the volume itself, as its own node reports it: to store the node's epoch if that is
    higher than the managers', and to delete the snapshots that it keeps for standbys on other nodes than
    ``wanted_ids``.
    """
    steps = []
    if replica.epoch > volume.replication.epoch:
        steps.append(ReplicaStep(ReplicaAction.ADOPT_EPOCH))
    for target_id in replica.target_ids:
        if target_id not in wanted_ids:
            steps.append(ReplicaStep(ReplicaAction.FORGET, target_id))
    return steps


def may_have_other_writes(node_id: str, copy: Replica, volume: Volume) -> bool:
    """Returns whether a node's standby copy may have writes that the volume lacks, because a restore has replaced
    the volume's data or the volume has continued from another copy. Such a copy must be kept, and must not be used
    as the standby again.
    """
    is_earlier = not copy.is_live and copy.uid == volume.uid and copy.epoch < volume.replication.epoch
    if not (is_earlier and copy.copied_at_s):
        return False
    return node_id != volume.replication.standby_node_id or volume.is_superseded(timestamp(copy.copied_at_s))


def _for_copy(view: View, node_id: str, copy: Replica, volume: Volume, *, is_wanted: bool) -> ReplicaAction | None:
    """Returns what to do about a node's standby copy of a known volume, or None to keep it as it is. ``is_wanted``
    says that this node should have the standby. A copy with data is deleted only while the volume itself, and any
    standby that it should have, can be reached.
    """
    state, is_lost = volume.replication, is_gone(view, volume.node_id)
    if node_id == volume.node_id and not copy.copied_at_s:
        return ReplicaAction.DROP  # It was never filled, and the volume was recovered onto its node.
    is_adoptable = (
        is_lost
        and volume.settings.has_asynchronous_standby
        and not volume.is_superseded(timestamp(copy.copied_at_s))
    )
    if may_have_other_writes(node_id, copy, volume) and not is_adoptable:
        return ReplicaAction.RELEASE
    if volume.settings.has_asynchronous_standby:
        lacks_standby = is_gone(view, state.standby_node_id)
        is_newer = state.copied_at is None or copy.copied_at_s > state.copied_at.timestamp()
        if is_lost and copy.copied_at_s and (lacks_standby or is_newer):
            return ReplicaAction.ADOPT_STANDBY
        is_wanted = is_wanted or is_lost or lacks_standby
    if is_wanted or state.newer_node_id:
        return None
    return ReplicaAction.RELEASE if is_lost or copy.epoch > state.epoch else ReplicaAction.DROP
