"""Decides from which copies, and on which node, the volumes of a lost node continue. Pure.

A group is the volumes and slots (numbered replicas of services) that must be on one node, because they share a
task, a volume or a network namespace. The rules:

- A group continues on one node, and only if each of its lost volumes has a usable copy or is a cache, which may
  start empty.
- ``moments.py`` chooses each volume's copy: a backup, or a standby (a replica on another node). A standby can only
  take over where it is, so it decides the group's node. So does a restore that has begun, and a volume of the
  group that is not lost.
- If the standby's node is full or unfit, the plan names that obstacle. It does not fall back to an older backup.
- A node is refused if, for example, it takes no new tasks, lacks room, or has other data under the name of one of
  the volumes.
- Among the remaining nodes, the plan avoids a node on which a restore of these volumes has failed. It then prefers
  the node that gets the same slot's other volumes, a node with the lost host's name, and the node with the fewest
  volumes.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence, Set
from contextlib import contextmanager
from datetime import datetime
from functools import cached_property
from itertools import chain

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes, quoted_command
from pyswarm.common.docker.path_labels import CACHE, path_label
from pyswarm.common.docker.recorded_paths import source_of
from pyswarm.common.errors import Refusal
from pyswarm.common.types import Node, NodeAvailability, Volume, VolumeSpec
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.host_loss import GroupPlan, LossObstacle, VolumePlan
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.sync_status import Condition
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.reserve import BESIDE_RESERVE
from pyswarm.common.volumes.settings import FILE_SYSTEM_PACKAGES
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import move_command, removal_command, volume_ref
from pyswarm.manager.resources.volume_records.dataset import CURRENT, Dataset, RecoveryCopy, is_gone, only_project
from pyswarm.manager.resources.volume_records.groups import Group, groups_in, why_left_behind
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.naming import (
    backed_up_bytes,
    display_name,
)
from pyswarm.manager.resources.volume_records.outdated import given_up_on
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.tasks.scheduler.group_filters import ignores_memory_limits
from pyswarm.manager.volume_data.backups import large, rates, records
from pyswarm.manager.volume_data.backupstores.choice import stores_of
from pyswarm.manager.volume_data.operations import failover
from pyswarm.manager.volume_data.operations.matching import require_matching
from pyswarm.manager.volume_data.operations.replicas import copy_age_s
from pyswarm.manager.volume_data.operations.restorability import (
    PathReports,
    require_paths,
    room_for,
    why_not_restorable,
)
from pyswarm.manager.volume_data.operations.steps import require_reported, running_on
from pyswarm.manager.volume_data.operations.switchover import status_of
from pyswarm.manager.volume_data.operations.targets import TargetCapacity, require_open
from pyswarm.manager.volume_data.recovery.caches import may_be_cache
from pyswarm.manager.volume_data.recovery.moments import Copies, CopyChooser
from pyswarm.manager.volume_data.synchronous.hosts import failover_obstacle

_DAILY = "backup-every=1d backup-max-pause=5m"
#: Returns why a node cannot run a group's services for a reason that the scheduler does not know, or None if it
#: can.
Check = Callable[[Group, Node], LossObstacle | None]


class GroupPlanner:
    """Chooses a backup or standby for each lost volume, and one of the ``targets`` as the new node for each group
    of volumes that must be on one node.

    It remembers what it has placed, so that later groups get only the room that is left. ``stray_ids`` are the IDs
    of the volumes that exist on nodes without the swarm using them. ``path_infos`` is what the nodes have reported
    about the host paths that the swarm tracks as volumes.
    """

    def __init__(
        self,
        view: View,
        targets: Sequence[Node],
        stray_ids: Set[str],
        check: Check | None = None,
        *,
        is_consistent: bool = False,
        path_infos: PathReports | None = None,
    ) -> None:
        self._path_infos = path_infos or {}
        self._stray_ids = stray_ids
        self.capacity = TargetCapacity(view, targets)
        self.groups = groups_in(view)
        self.chooser = CopyChooser(view, self._readable_copies, is_consistent=is_consistent)
        self._view = view
        self._targets = targets
        self._check = check
        self._present_ids = {node.id for node in view.nodes.values() if not node.status.is_away}
        self._stores = {store.name for store in stores_of(view).stores}
        self._backups = records.by_volume(records.listed(view))
        self._volumes: dict[str, list[Volume]] = {}
        for volume in sorted(view.volumes.values(), key=lambda volume: volume.spec.name):
            self._volumes.setdefault(volume.node_id, []).append(volume)
        restores = (op for op in view.operations.values() if op.spec.kind == records.RESTORE)
        failed_restores = (op for op in restores if op.state is OperationState.FAILED)
        #: The ids of volumes whose restore has failed, perhaps because of their node.
        self._failed = {failed_id for op in failed_restores for failed_id in op.spec.volumes}
        #: The volumes that have been placed so far, by the ID of their new node.
        self._placed: dict[str, list[Volume]] = {}

    @contextmanager
    def without(self, node_id: str) -> Iterator[None]:
        """Treats a node as lost while the context is open. Everything that was placed is forgotten when the
        context ends.
        """
        present_ids = self._present_ids
        self._present_ids = present_ids - {node_id}
        self.chooser.forget()
        try:
            with self.capacity.without(node_id):
                yield
        finally:
            self._present_ids, self._placed = present_ids, {}
            self.chooser.forget()

    def groups_on(self, node_id: str) -> list[Group]:
        """Returns the groups of the node's volumes. A volume counts only if its group has a replica that mounts
        it, if it has a backup or standby, or if it is marked as a cache. Each group's first volume is on the node,
        and no volume is in two groups.
        """
        found: list[Group] = []
        seen: set[str] = set()
        for volume in self._volumes.get(node_id, ()):
            if volume.id in seen:
                continue
            group = self._groups_by_volume_id[volume.id]
            if group.slots or self._has_copy(volume) or volume.settings.is_cache:
                seen.update(member.id for member in group.volumes)
                others = (member for member in group.volumes if member.id != volume.id)
                found.append(group._replace(volumes=(volume, *others)))
        return found

    @cached_property
    def _groups_by_volume_id(self) -> dict[str, Group]:
        """The one group of each volume in the swarm.

        A replica leads to a restored volume that it will mount, but the volume leads back only once a task has
        used it. The groups that are found from different volumes can therefore overlap, also across nodes, and
        such groups are merged.
        """
        found: dict[str, Group] = {}
        for volume in chain.from_iterable(self._volumes.values()):
            if volume.id in found:
                continue
            group = self.groups.of_volume(volume)
            overlapping = [found[member.id] for member in group.volumes if member.id in found]
            if overlapping:
                group = _merged([*overlapping, group])
            for member in group.volumes:
                found[member.id] = group
        return found

    def _has_copy(self, volume: Volume) -> bool:
        return volume.uid in self._backups or bool(volume.replication.any_standby_id)

    def lost_of(self, group: Group) -> list[Volume]:
        """Returns the volumes of a group whose node is down, removed or treated as lost by this planner."""
        return [volume for volume in group.volumes if volume.node_id not in self._present_ids]

    def copies(self, volume: Volume) -> list[RecoveryCopy]:
        """Returns the backup or standby from which the lost volume would continue, followed by its older copies
        that can be read.
        """
        return self.chooser.copies(volume)

    def is_mixed(self, volume: Volume, used: Copies) -> bool:
        """Returns whether the lost volumes that a task writes, of which ``volume`` is one, would continue from
        different moments. ``used`` has the copies that a plan takes in place of the chosen copies.
        """
        return self.chooser.is_mixed(volume, used, self._present_ids)

    def _readable_copies(self, volume: Volume) -> list[RecoveryCopy]:
        return [
            copy
            for copy in Dataset(volume).copies(self._view, self._backups.get(volume.uid, ()))
            if copy.node_id in self._present_ids or (copy.backup and copy.backup.repository.store in self._stores)
        ]

    def why_no_backup(self, volume: Volume) -> str:
        """Returns a phrase that says why a volume has no backup to restore. Call it for a volume that has no
        backup among its ``copies``.
        """
        copies = Dataset(volume).copies(self._view, self._backups.get(volume.uid, ()))
        if node_ids := [copy.node_id for copy in copies if copy.backup]:
            if any(node_id in self._view.nodes for node_id in node_ids):
                return "its backups are on nodes that are down"
            return f"its backups are {'on nodes' if any(node_ids) else 'in stores'} that were removed"
        return f"it has no {'good ' if volume.uid in self._backups else ''}backup"

    def plan(self, group: Group, written_until: datetime) -> GroupPlan:
        """Returns the plan for a group of volumes and service replicas that must be on one node: the backup or
        standby of each lost volume, and either the new node or the obstacle. Room on the new node is reserved for
        the group.

        ``written_until`` is the last moment at which the lost node may have written. The loss is counted until
        then.
        """
        lost = self.lost_of(group)
        # A standby can only be promoted where it is, and a restore that has begun has its node.
        fixed = (self._receiving_node_id(volume) or self._standby_node_id(volume) for volume in lost)
        required_id = next(filter(None, fixed), "")
        used: Copies = {}
        for volume in lost:
            if usable := [copy for copy in self.copies(volume) if copy.backup or copy.node_id == required_id]:
                used[volume.id] = usable[0]
        volumes = tuple(
            self._described(volume, self._volume_plan(volume, required_id, used, written_until)) for volume in lost
        )
        service_ids = tuple(group.services)
        uncopied = [volume for volume, planned in zip(lost, volumes, strict=True) if not planned.source]
        target = (
            self._no_copy_obstacle(uncopied[0], group, required_id)
            if uncopied
            else self.target(group, lost, only=required_id)
        )
        if isinstance(target, LossObstacle):
            return GroupPlan(volumes=volumes, service_ids=service_ids, problem=target)
        self.take(group, lost, target)
        return GroupPlan(
            volumes=volumes,
            service_ids=service_ids,
            node_id=target.id,
            hostname=target.description.hostname,
            is_automatic=all(planned.is_current for planned in volumes) and self._fails_over_by_itself(group),
        )

    def _fails_over_by_itself(self, group: Group) -> bool:
        """Returns whether the leader would let the synchronous standbys of a group's volumes take over without a
        user's command, provided that they have every write.
        """
        is_held = any(status_of(volume).condition is Condition.PRIMARY_CONNECTED for volume in group.volumes)
        return not is_held and not failover_obstacle(self._view, group)

    def _replacing_operation(self, volume: Volume) -> Operation | None:
        """Returns the restore or failover that is replacing the volume, or None if there is none."""
        op = running_on(self._view, volume.id)
        return op if op is not None and op.spec.kind in (records.RESTORE, failover.KIND) else None

    def _receiving_node_id(self, volume: Volume) -> str:
        """Returns the ID of the node on which a running restore or failover is replacing the volume, or an empty
        string if there is no such node.
        """
        if (op := self._replacing_operation(volume)) is None:
            return ""
        return next(
            (node_id for node_id in self._present_ids if volume_id(node_id, volume.spec.name) in op.spec.volumes),
            "",
        )

    def _standby_node_id(self, volume: Volume) -> str:
        """Returns the ID of the node with the standby or newer copy from which the volume would continue. Returns
        an empty string if the volume would continue from a backup, or has no copy.
        """
        if volume.replication.newer_node_id in self._present_ids:
            return volume.replication.newer_node_id
        copies = self.copies(volume)
        return copies[0].node_id if copies and copies[0].backup is None else ""

    def _volume_plan(self, volume: Volume, node_id: str, used: Copies, written_until: datetime) -> VolumePlan:
        name, op = volume.spec.name, self._replacing_operation(volume)
        operation_id = op.id if op is not None else ""
        if volume.settings.is_cache and op is None:
            return VolumePlan(volume_id=volume.id, name=name, source="cache")
        if node_id and volume.replication.newer_node_id == node_id:
            return VolumePlan(volume_id=volume.id, name=name, source="standby", operation_id=operation_id)
        copy, consistent = used.get(volume.id), self.chooser.consistent_copy(volume)
        if copy is None:
            return VolumePlan(volume_id=volume.id, name=name)
        large_backup = copy.backup if copy.backup and large.has_large_data(self._view, copy.backup) else None
        return VolumePlan(
            volume_id=volume.id,
            name=name,
            source="backup" if copy.backup else "standby",
            backup_id=copy.backup.original_id if copy.backup else "",
            copied_at=None if copy.at == CURRENT else copy.at,
            is_current=copy.at == CURRENT,
            is_in_doubt=volume.settings.is_synchronous and copy.backup is None and copy.at != CURRENT,
            loss_s=copy_age_s(copy.at, written_until),
            operation_id=operation_id,
            newer_hostname=self._newer_hostname(volume, copy),
            is_mixed=self.is_mixed(volume, used),
            consistent_loss_s=None if consistent is None else copy_age_s(consistent.at, written_until),
            large_bytes=large.data_bytes(large_backup) if large_backup else 0,
            restore_s=rates.restore_s(self._view, large_backup) if large_backup else None,
        )

    def _described(self, volume: Volume, plan: VolumePlan) -> VolumePlan:
        """Returns the volume's plan with what texts need to name the volume and to order it."""
        sizes = backed_up_bytes(self._backups.get(volume.uid, ()))
        return replace(
            plan,
            display_name=display_name(self._view, volume),
            project=only_project(self._view, [volume]),
            size_bytes=sizes.get(volume.uid, volume.settings.size_bytes),
        )

    def _newer_hostname(self, volume: Volume, used: RecoveryCopy) -> str:
        """Returns the name of another host that is down and has a newer copy of the volume than the ``used`` copy,
        or an empty string.
        """
        for copy in Dataset(volume).copies(self._view, self._backups.get(volume.uid, ())):
            node = self._view.nodes.get(copy.node_id)
            if copy.at > used.at and node is not None and node.status.is_away and node.id != volume.node_id:
                return node.description.hostname
        return ""

    def _no_copy_obstacle(self, volume: Volume, group: Group, target_id: str) -> LossObstacle:
        """Returns the cause and the remedy to show for a lost volume that has no usable backup or standby. The
        remedy depends on whether its host is already down or removed.
        """
        view, name = self._view, volume.spec.name
        called = display_name(view, volume)
        if copies := self.copies(volume):
            cause = (
                f"volume {called} has no backup, and its standby is on "
                f"{view.nodes.display_name(copies[0].node_id)} "
                f"while the volumes that it is used with continue on {view.nodes.display_name(target_id)}"
            )
        else:
            has_any = Dataset(volume).copies(view, self._backups.get(volume.uid, ()))
            cause = f"volume {called} has no standby or backup{' outside the lost hosts' if has_any else ''}"
        ref = volume_ref(view, volume)
        label = _cache_label(name, group)
        discard = (
            f"discard the volume's data with {quoted_command('pyswarm volume update --cache true', ref)} "
            f"(in a Compose file, with the label {label})"
        )
        if is_gone(view, volume.node_id):
            empty = (
                discard
                if may_be_cache(volume, group)
                else f"start empty with {in_quotes(removal_command(view, volume))}"
            )
            return LossObstacle(cause=cause, remedy=f"bring the host back, or {empty}")
        if not self._present_ids:
            return LossObstacle(
                cause=cause,
                remedy="add a host with 'pyswarm node add', or a store with 'pyswarm backup store add'",
            )
        remedy = f"make a backup with {quoted_command('pyswarm volume backup', ref)}"
        obstacle = large.stored_obstacle(view, volume)
        if obstacle is not None and obstacle.cause is large.Cause.OFF:
            remedy = f"turn large backups on with {quoted_command('pyswarm swarm update --large-backups on')}"
        elif obstacle is None and volume.pending_large is not None:
            remedy = "wait for its large backup, which 'pyswarm operation ls' shows"
        elif obstacle is not None and is_path(name) and (target := _mount_target_of(name, group)):
            remedy += f", or give it a schedule with the label {path_label(target, _DAILY)}"
        if may_be_cache(volume, group):
            remedy += f", or let a failover {discard}"
        return LossObstacle(cause=cause, remedy=remedy)

    def target(
        self, group: Group, lost: Sequence[Volume], *, only: str = "", may_wait: bool = False
    ) -> Node | LossObstacle:
        """Returns the node on which the ``lost`` volumes of a group should continue, or the obstacle if no node
        can take them.

        The node must be that of the group's volumes that are not lost, if there are any, and have the ID ``only``
        if that is given. Otherwise a node with the lost host's name, or with the fewest volumes, is preferred.
        With ``may_wait``, a node without room for the tasks is returned if no other node can take the volumes.
        """
        required = ({volume.node_id for volume in group.volumes} & self._present_ids) | ({only} - {""})
        if len(required) > 1:
            hosts = " and ".join(sorted(self._view.nodes.display_name(node_id) for node_id in required))
            # A standby cannot be moved, so the volumes go to its node.
            target_id = only or min(required)
            apart = next(volume for volume in group.volumes if volume.node_id in required - {target_id})
            return LossObstacle(
                cause=f"its volumes and their standbys are on {hosts}",
                remedy=f"bring them together with {in_quotes(move_command(self._view, apart, target_id))}",
            )
        refusals: list[LossObstacle] = []
        full: list[tuple[Node, str]] = []
        ranked = self._ranked_targets(group, lost, required or self._present_ids)
        try:
            matching = require_matching(group.services.values(), ranked)
        except Refusal as exc:
            return LossObstacle(cause=exc.obstacle, remedy=exc.remedy)
        for node in matching:
            if (refusal := self._refusal(node, group, lost)) is not None:
                refusals.append(refusal)
            elif obstacle := self.capacity.obstacle(group, node.id):
                full.append((node, obstacle))
            else:
                return node
        if full:
            remedy = "make room there" if required else "make room, or add a host with 'pyswarm node add'"
            return full[0][0] if may_wait else LossObstacle(cause=full[0][1], remedy=remedy)
        if refusals:
            # A node that has not answered may turn out to be fit, and the other nodes' obstacles would then not
            # matter.
            return next((refusal for refusal in refusals if refusal.is_unknown), refusals[0])
        if required:
            return LossObstacle(
                cause=f"the volumes that it is used with are on {self._view.nodes.display_name(min(required))}",
                remedy="choose that node",
            )
        return LossObstacle(cause="there is no other host", remedy="add one with 'pyswarm node add'")

    def _ranked_targets(self, group: Group, lost: Sequence[Volume], allowed_ids: Set[str]) -> list[Node]:
        """Returns the allowed target nodes in the order in which they are tried for the ``lost`` volumes."""
        hostname = hostname_of(self._view, lost[0])
        # After ``compose down`` there is no group, but the next ``up`` needs a slot's volumes on one node.
        slots = {(claim.service_name, claim.slot) for claim in lost[0].claims}
        preferred = set()
        for node_id, volumes in self._placed.items():
            if any((claim.service_name, claim.slot) in slots for volume in volumes for claim in volume.claims):
                preferred.add(node_id)
        return sorted(
            (node for node in self._targets if node.id in allowed_ids),
            key=lambda node: (
                # Drained hosts come last, because their refusal tells least about what is in the way.
                node.spec.availability is not NodeAvailability.ACTIVE,
                any(volume_id(node.id, volume.spec.name) in self._failed for volume in lost),
                node.id not in preferred,
                ignores_memory_limits(group, node),
                node.description.hostname != hostname,
                len(self._volumes.get(node.id, ())) + len(self._placed.get(node.id, ())),
                node.description.hostname,
            ),
        )

    def take(self, group: Group, lost: Sequence[Volume], node: Node) -> None:
        """Notes in this planner that the ``lost`` volumes go to a node, and reserves room there for the tasks of
        their ``group``, which must run beside them.
        """
        self.capacity.take(group, node.id)
        self._placed.setdefault(node.id, []).extend(lost)

    def _refusal(self, node: Node, group: Group, lost: Sequence[Volume]) -> LossObstacle | None:
        """Returns why a node cannot take the ``lost`` volumes of a group, or None if it can. Room for the group's
        tasks is not checked here.
        """
        hostname = node.description.hostname
        if node.spec.availability is not NodeAvailability.ACTIVE:
            ref = self._view.nodes.ref_of(node.id)
            activate = quoted_command("pyswarm node update --availability active", ref)
            return LossObstacle(
                cause=f"{hostname} takes no new tasks",
                remedy=f"run {activate}",
            )
        waiting = [volume for volume in lost if self._replacing_operation(volume) is None]
        try:
            require_reported(node)
            require_paths(self._view, node, (volume.spec.name for volume in waiting))
            require_open(group, node)
        except Refusal as exc:
            return LossObstacle(cause=exc.obstacle, remedy=exc.remedy)
        for volume in waiting:
            if is_path(volume.spec.name):
                if (problem := self._path_refusal(node, volume, waiting)) is not None:
                    return problem
                continue
            if any(copy.node_id == node.id for copy in volume.outdated):
                name = volume.spec.name
                return LossObstacle(
                    cause=f"{hostname} still has outdated data in volume {name}",
                    remedy=f"wait until the swarm has renamed that data to {name}-unsent, or add a node",
                )
            if volume.is_on_drbd and volume.replication.any_standby_id == node.id != self._standby_node_id(volume):
                cause = f"{hostname} has a standby of volume {volume.spec.name} that cannot be used"
                return LossObstacle(cause=cause, remedy="add a node")
            if self._is_taken(node, volume) or self._has_stray(node, volume):
                return self._name_in_use(node, volume.spec.name)
            if self._standby_node_id(volume) and (cause := why_left_behind(self._view, volume)):
                return LossObstacle(cause=cause, remedy="remove that service's mount of the volume")
        return self._lack_of_space(node, waiting) or (self._check(group, node) if self._check else None)

    def _path_refusal(self, node: Node, volume: Volume, waiting: Sequence[Volume]) -> LossObstacle | None:
        path = volume.spec.name
        if self._is_taken(node, volume):
            ref = on_host(node.description.hostname, path)
            return LossObstacle(cause=f"{ref} has other data, which the swarm keeps", remedy="add a node")
        size_bytes = room_for(self._newest_backup(volume), has_other_places=True)
        for other in (*waiting, *self._placed.get(node.id, ())):
            # The free space that the node reports already lacks what a running restore has written.
            is_still_to_come = other.id != volume.id and self._replacing_operation(other) is None
            if is_still_to_come and self._disk_on(node, other) == self._disk_on(node, volume):
                size_bytes += room_for(self._newest_backup(other))
        refusal = why_not_restorable(self._view, node, path, self._path_infos, size_bytes=size_bytes)
        if refusal is None:
            return None
        return LossObstacle(cause=refusal.cause, remedy=refusal.remedy, is_unknown=refusal.is_unknown)

    def _newest_backup(self, volume: Volume) -> Backup | None:
        return next((copy.backup for copy in self.copies(volume) if copy.backup), None)

    def _disk_on(self, node: Node, volume: Volume) -> str:
        """Returns the mount point of the file system on which the node would have ``volume``, a host path. Empty
        for a named volume, or if the node has not reported on the path.
        """
        info = self._path_infos.get(volume_id(node.id, volume.spec.name))
        return info.mount_point if info is not None else ""

    def _is_taken(self, node: Node, volume: Volume) -> bool:
        if any(other.spec.name == volume.spec.name for other in self._placed.get(node.id, ())):
            return True
        other = self._view.volumes.get(volume_id(node.id, volume.spec.name))
        if other is None or Dataset(other).has_failed_restore:
            return False
        return volume.replication.newer_node_id != node.id or any(c.service_id and c.slot for c in other.claims)

    def _has_stray(self, node: Node, volume: Volume) -> bool:
        """Returns whether the node has a volume of the same name that the swarm does not use, and that is in the
        way.

        A newer copy of the volume itself is not in the way. Nor is the data of a volume that a user removed while
        the node was down, if ``volume`` is restored from a backup, because the restore renames that data.
        """
        name = volume.spec.name
        if volume_id(node.id, name) not in self._stray_ids or volume.replication.newer_node_id == node.id:
            return False
        is_restored = not volume.settings.is_cache and self._standby_node_id(volume) != node.id
        return not (is_restored and given_up_on(self._view, node.id, name))

    def _name_in_use(self, node: Node, name: str) -> LossObstacle:
        """Returns the obstacle that the node already has a volume of this name. A recovery does not overwrite that
        volume.
        """
        hostname, other = node.description.hostname, self._view.volumes.get(volume_id(node.id, name))
        is_placed = any(volume.spec.name == name for volume in self._placed.get(node.id, ()))
        if is_placed or (other is not None and (other.claims or Dataset(other).is_being_restored)):
            return LossObstacle(cause=f"{hostname} has a volume {name} already", remedy="add a node")
        ref = volume_ref(self._view, Volume(id="", spec=VolumeSpec(name=name), node_id=node.id))
        return LossObstacle(
            cause=f"{hostname} has an unused volume {name} already",
            remedy=f"save that volume with {quoted_command('pyswarm volume backup', ref)} and remove it with "
            f"{quoted_command('pyswarm volume rm', ref)}",
        )

    def _lack_of_space(self, node: Node, lost: Sequence[Volume]) -> LossObstacle | None:
        """Returns the obstacle if a node lacks the disk space or the file system for the lost volumes and the
        volumes already planned for it. Returns None otherwise, and if the node has not reported its space.

        Only volumes with a file system of their own, of a fixed size, are counted. A volume whose standby is on
        the node has its space already.
        """
        space, hostname = node.description.volume_space, node.description.hostname
        new = Counter[str]()
        for volume in (*lost, *self._placed.get(node.id, ())):
            if volume.settings.size_bytes and volume.replication.any_standby_id != node.id:
                new[volume.settings.file_system] += volume.settings.size_bytes
        if space is None or not new:
            return None
        if unsupported := new.keys() - set(space.file_systems):
            file_system = min(unsupported)
            return LossObstacle(
                cause=f"{hostname} cannot make {file_system} volumes",
                remedy=f"install {FILE_SYSTEM_PACKAGES[file_system]} there",
            )
        if new.total() > space.free_bytes:
            return LossObstacle(
                cause=f"{hostname} has too little disk space for its volumes {BESIDE_RESERVE}",
                remedy="free some space, or add a host with 'pyswarm node add'",
            )
        return None


def _merged(groups: Sequence[Group]) -> Group:
    """Returns one group with the replicas, services and volumes of all the ``groups``, each of them once."""
    slots = {slot for group in groups for slot in group.slots}
    services = {service.id: service for group in groups for service in group.services.values()}
    volumes = {volume.id: volume for group in groups for volume in group.volumes}
    return Group(tuple(sorted(slots)), services, tuple(volumes.values()))


def _mount_target_of(path: str, group: Group) -> str:
    """Returns the path in the container at which one of the group's services mounts a host path, or an empty
    string if no service does.
    """
    specs = (service.spec.task_template.container_spec for service in group.services.values())
    return next((mount.target for spec in specs for mount in spec.mounts if source_of(mount) == path), "")


def _cache_label(name: str, group: Group) -> str:
    return path_label(_mount_target_of(name, group) or "TARGET", CACHE) if is_path(name) else "pyswarm.cache"
