"""Decides which tasks are kept stopped, so that nothing writes to their volumes. Pure."""

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.types import Task, Volume, VolumeSpec
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import (
    later_epoch_advice,
    newest_copy,
    remedies,
    volume_ref,
)
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.mounts import named_volumes
from pyswarm.manager.resources.volume_records.moved_paths import moved_since_restore
from pyswarm.manager.resources.volume_records.outdated import can_set_aside, outdated_copies, outdated_paths

_WAITING = "waiting for the "


def tasks_using(view: View, volume: Volume) -> list[Task]:
    """Returns the tasks on the volume's node that mount the volume and are not known to have ended."""
    placed = (t for t in view.tasks.by_node(volume.node_id) if t.is_placed and not t.status.state.ended)
    return [task for task in placed if _mounts(task, volume)]


def stopped_volumes(view: View) -> list[tuple[Volume, str]]:
    """Returns the volumes on which no task may run, each with the message that says why, such as a move or restore
    that is under way, or a newer copy on another node.

    The result also has leftover data on nodes that are not gone, as records that have only a spec and a node: host
    paths that are outdated since a failover, outdated volumes that can be renamed now, and the synchronous standby
    copies of removed volumes.
    """
    stops = ((view.volumes.get(volume_id), op) for op in view.operations.values() for volume_id in op.stops)
    found = [(v, f"{_WAITING}{op.spec.kind} of volume {v.spec.name}") for v, op in stops if v is not None]
    for volume in view.volumes.values():
        if volume.replication.newer_node_id and (node := view.nodes.get(volume.replication.newer_node_id)):
            name, hostname = volume.spec.name, node.description.hostname
            remedy = later_epoch_advice(view, volume)
            found.append(
                (volume, f"{_WAITING}failover of volume {name}, as {hostname} has a newer copy: {remedy}")
            )
    for volume, copy in outdated_copies(view):
        if can_set_aside(view, volume, copy):
            reason = f"{_WAITING}failover of volume {volume.spec.name}, until its outdated copy is set aside"
            found.append((Volume(id="", spec=volume.spec, node_id=copy.node_id), reason))
    # On a node that is gone, the reason to wait is the data that is still recorded there.
    for path, node_id in sorted(outdated_paths(view)):
        if is_gone(view, node_id):
            continue
        remedy = f"use what is there with {quoted_command('pyswarm volume adopt', on_host(node_id, path))}"
        reason = f"{_WAITING}failover of {path}, which is outdated on its node: {remedy}"
        found.append((Volume(id="", spec=VolumeSpec(name=path), node_id=node_id), reason))
    for volume, hostname in moved_since_restore(view):
        cause = f"{_WAITING}failover of {volume.spec.name}, as {hostname} has had it since the backup of the swarm"
        found.append((volume, f"{cause}: {later_host_advice(view, volume, hostname)}"))
    removed_standbys = view.cluster.removed_standbys if view.cluster is not None else ()
    for removed in removed_standbys:
        if not is_gone(view, removed.node_id):
            reason = f"{_WAITING}removal of the former standby of volume {removed.name}"
            found.append((Volume(id="", spec=VolumeSpec(name=removed.name), node_id=removed.node_id), reason))
    return found


def later_host_advice(view: View, volume: Volume, hostname: str) -> str:
    """Returns the ways to continue with a host path that has moved to the host ``hostname`` since the backup from
    which the swarm was restored, as far as the present nodes allow them.
    """
    ref = volume_ref(view, volume)
    readable = newest_copy(view, volume)
    named = [node for node in view.nodes.named(hostname) if node.id != volume.node_id and not node.status.is_away]
    if named:
        later = view.nodes.ref_of(named[0].id) if len(named) == 1 else "NODE_ID"
        adopt = quoted_command("pyswarm volume adopt", on_host(later, volume.spec.name))
        ways = [f"continue with that data by {adopt}"]
    elif readable is not None and readable.backup is not None and readable.backup.spec.hostname == hostname:
        restore = quoted_command("pyswarm volume restore --replace", readable.backup.original_id, ref)
        ways = [f"continue with that data by {restore}"]
    else:
        ways = [f"bring back {hostname} or a host with its backups"]
    if is_gone(view, volume.node_id):
        ways.append(f"otherwise {remedies(view, volume)}")
    else:
        ways.append(f"or keep the earlier data with {quoted_command('pyswarm volume adopt', ref)}")
    return ", ".join(ways)


def why_held(stopped: list[tuple[Volume, str]], task: Task, node_id: str) -> str:
    """Returns why the task must be kept stopped because of its volumes, or an empty text if it may run.

    ``stopped`` lists the volumes on which no task may run, each with the reason. The task is kept stopped if it
    mounts a volume of such a name, and either its service replica keeps data in that very volume, or ``node_id``,
    where it would run, is the volume's node.
    """
    for volume, reason in stopped:
        has_data = task.slot and any((c.service_id, c.slot) == (task.service_id, task.slot) for c in volume.claims)
        if (has_data or node_id == volume.node_id) and _mounts(task, volume):
            return reason
    return ""


def _mounts(task: Task, volume: Volume) -> bool:
    return any(spec.name == volume.spec.name for spec in named_volumes(task))
