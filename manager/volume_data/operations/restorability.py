"""Answers "can this backup be restored there?" for a host path of a node. Pure.

``status``, the checks of a deployment's paths, and the plans of restores and failovers all ask
``why_not_restorable``, so that they judge by the same rules. A path is *recorded* on a node if the swarm stores a
``Volume`` object for it there. The rules:

1. A node that has not answered is unknown, and never counts as able.
2. The swarm's policy has to allow bind mounts on the node. The path must not contain another recorded path,
   unless it is restored in place and the inner path can stay as it is (``why_inner_paths_cannot_stay``).
3. A path that is recorded on the node and is to be replaced is restored in place. Its symbolic links have to lead
   where the swarm has recorded, and no link may make it contain another path in which services keep data.
4. In any other case the path must have no links. It may have data only if that was left behind when the path went
   to another node, or if the user has asked to replace it.
5. The disk needs room for the backup beside the present data.

The node checks the path again before it writes, as the answer may be outdated by then. A refusal names no path
that the sender of the current request may not see.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.compatibility import previous_release
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.errors import FailedPrecondition, Refusal
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, NodeRole, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.replacement import KEPT_DIRECTORY
from pyswarm.common.types.volume import Obstacle
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.reserve import BESIDE_RESERVE
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.access.users.volumes import path_for_caller
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.links import has_changed_link, is_only_read
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import outdated_on
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.scheduler import policy_of
from pyswarm.manager.volume_data.operations import steps

#: What nodes have reported about paths, by the volume ID that a record of each path has or would have.
PathReports = Mapping[str, PathInfo]
_MAX_REASON_CHARS = 400


class RestoreRefusal(NamedTuple):
    """The reason why a path cannot be restored, and the remedy. Both are phrases without a full stop."""

    cause: str
    remedy: str
    #: The node has not answered, so it may turn out to be able.
    is_unknown: bool = False
    #: A symbolic link leads the path to a target that no admin has accepted.
    has_new_target: bool = False

    def error(self) -> FailedPrecondition:
        """Returns the error of a command that is refused for this reason."""
        return FailedPrecondition(f"{self.cause}: {self.remedy}")


def why_not_restorable(
    view: View, node: Node, path: str, reports: PathReports, *, size_bytes: int = 0, replaces: bool = False
) -> RestoreRefusal | None:
    """Returns why a backup of ``size_bytes`` cannot be restored to the host path on the node, or None if it can.
    ``reports`` has what nodes have said about their paths. ``replaces`` says that the user has asked for present
    data to be replaced.
    """
    hostname = node.display_name
    ref, info = on_host(hostname, path), reports.get(volume_id(node.id, path))
    record = view.volumes.get(volume_id(node.id, path)) if replaces else None
    if record is not None and (refusal := why_inner_paths_cannot_stay(view, record, node)):
        return refusal
    try:
        require_paths(view, node, [path], may_contain_records=record is not None)
    except Refusal as exc:
        return RestoreRefusal(exc.obstacle, exc.remedy)
    if info is None or info.is_silent:
        silent = hostname if info is None else f"the file system of {ref}"
        return RestoreRefusal(
            f"{silent} has not answered, so it is unknown whether {ref} can be written", "try again", True
        )
    if record is not None:
        refusal = _why_not_in_place(view, record, info) or _why_others_are_replaced(view, record, reports)
    else:
        may_have_data = bool(outdated_on(view, node.id, path)) or (replaces and info.mount_point != path)
        refusal = _why_not_elsewhere(ref, info, may_have_data=may_have_data)
    if refusal is None and size_bytes > info.free_bytes:
        other_way = "restore to another path" if record is not None else "add a node"
        return RestoreRefusal(
            f"{ref} has no room for {human_bytes(size_bytes)}, as its disk has {human_bytes(info.free_bytes)} "
            f"free {BESIDE_RESERVE}",
            f"free some space there, lower that setting, or {other_way}",
        )
    return refusal


def why_inner_paths_cannot_stay(view: View, record: Volume, node: Node | None) -> RestoreRefusal | None:
    """Returns why the node cannot replace the data of a path around the recorded paths inside that path. Returns
    None if it can, or if there are no such paths. ``node`` is None if it is not chosen yet.
    """
    if not is_path(record.spec.name) or not (inner := recorded_inside(view, record.node_id, record.spec.name)):
        return None
    contains = f"{on_host(hostname_of(view, record), record.spec.name)} contains {path_for_caller(view, inner[0])}"
    if record.inner_disks and node is not None and node.id == record.node_id:
        return RestoreRefusal(f"{contains} and a mount point", "restore to another path")
    # The previous release would rename the inner paths away, also if one of its managers took over the operation.
    managers = (other for other in view.nodes.values() if other.spec.role is NodeRole.MANAGER)
    for host in filter(None, (node, *managers)):
        if not previous_release.runs_this_release(host.description):
            return RestoreRefusal(
                f"{contains}, which is backed up separately, and {host.display_name} is not upgraded yet",
                "finish the upgrade, or restore to another path",
            )
    return None


def real_location(volume: Volume, reports: PathReports) -> str:
    """Returns where the symbolic links of a recorded path lead, by its node's report or else by its record."""
    report = reports.get(volume.id)
    return (volume.real_path if report is None else report.real_path) or volume.spec.name


