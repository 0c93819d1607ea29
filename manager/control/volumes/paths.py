"""Records the host paths that a Compose project writes to, tells its client about them, and checks whether a
record may be removed.

A recorded path is stored as a volume whose name is the path.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.object_names import MAX_COMPOSE_SERVICE_NAME_CHARS
from pyswarm.common.docker.recorded_paths import MAX_PATHS, innermost, is_within
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PermissionDenied, VolumeInUse
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import Node, User, Volume, VolumeSpec
from pyswarm.common.types.hosts import PathDetails, PathInfo, PathsRecord, PathState
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.access.users import require_caller
from pyswarm.manager.access.users.rights import require_bind, require_owner
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.resources.volume_records.copies import remedies, volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import Slot, group_of
from pyswarm.manager.resources.volume_records.links import with_first_target
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import (
    forget_copy,
    outdated_copies,
    outdated_on,
    outdated_paths,
    with_own_copy,
)
from pyswarm.manager.resources.volume_records.paths import (
    Uses,
    paths_on,
    record_paths,
    recordable,
    with_path_options,
)
from pyswarm.manager.resources.volume_records.presence import (
    as_inspected,
    inspect_paths,
    is_in_place,
    with_inner_disks,
)
from pyswarm.manager.resources.volume_records.relocation import move_claims
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.actions import VOLUME_ADOPTED
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks
from pyswarm.manager.volume_data.operations.restorability import why_backups_are_not_restorable
from pyswarm.manager.volume_data.operations.steps import require_idle, running_on
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class PathHandlers(ControlHandlers):
    """Handles the call that records the host paths of a project's services. Runs on the leader only."""

    @handles(calls.RECORD_PATHS)
    async def record(self, request: pb.RecordPathsRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Records that services keep data in host paths of one node, so that their tasks stay there. The services
        need not exist yet. Returns warnings.
        """
        asked = decoded(request.record, PathsRecord)
        await self._raft.read_barrier()
        node, uses = checked_request(self._store.view, asked)
        infos = await inspect_paths(self._queries, node.id, _paths_in(uses))
        warnings = await self._store.update(
            lambda tx: _record(tx, node, uses, infos, adopts=asked.adopts), reason="record paths"
        )
        return pb.WarningsReply(warnings=warnings)


def checked_request(view: View, asked: PathsRecord) -> tuple[Node, Uses]:
    """Returns the node of a request to record paths, and the paths that can be recorded. Raises an error if the
    request is invalid, or the caller may not make it.
    """
    uses = {name: recordable(label) for name, label in asked.services.items()}
    names_fit = all(0 < len(name) <= MAX_COMPOSE_SERVICE_NAME_CHARS for name in uses)
    if max(len(_paths_in(uses)), len(uses)) > MAX_PATHS or not names_fit:
        raise InvalidArgument(f"at most {MAX_PATHS} paths and services, each with a valid name, can be recorded")
    _require_rights(view, require_caller(view, ORIGIN.get()), uses)
    return view.nodes.find(asked.node_id), uses


def check_options(view: View, node_id: str, uses: Uses) -> None:
    """Raises InvalidArgument if a path of the node cannot have the settings that a service's label gives it."""
    records = paths_on(view, node_id)
    for own in uses.values():
        for path, use in own.items():
            if use.options:
                new = Volume(id="", spec=VolumeSpec(name=path))
                with_path_options(view, records.get(path, new), use.options)


def _paths_in(uses: Uses) -> list[str]:
    return sorted({path for own in uses.values() for path in own})


def _require_rights(view: View, caller: User | None, uses: Uses) -> None:
    require_bind(caller)
    for name in uses:
        if caller is not None and not _may_see(caller, name):
            raise PermissionDenied(f"user {caller.name} may not record paths for {excerpt(name)}")
        if (service := view.services.by_name(name)) is not None:
            require_owner(caller, service, view)


def _may_see(caller: User | None, service_name: str) -> bool:
    return caller is None or not caller.stacks or service_name.startswith(tuple(f"{s}_" for s in caller.stacks))


def _record(tx: Transaction, node: Node, uses: Uses, infos: Mapping[str, PathInfo], *, adopts: bool) -> list[str]:
    """Checks the host paths that services use on the node, and stores a record for each new path that has their
    data, so that the swarm manages it like a volume. Returns warnings.

    ``uses`` has the paths by service name. ``infos`` is the node's report about them, from which the records are
    updated. With ``adopts``, records of these paths on other nodes are first moved to this node.
    """
    view, before = tx.view, paths_on(tx.view, node.id)
    check_options(view, node.id, uses)
    notes = _adopt_copies(tx, node, uses, infos) if adopts else []
    for name, own in uses.items():
        for path, use in own.items():
            _require_no_data_elsewhere(view, name, path, node)
            if use.is_written and not innermost(before, path):
                _require_usable(view, node, path, infos[path])
    record_paths(tx, node.id, uses)
    records = paths_on(view, node.id)
    for path in records.keys() - before.keys():
        tx.update(with_inner_disks(as_inspected(records[path], infos[path]), infos[path]))
        for volume, copy in outdated_on(view, node.id, path):
            forget_copy(tx, volume.uid, copy)
    for path in sorted(before.keys() & infos.keys()):
        volume = records[path]
        if (
            Dataset(volume).was_made
            and not is_in_place(volume, infos[path])
            and running_on(view, volume.id) is None
        ):
            tx.update(missing := as_inspected(volume, infos[path]))
            ref, ways = volume_ref(view, missing), remedies(view, missing)
            notes.append(f"{ref} is missing, so its services wait until it is back; otherwise {ways}")
    notes += _record_links(tx, node, infos)
    for path in sorted({path for own in uses.values() for path, use in own.items() if use.options}):
        outer = innermost(records, path)
        if outer not in ("", path):
            notes.append(f"the settings of {path} have no effect, as it is a part of {outer}")
    return notes


def _record_links(tx: Transaction, node: Node, infos: Mapping[str, PathInfo]) -> list[str]:
    """Stores where the symbolic links of the node's recorded host paths lead, for paths that have no stored target
    yet. ``infos`` is the node's report about the paths. Returns a warning for each reported path that is not
    missing and whose backups cannot, or may not, be restored to the path itself.
    """
    view, warnings = tx.view, []
    reports = {volume_id(node.id, path): info for path, info in infos.items()}
    for path, record in sorted(paths_on(view, node.id).items()):
        if path not in infos:
            continue
        linked = with_first_target(view, record, infos[path])
        if linked != record:
            tx.update(linked)
        is_missing = Dataset(linked).is_missing_on_host
        if not is_missing and (refusal := why_backups_are_not_restorable(view, linked, reports)):
            verb = "may not be restorable" if refusal.is_unknown else "cannot be restored"
            warnings.append(f"the backups of {path} {verb} in place, as {refusal.cause}: {refusal.remedy}")
    return warnings


def _adopt_copies(tx: Transaction, node: Node, uses: Uses, infos: Mapping[str, PathInfo]) -> list[str]:
    """Moves the swarm's records of the services' host paths from other nodes to ``node``, to which the user has
    copied the data by hand. ``uses`` has the paths by service name. Returns notes for the user.

    A record that other services use too stays where it is.
    """
    view, notes = tx.view, []
    for volume in [v for v in view.volumes.values() if v.spec.name in infos and v.node_id != node.id]:
        path, owners = volume.spec.name, Dataset(volume).owners
        if not owners.is_used_only_by(view, uses.keys()) or innermost(paths_on(view, node.id), path):
            continue
        if Dataset(volume).is_missing_on_host and infos[path].state is not PathState.DATA:
            raise FailedPrecondition(f"{volume_ref(view, volume)} is missing: {remedies(view, volume)}")
        _require_usable(view, node, path, infos[path])
        require_idle(view, volume.id)
        ref = on_host(node.description.hostname, path)
        notes.append(f"{ref} is used from now on, as the constraints rule out {volume_ref(view, volume)}")
        # The client has seen that a path which was not copied is empty.
        copied = replace(volume, has_data=infos[path].state is not PathState.MISSING)
        adopt_copy(tx, copied, node.id, group_of(view, volume).slots)
    return notes


def adopt_copy(tx: Transaction, volume: Volume, node_id: str, slots: Iterable[Slot]) -> None:
    """Makes the replicas ``slots`` use the data that the node ``node_id`` has under the volume's name. Their tasks
    are replaced, and no data is copied.
    """
    for service_id, slot in slots:
        replace_tasks(tx, service_id, slot, volume.node_id, VOLUME_ADOPTED)
    if is_path(volume.spec.name):
        volume = replace(volume, outdated=tuple(c for c in with_own_copy(tx, volume) if c.node_id != node_id))
    move_claims(tx, volume, node_id, is_same_data=False)


def _require_no_data_elsewhere(view: View, service_name: str, path: str, node: Node) -> None:
    """Raises FailedPrecondition if the service has its data for this path recorded only on another node than
    ``node``. A service must not leave its data behind.
    """
    own = [v for v in view.volumes.values() if any(claim.service_name == service_name for claim in v.claims)]
    record = innermost((volume.spec.name for volume in own), path)
    if record and all(v.node_id != node.id for v in own if v.spec.name == record):
        ref, hostname = volume_ref(view, next(v for v in own if v.spec.name == record)), node.description.hostname
        move = quoted_command("pyswarm volume move", ref, view.nodes.ref_of(node.id))
        adopt = quoted_command("pyswarm volume adopt", on_host(view.nodes.ref_of(node.id), record))
        raise FailedPrecondition(
            f"{service_name} keeps its data in {ref}, and may share it: once no deployed service rules "
            f"{hostname} out, move that with {move}, or use what {hostname} has with {adopt}"
        )


def _require_usable(view: View, node: Node, path: str, info: PathInfo) -> None:
    """Raises an error if the swarm cannot manage a host path of the node like a volume: the node's report ``info``
    rules the path out, or the path still has data from before that data moved or failed over to another node.
    """
    ref = on_host(node.description.hostname, path)
    if info.left_out:
        raise InvalidArgument(f"{ref} cannot be kept like a volume, as it {excerpt(info.left_out)}")
    is_outdated = _is_outdated(view, node.id, path) or is_unknown_old_copy(view, node.id, path, info)
    if info.state is PathState.DATA and is_outdated:
        raise FailedPrecondition(
            f"{ref} has data from before a move or a failover: rename it there, or continue with it after "
            f"{quoted_command('pyswarm volume adopt', on_host(view.nodes.ref_of(node.id), path))}"
        )


def is_unknown_old_copy(view: View, node_id: str, path: str, info: PathInfo) -> bool:
    """Returns whether a node reports data that a move or a failover has left at a path before the swarm was
    restored, while the restored swarm has no record of the path there.
    """
    restored_at = view.cluster.restored_at if view.cluster is not None else None
    if restored_at is None or info.moved_away is None or info.state is not PathState.DATA:
        return False
    return info.moved_away.at < restored_at and not innermost(paths_on(view, node_id), path)


def _is_outdated(view: View, node_id: str, path: str) -> bool:
    """Returns whether a host path on the node lies in or contains an outdated copy: data that stayed behind when a
    path moved or failed over to another node.

    An outdated copy does not count if the swarm has a record on this node of the path or of a directory above it,
    unless the path lies in the copy and the copy lies below that record.
    """
    record = innermost(paths_on(view, node_id), path)
    names = (v.spec.name for v, copy in outdated_copies(view) if copy.node_id == node_id and is_path(v.spec.name))
    for name in names:
        if is_within(path, name):
            # The path lies in the copy. That counts unless a record is at least as close above the path.
            if len(name) > len(record):
                return True
        elif not record and is_within(name, path):
            return True
    return False


def without_outdated(
    view: View, node_id: str, paths: Sequence[str], states: Sequence[PathState]
) -> tuple[PathState, ...]:
    """Returns the ``states`` of a node's host paths, with MISSING for each path that lies in data which stayed
    behind when a path moved or failed over to another node.

    A client that chooses a host by these states must not take such data for the current data.
    """
    names = [path for path, at in outdated_paths(view) if at == node_id]
    return tuple(
        PathState.MISSING if innermost(names, path) and _is_outdated(view, node_id, path) else state
        for path, state in zip(paths, states, strict=False)
    )


def details_of(view: View, node_id: str, paths: Sequence[str], infos: Sequence[PathInfo]) -> list[PathDetails]:
    """Returns details about each of a node's host ``paths``. They include the recorded path that contains it, the
    services that use it and that the caller may see, whether its data was left behind by a move or failover, and
    why the swarm cannot manage it, if so.

    ``infos`` is the node's report about the paths, and is empty if the node has not answered.
    """
    records, caller, found = paths_on(view, node_id), require_caller(view, ORIGIN.get()), []
    for path, info in zip(paths, infos if len(infos) == len(paths) else [None] * len(paths), strict=True):
        near = (v for name, v in records.items() if name == innermost(records, path) or is_within(name, path))
        names = {claim.service_name for volume in near for claim in volume.claims}
        details = PathDetails(
            record=innermost(records, path),
            services=tuple(sorted(name for name in names if _may_see(caller, name))),
            is_outdated=(info is None or info.state is PathState.DATA) and _is_outdated(view, node_id, path),
        )
        if info is not None and info.share and not is_within(path, info.mount_point):
            # The scheduler knows the mount points of nodes, but not their links.
            details = replace(details, left_out="is a link to a network file system")
        elif info is not None:
            details = replace(details, left_out=info.left_out, share=info.share)
        if info is not None:
            details = replace(details, outside_of=tuple(p for p in info.outside_of if is_within(path, p)))
        found.append(details)
    return found


def require_unused(view: View, volume: Volume) -> None:
    """Raises VolumeInUse if a service or a task still uses the host path whose record ``volume`` is to be removed.
    Without the record, the service could start on another node although its data is on this one.

    Nothing is raised if the path's node is gone or no longer has the path.
    """
    if Dataset(volume).is_lost(view):
        return
    services = group_of(view, volume).services.values()
    names = {service.spec.name for service in services if volume.spec.name in service.paths}
    if names := names | {task.service_name for task in tasks_using(view, volume)}:
        is_of_project = all(PROJECT_LABEL in service.spec.labels for service in services)
        remedy = (
            "'pyswarm compose down'" if is_of_project else quoted_command("pyswarm service rm", *sorted(names))
        )
        raise VolumeInUse(f"remove {volume.spec.name}: it is in use by {abridged(sorted(names))}; run {remedy}")
