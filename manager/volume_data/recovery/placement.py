"""Decides from which backup, and on which node, each volume of a lost node is restored. Pure."""

from collections.abc import Iterator, Mapping, Sequence, Set

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.ids import refers_to
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import Node, NodeState, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.host_loss import LossObstacle
from pyswarm.common.types.hosts import PathInfo
from pyswarm.common.types.recovery import LostNode, PlannedRestore, RecoveryPlan
from pyswarm.common.volumes.names import on_host, split_ref
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import recovery_command
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import Group
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.steps import running_on, title
from pyswarm.manager.volume_data.recovery.group_plans import GroupPlanner


def plan_recovery(
    view: View,
    refs: Sequence[str] = (),
    target_ref: str = "",
    stray_ids: Set[str] = frozenset(),
    *,
    is_consistent: bool = False,
    path_infos: Mapping[str, PathInfo] | None = None,
) -> RecoveryPlan:
    """Returns the plan for ``backup recover``: from which backup, and on which node, each volume of the lost nodes
    is restored.

    ``refs`` name lost nodes by ID or host name, and no ``refs`` mean all lost nodes. The volumes of a group go to
    ``target_ref`` if it is given, or else to a node that can take them, preferably one with room for their tasks,
    and then one with the lost host's name or the fewest volumes. If volumes of the group are not lost, only their
    node is possible. A volume whose best copy is its standby is left to a failover, and the rest of its group goes
    to the standby's node.

    Raises NotFound if a ref names no lost node or ``target_ref`` no ready node, and InvalidArgument if one
    of them is ambiguous. Raises FailedPrecondition if no node can take a group that the removal of its lost
    node would break up.
    """
    lost = _lost_nodes(view)
    chosen = [node for node in lost if not refs or any(refers_to(ref, node.id, node.hostname) for ref in refs)]
    for ref in refs:
        ids = [node.id for node in chosen if refers_to(ref, node.id, node.hostname)]
        if not ids:
            raise NotFound(f"{excerpt(ref)} is not a lost node: only one that is down can be recovered")
        if len(ids) > 1:
            raise InvalidArgument(f"several lost nodes are called {excerpt(ref)}: use their IDs ({abridged(ids)})")
    ready = [node for node in view.nodes.values() if node.status.state is NodeState.READY]
    planner = GroupPlanner(
        view,
        [_named(ready, target_ref)] if target_ref else ready,
        stray_ids,
        is_consistent=is_consistent,
        path_infos=path_infos,
    )
    restores: dict[str, PlannedRestore] = {}
    for node in chosen:
        for group in planner.groups_on(node.id):
            if group.volumes[0].id not in restores:
                restores |= {planned.volume_id: planned for planned in _restores(view, planner, group)}
    return RecoveryPlan(
        nodes=tuple(chosen),
        volumes=tuple(sorted(restores.values(), key=lambda planned: split_ref(planned.name)[::-1])),
    )


def _lost_nodes(view: View) -> list[LostNode]:
    # A node whose daemon restarts, or whose engine is stopped, still has its data.
    away = (node for node in view.nodes.values() if node.status.is_away)
    lost = {node.id: LostNode(id=node.id, hostname=node.description.hostname) for node in away}
    for volume in view.volumes.values():
        if (removed := Dataset(volume).removed_host) is not None:
            lost[volume.node_id] = LostNode(id=volume.node_id, hostname=removed.hostname, is_removed=True)
    return sorted(lost.values(), key=lambda node: (node.hostname, node.id))


def _named(ready: Sequence[Node], ref: str) -> Node:
    found = [node for node in ready if refers_to(ref, node.id, node.description.hostname)]
    if not found:
        raise NotFound(f"no node that is ready is called {excerpt(ref)}")
    if len(found) > 1:
        raise InvalidArgument(f"node {ref} is ambiguous ({len(found)} matches found)")
    return found[0]


def _described(view: View, planner: GroupPlanner, volume: Volume) -> PlannedRestore:
    consistent = planner.chooser.consistent_copy(volume)
    return PlannedRestore(
        volume_id=volume.id,
        name=on_host(hostname_of(view, volume), volume.spec.name),
        is_mixed=planner.is_mixed(volume, {}),
        consistent_at=None if consistent is None else consistent.at,
    )


def _restores(view: View, planner: GroupPlanner, group: Group) -> Iterator[PlannedRestore]:
    """Yields the planned restore of each lost volume of a group, or the reason why the volume is not restored.

    Unlike a failover, ``backup recover`` restores each volume that it can, even if the group's tasks then still
    have to wait.
    """
    backups: dict[str, Backup] = {}
    standby_node_id = ""
    for volume in planner.lost_of(group):
        copies = planner.copies(volume)
        backup = next((copy.backup for copy in copies if copy.backup is not None), None)
        # Other operations on a lost volume cannot succeed, and are interrupted.
        running = running_on(view, volume.id)
        if running is not None and running.spec.kind == records.RESTORE:
            problem = f"the {title(running)} is in progress"
        elif volume.settings.standby and copies and copies[0].backup is None:
            # The restored volume would replace the standby, and with it the only copy of the later writes.
            standby_node_id, failover = copies[0].node_id, recovery_command(view, volume, copies[0])
            problem = f"its standby is newer than any backup: run {in_quotes(failover)} afterwards"
        elif backup is None:
            problem = planner.why_no_backup(volume)
        else:
            backups[volume.id] = backup
            continue
        yield replace(_described(view, planner, volume), problem=problem)
    volumes = [volume for volume in group.volumes if volume.id in backups]
    if not volumes:
        return
    target = planner.target(group, volumes, only=standby_node_id, may_wait=True)
    if isinstance(target, Node):
        planner.take(group, volumes, target)
    for volume in volumes:
        planned = _described(view, planner, volume)
        if isinstance(target, LossObstacle):
            yield replace(planned, problem=f"{target.cause}: {target.remedy}")
        else:
            backup, hostname = backups[volume.id], target.description.hostname
            yield replace(
                planned,
                backup_id=backup.original_id,
                backup_at=backup.fresh_at,
                node_id=target.id,
                hostname=hostname,
            )