def _why_not_elsewhere(ref: str, info: PathInfo, *, may_have_data: bool) -> RestoreRefusal | None:
    """Returns why a backup cannot be restored to the host path ``ref``, judged by its node's report ``info``, or
    None if it can. It is for a restore that does not replace a path which the swarm already tracks there. Present
    data is an obstacle unless ``may_have_data``.
    """
    if reason := info.left_out or info.refusal or (info.share and "is on a network file system"):
        return RestoreRefusal(f"{ref} {one_line(reason, _MAX_REASON_CHARS)}", "change that, or add a node")
    if info.state is PathState.DATA and not may_have_data:
        return RestoreRefusal(f"{ref} has other data", "rename it there, or add a node")
    return None


def _why_not_in_place(view: View, record: Volume, info: PathInfo) -> RestoreRefusal | None:
    """Returns why a backup cannot replace the data of a host path that the swarm tracks (``record``), judged by
    its node's report ``info``, or None if it can.
    """
    path, hostname = record.spec.name, hostname_of(view, record)
    ref = on_host(hostname, path)
    adopt = quoted_command("pyswarm volume adopt", volume_ref(view, record))
    if not info.left_out and has_changed_link(record, info):
        target = one_line(info.real_path, _MAX_REASON_CHARS)
        before = "had no such link" if record.real_path == path else f"led to {record.real_path}"
        return RestoreRefusal(
            f"a symbolic link now leads {ref} to {target}, although it {before} when it was recorded",
            f"undo that, or have an admin accept the new target with {adopt}",
            has_new_target=True,
        )
    if reason := info.real_path_refusal if info.real_path else info.refusal:
        return RestoreRefusal(
            f"{ref} {one_line(reason, _MAX_REASON_CHARS)}", "change that, or restore to another path"
        )
    is_linked = info.real_path not in ("", path)
    is_full_mount_point = info.mount_point == path and info.state is PathState.DATA
    if not record.real_path and (is_linked or is_full_mount_point):
        if is_linked:
            remedy = f"have an admin accept its target with {adopt}"
            return RestoreRefusal(f"{ref} is behind a symbolic link whose target is not recorded", remedy)
        return RestoreRefusal(
            f"{ref} is a mount point that is not recorded yet", "try again later, or restore to another path"
        )
    return None


def _why_others_are_replaced(view: View, record: Volume, reports: PathReports) -> RestoreRefusal | None:
    """Returns a refusal if a link makes the path contain another path in which services keep data. The node
    cannot tell, as the containers of these services have mounted another name."""
    hostname, location = hostname_of(view, record), real_location(record, reports)
    for _, other in sorted(paths_on(view, record.node_id).items()):
        is_by_link = not is_within(other.spec.name, record.spec.name)
        if is_by_link and other.claims and is_within(real_location(other, reports), location):
            ref, inner = on_host(hostname, record.spec.name), path_for_caller(view, other)
            cause = f"{ref} contains {inner} by way of a symbolic link"
            if other.id not in callers_view(view).volumes:
                return RestoreRefusal(cause, "restore to another path, or ask an admin")
            forget = quoted_command("pyswarm volume rm", volume_ref(view, other))
            return RestoreRefusal(cause, f"restore to another path, or run {forget} if no service needs that path")
    return None


def why_backups_are_not_restorable(view: View, record: Volume, reports: PathReports) -> RestoreRefusal | None:
    """Returns why the newest backup of a host path that the swarm tracks (``record``) could not be restored in
    place, or None if it could or its node was removed. A path without a backup is judged only if it is going to
    get backups.

    A new target of a path that containers only read is not reported, because upkeep on the host makes such
    changes, as when it renews a certificate. A restore still needs an admin to accept that target.
    """
    node = view.nodes.get(record.node_id)
    newest = next((copy.backup for copy in Dataset(record).copies(view) if copy.backup is not None), None)
    if node is None or (newest is None and not _gets_backups(view, record)):
        return None
    # A running backup or restore has temporary files on the disk.
    size_bytes = room_for(newest) if steps.running_on(view, record.id) is None else 0
    refusal = why_not_restorable(view, node, record.spec.name, reports, size_bytes=size_bytes, replaces=True)
    if (
        refusal is not None
        and refusal.has_new_target
        and not Dataset(record).is_missing_on_host
        and is_only_read(view, record)
    ):
        return None
    return refusal


def _gets_backups(view: View, record: Volume) -> bool:
    if not record.claims or record.settings.is_cache or record.settings.backups_off or record.left_out:
        return False
    if record.settings.backup_every_s:
        return True
    # Paths inside another one have their own records only while that gets no backups.
    is_split = bool(recorded_inside(view, record.node_id, record.spec.name))
    return not is_split and record.unprotected is not Obstacle.TOO_LARGE


def room_for(source: object, *, has_other_places: bool = False) -> int:
    """Returns the bytes of disk space that a restore from this source needs; 0 unless it is a backup.

    A backup of release 0.5 or earlier knows only the length of its files, which is far more than sparse files
    need. That length counts if ``has_other_places``, so that a failover prefers another node. Otherwise the result
    for such a backup is 0, as the length must not rule out the only place of a restore.
    """
    if not isinstance(source, Backup):
        return 0
    return source.snapshot.disk_bytes or (source.snapshot.size_bytes if has_other_places else 0)


def require_paths(view: View, node: Node, names: Iterable[str], *, may_contain_records: bool = False) -> None:
    """Raises Refusal if the swarm must not have the node write to the host paths among ``names``: the swarm's
    policy allows no bind mount there, or a path contains another recorded path without ``may_contain_records``.
    This is the part of ``why_not_restorable`` that needs no answer of the node.
    """
    hostname, policy = node.display_name, policy_of(view.cluster)
    for path in filter(is_path, names):
        limits = constraints.readable(tuple(policy.nodes.get("bind", ())))
        if "bind" not in policy.allowed or not constraints.fits(limits, node):
            raise Refusal(
                f"the swarm's policy allows no bind mount on {hostname}", "allow that, or choose another node"
            )
        if not may_contain_records and recorded_inside(view, node.id, path):
            # The inner path may be another stack's, and all users read this text in the plans for a host's loss.
            raise Refusal(
                f"{on_host(hostname, path)} contains another recorded path, which has other data",
                "move that away, or choose another node",
            )


def recorded_inside(view: View, node_id: str, path: str) -> list[Volume]:
    """Returns the ``Volume`` objects of the node's other host paths that lie inside ``path``. The former data that
    a restore has set aside inside a mount point is left out.
    """
    inner = []
    for name, record in sorted(paths_on(view, node_id).items()):
        if name != path and is_within(name, path) and f"/{KEPT_DIRECTORY}/" not in name.removeprefix(path):
            inner.append(record)
    return inner
