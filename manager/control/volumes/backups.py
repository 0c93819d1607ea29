"""The calls that start the backup or restore of a volume, and that verify, download and remove backups."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.recorded_paths import FILE_LABEL, bound_path, normalized
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PyswarmError
from pyswarm.common.ids import refers_to
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    ContainerSpec,
    Mount,
    Node,
    NodeAvailability,
    ServiceSpec,
    TaskSpec,
    User,
    Volume,
    VolumeInfo,
    VolumeOptions,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.operation import Operation, StreamEnd
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.names import RESERVED_FOR_TRASH, TRASH_VOLUME, is_path, on_host
from pyswarm.common.volumes.settings import VOLUME_NAME, parse_pause, with_options
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.allowance import require_allowance
from pyswarm.manager.access.users.rights import require_bind, require_writable
from pyswarm.manager.access.users.visibility import sees_listed
from pyswarm.manager.access.users.volumes import require_own_path, require_own_volumes
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.asked_nodes import has_reported
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import encoded
from pyswarm.manager.control.validate.labels import check_labels
from pyswarm.manager.control.volumes.gateway_end import gateway_end
from pyswarm.manager.control.volumes.listing import VolumeControl
from pyswarm.manager.control.volumes.unsent import unsent_path
from pyswarm.manager.resources.volume_records.copies import remedies, volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.image_mounts import with_former_mount
from pyswarm.manager.resources.volume_records.ownership import stack_using, stacks_in, stacks_label
from pyswarm.manager.resources.volume_records.presence import ask_about_paths, ask_before_restore
from pyswarm.manager.resources.volume_records.removed import removed_with
from pyswarm.manager.resources.volume_records.settings import check_settings
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping.last_copy import last_copy_warning
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.restoring import read, replacement, restore
from pyswarm.manager.volume_data.backups.restoring.foreign import foreign_backups, with_own_service
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import plan_replacement
from pyswarm.manager.volume_data.backups.verifying import verify
from pyswarm.manager.volume_data.backupstores import require_store
from pyswarm.manager.volume_data.changed_secrets import secret_warnings, time_of_data
from pyswarm.manager.volume_data.operations.restorability import PathReports, room_for, why_not_restorable
from pyswarm.manager.volume_data.returned_volumes import node_to_return_to
from pyswarm.manager.volume_data.synchronous.refusals import check_new
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_TRASH
from pyswarm.proto.v1 import control_pb2 as pb


class VolumeBackups(ControlHandlers):
    """Handles the calls that back up and restore one volume, and that verify, download and remove a backup. Runs
    on the leader only.
    """

    def __init__(self, shared: ControlContext, volumes: VolumeControl) -> None:
        super().__init__(shared)
        self._volumes = volumes

    @handles(calls.BACKUP_VOLUME)
    async def create(self, request: pb.BackupVolumeRequest, _context: HandlerContext) -> pb.BackupOperation:
        """Starts a backup of the volume ``NAME`` or ``HOST/NAME``, and returns the operation that tracks it. The
        request's ``max_pause`` is how long the volume's containers may be paused for it; without it they are not
        paused.
        """
        store_name, max_pause = request.store, request.max_pause
        try:
            max_pause_s = parse_pause(max_pause or "0")
        except ValueError as exc:
            raise InvalidArgument(f'invalid maximum pause "{excerpt(max_pause)}": it must be {exc}') from exc
        if store_name:
            require_store(self._store.view, store_name)
        unsent = await unsent_path(self._store.view, self._queries, request.ref)
        found = unsent or await self._volumes.resolve(request.ref)

        def build(tx: Transaction) -> Operation:
            volume = unsent or tx.view.volumes.find(found.id)
            _require_up(tx.view.nodes.get(volume.node_id), hostname_of(tx.view, volume))
            if is_path(volume.spec.name) and Dataset(volume).is_missing_on_host:
                raise FailedPrecondition(f"{request.ref} is missing: {remedies(tx.view, volume)}")
            return create.begin(tx, volume, max_pause_s=max_pause_s, store_name=store_name)

        return pb.BackupOperation(operation=encoded(await self._store.update(build, reason="volume backup")))

    @handles(calls.VERIFY_BACKUP)
    async def verify(self, request: pb.ReadVolumeBackupRequest, context: HandlerContext) -> pb.BackupOperation:
        """Starts an operation that verifies a backup by reading all its data."""
        operation, _ = await self._read(request, context.entry_node_id, is_download=False)
        return pb.BackupOperation(operation=encoded(operation))

    @handles(calls.DOWNLOAD_BACKUP)
    async def download(self, request: pb.ReadVolumeBackupRequest, context: HandlerContext) -> pb.BackupOperation:
        """Has a node send a backup as an archive to the manager that the user talks to, which passes it on to the
        user. Returns the operation that tracks the download, and that node's ID.
        """
        operation, node_id = await self._read(request, context.entry_node_id, is_download=True)
        return pb.BackupOperation(operation=encoded(operation), node_id=node_id)

    async def _read(
        self, request: pb.ReadVolumeBackupRequest, gateway_id: str, *, is_download: bool
    ) -> tuple[Operation, str]:
        """Starts the verification or the download of a backup. Returns the operation that tracks it, and the ID of
        the node that reads the backup. ``gateway_id`` is the node ID of the manager that the user talks to.
        """

        def build(tx: Transaction) -> tuple[Operation, str]:
            backup = _find_backup(tx.view, request.ref)
            # No further worker learns the repository's password, unless the user names one.
            node = (
                _named_node(tx.view, request.node)
                or _node_of_original(tx.view, backup)
                or tx.view.nodes.find(gateway_id)
            )
            if not is_download:
                return verify.begin(tx, backup, node.id), node.id
            return read.begin(tx, backup, node.id, gateway_end(tx.view, gateway_id), request.path), node.id

        return await self._store.update(build, reason="backup read")

    @handles(calls.REMOVE_BACKUP)
    async def remove(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Removes a backup with all its copies, and warns if it was the last copy of some data. Its data is
        deleted later, when no operation uses the volume's backups.
        """

        def build(tx: Transaction) -> Backup:
            backup = _find_backup(tx.view, request.ref)
            if backup.is_foreign:
                raise FailedPrecondition(
                    f"backup {request.ref} is in the read-only store {backup.repository.store}: only the "
                    "swarm that has made the backup can remove it"
                )
            for copy in records.removed(tx.view, [backup]):
                tx.update(copy)
            return backup

        backup = await self._store.update(build, reason="backup remove")
        warning = last_copy_warning(self._store.view, backup, await self._trash_for(backup))
        return pb.WarningsReply(warnings=[warning] if warning else [])

    async def _trash_for(self, backup: Backup) -> Sequence[TrashEntry]:
        """Returns the trash of the host on which the backup's volume was removed, if that host answers."""
        removed = removed_with(self._store.view, backup.repository.volume_id)
        if removed is not None and removed.record is not None:
            with suppress(PyswarmError):
                return await self._queries.ask(removed.record.node_id, LIST_TRASH, None)
        return ()

    @handles(calls.RESTORE_VOLUME)
    async def restore(self, request: pb.RestoreVolumeRequest, context: HandlerContext) -> pb.BackupOperation:
        """Starts restoring a volume or a host's path, from a backup or else from an archive that the user will
        upload. Returns the operation that tracks the restore, and the ID of the node that gets the data.

        The restore creates a new volume, unless the request says ``replace``. With ``replace``, the source may
        also be another volume.
        """
        name = request.name
        _check_restore_request(request, self._store.view)
        # An empty label must not take the volume out of its stack.
        labels = {key: value for key, value in request.labels.items() if value or key != STACK_LABEL}
        existing = await self._volumes.named(name)
        caller = require_caller(self._store.view, ORIGIN.get())
        if is_path(name):
            existing = _paths_in_question(self._store.view, caller, request, existing)
        elif caller is not None:
            _require_may_mount(self._store.view, caller, name, labels, existing)
        real = [volume for volume in existing if not _is_only_a_failed_restore(volume)]
        if request.replace and not existing:
            raise NotFound(f"there is no volume {name} to replace: check its name, or leave out --replace")
        if request.replace and real:
            return await self._replace(request, real, context.entry_node_id)
        reports = await self._ask_about_path(name, request.node) if is_path(name) else {}

        def build(tx: Transaction) -> tuple[Operation, str]:
            view = tx.view
            backup = _readable_backup(view, request.backup) if request.backup else None
            if here := next((volume for volume in real if _is_up(view.nodes.get(volume.node_id))), None):
                raise AlreadyExists(
                    f"volume {name} exists on {here.hostname}: choose another name, or add --replace"
                )
            settings = _checked_settings(view, caller, request, backup)
            node = _named_node(view, request.node) or _choose_node(view, backup)
            if is_path(name):
                require_own_path(caller, node.id, name, view)
                size_bytes = room_for(backup)
                if (refusal := why_not_restorable(view, node, name, reports, size_bytes=size_bytes)) is not None:
                    raise refusal.error()
                spec = VolumeSpec(name=name, labels=_path_labels(caller, backup))
            else:
                spec = VolumeSpec(name=name, labels={**_stack_label(view, name, caller, backup), **labels})
                if backup is not None:
                    _require_mount_free(view, name, backup, node)
                    spec = with_former_mount(view.volumes.values(), spec, backup.spec)
                if not request.node:
                    node = view.nodes.find(node_to_return_to(view, Volume(id="", spec=spec, node_id=node.id)))
            source = backup or gateway_end(view, context.entry_node_id)
            op = restore.begin(tx, source, spec, settings, node)
            return _with_secret_warnings(view, op, Volume(id="", spec=spec, node_id=node.id), source), node.id

        operation, node_id = await self._store.update(build, reason="volume restore")
        return pb.BackupOperation(operation=encoded(operation), node_id=node_id)

    async def _ask_about_path(self, path: str, node_ref: str) -> PathReports:
        view = self._store.view
        named = _named_node(view, node_ref)
        nodes = view.nodes.values() if named is None else [named]
        return await ask_about_paths(self._queries, view, [path], {node.id for node in nodes})

    async def _replace(
        self, request: pb.RestoreVolumeRequest, found: Sequence[VolumeInfo], gateway_id: str
    ) -> pb.BackupOperation:
        """Starts replacing the data of one of the volumes ``found``, which have the name in the request. Returns
        the operation that tracks this, and the ID of the node that gets the data.

        If the node that the request names has one of the volumes, that volume is replaced. Otherwise the named
        node is the new place for a volume whose own node is gone. ``gateway_id`` is the node ID of the manager
        that the user talks to.
        """
        if request.settings or request.labels:
            raise InvalidArgument(
                "--replace keeps the volume's settings: change them with 'pyswarm volume update'"
            )
        is_its_node = any(refers_to(request.node, volume.node_id, volume.hostname) for volume in found)
        target = await self._volumes.resolve(on_host(request.node if is_its_node else "", request.name))
        path = target.spec.name
        if path != request.name and all(bound_path(volume.options) != path for volume in found):
            ref = volume_ref(self._store.view, target)
            raise FailedPrecondition(f"volume {request.name} is a part of {ref}: name that to replace all of it")
        other = await self._source_volume(request.backup)
        reports = await ask_before_restore(self._queries, self._store.view, [target])

        def build(tx: Transaction) -> tuple[Operation, str]:
            view, volume = tx.view, tx.view.volumes.find(target.id)
            caller = require_caller(view, ORIGIN.get())
            require_writable(caller, volume)
            source: Backup | StreamEnd | Volume
            if other is not None:
                source = view.volumes.find(other.id)
            elif request.backup:
                source = _readable_backup(view, request.backup)
            else:
                source = gateway_end(view, gateway_id)
            named = None if is_its_node else _named_node(view, request.node)
            planned = plan_replacement(view, volume, source, reports, named)
            if is_path(path) and planned.node.id != volume.node_id:
                require_own_path(caller, planned.node.id, path, view)
            if other is None and volume.settings.size_bytes:
                require_allowance(caller, view, volume.settings.size_bytes)
            return _with_secret_warnings(view, replacement.begin(tx, planned), volume, source), planned.node.id

        operation, node_id = await self._store.update(build, reason="volume replace")
        return pb.BackupOperation(operation=encoded(operation), node_id=node_id)

    async def _source_volume(self, ref: str) -> Volume | None:
        """Returns the volume that ``ref`` names as the source of a restore, or None if ``ref`` is empty or may be
        a backup's ID. A volume's name takes precedence over a prefix of a backup's ID.
        """
        if not ref or ref in self._store.view.backups:
            return None
        try:
            return await self._volumes.resolve(ref)
        except NotFound:
            if ref.isalnum():
                return None
            raise NotFound(f"there is no file, backup or volume {excerpt(ref)}") from None


def _with_secret_warnings(
    view: View, op: Operation, volume: Volume, source: Backup | StreamEnd | Volume
) -> Operation:
    """Returns a restore as the reply shows it: with a warning for each secret that is newer than the data. These
    warnings are not stored, because other users may see the operation and not the secrets.
    """
    if isinstance(source, StreamEnd) or (at := time_of_data(source)) is None:
        return op
    return replace(op, warnings=(*op.warnings, *secret_warnings(callers_view(view), [(volume, at)])))


def _find_backup(view: View, ref: str) -> Backup:
    """Returns the backup that ``ref`` names among those that the caller sees, also in read-only stores."""
    visible = callers_view(view)
    return with_own_service(visible, records.find_backup(visible, ref, foreign_backups(visible)))


def _readable_backup(view: View, ref: str) -> Backup:
    """Returns the backup that ``ref`` names, for a restore. Raises FailedPrecondition if the backup is on a node
    that is down or was removed.
    """
    backup = _find_backup(view, ref)
    if not records.is_reachable(view, backup.repository):
        raise FailedPrecondition(
            f"backup {excerpt(ref)} is on {view.nodes.display_name(backup.repository.node_id)}, which is down "
            "or was removed: bring that host back, or choose another backup from 'pyswarm backup ls'"
        )
    return backup


def _require_mount_free(view: View, name: str, backup: Backup, node: Node) -> None:
    """Raises AlreadyExists if the volume of an image's ``VOLUME`` is restored under its own name, although its
    replica has another volume there by now. No task would mount the restored volume.
    """
    mount = backup.spec.image_mount
    if mount is None or name != backup.spec.name:
        return
    for other in view.volumes.values():
        if (
            other.spec.image_mount == mount
            and other.spec.name != name
            and (mount.slot or other.node_id == node.id)
        ):
            ref = volume_ref(view, other)
            command = quoted_command("pyswarm volume restore --replace", backup.original_id, ref)
            raise AlreadyExists(
                f"{mount.service_name} has the volume {ref} at {mount.target} by now: give that volume the data "
                f"with {command}, or choose another name"
            )


def _check_restore_request(request: pb.RestoreVolumeRequest, view: View) -> None:
    """Raises an error if a restore's request has an invalid name or labels, or a path that the caller may not
    restore to."""
    name = request.name
    if is_path(name):
        _check_path(request, require_caller(view, ORIGIN.get()))
    elif name == TRASH_VOLUME:
        raise InvalidArgument(RESERVED_FOR_TRASH)
    elif len(name) < 2 or not VOLUME_NAME.fullmatch(name):
        raise InvalidArgument(
            f'invalid volume name "{excerpt(name)}": it must have 2 to 255 of [a-zA-Z0-9][a-zA-Z0-9_.-]'
        )
    check_labels(request.labels, "a volume")


def _paths_in_question(
    view: View, caller: User | None, request: pb.RestoreVolumeRequest, existing: list[VolumeInfo]
) -> list[VolumeInfo]:
    """Returns those entries of ``existing``, which lists one host path on several nodes, that the caller sees and
    that the restore would replace or collide with. Without ``replace``, only the node that the request names
    counts.
    """
    if not request.replace:
        # The same path on another host is other data.
        existing = [volume for volume in existing if refers_to(request.node, volume.node_id, volume.hostname)]
    if caller is not None:
        existing = [volume for volume in existing if sees_listed(caller, volume, view)]
    return existing


def _require_may_mount(
    view: View, caller: User, name: str, labels: dict[str, str], existing: Sequence[VolumeInfo]
) -> None:
    """Raises PermissionDenied unless a service of the caller could mount a volume with this name and labels."""
    mount = Mount(type="volume", source=name, volume_options=VolumeOptions(labels=labels))
    mounting = ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(mounts=(mount,))))
    require_own_volumes(caller, mounting, None, view, existing)


def _checked_settings(
    view: View, caller: User | None, request: pb.RestoreVolumeRequest, backup: Backup | None
) -> VolumeSettings:
    """Returns the settings of a volume that a restore creates: the request's settings, on top of the size and file
    system of the backup's volume. A host's path inherits nothing from the backup. Raises an error if the settings
    are invalid, or reserve more disk space than the calling user is allowed.
    """
    name = request.name
    original = backup.spec.settings if backup is not None and not is_path(name) else VolumeSettings()
    inherited = VolumeSettings(size_bytes=original.size_bytes, file_system=original.file_system)
    settings = with_options(inherited, request.settings)
    check_settings(view, name, settings, VolumeSettings())
    check_new(view, name, settings)
    if settings.size_bytes:
        require_allowance(caller, view, settings.reserved_bytes)
    return settings


def _check_path(request: pb.RestoreVolumeRequest, caller: User | None) -> None:
    """Raises an error unless the caller may restore to a host's path, and the request is valid for a path."""
    path = request.name
    require_bind(caller)
    if path != normalized(path) or "\0" in path:
        raise InvalidArgument(f'invalid path "{excerpt(path)}": write it without "." and ".."')
    if reason := why_left_out(path):
        raise InvalidArgument(f"nothing is restored to {excerpt(path)}, as it {reason}: choose another path")
    if request.labels:
        raise InvalidArgument("a path has no labels")
    if not (request.node or request.replace):
        raise InvalidArgument(f"name the host of the path, as in {on_host('NODE', excerpt(path))}")


def _path_labels(caller: User | None, backup: Backup | None) -> dict[str, str]:
    """Returns the labels for the swarm's record of a host's path that a restore creates.

    If the caller is limited to stacks, a label names the stacks of the backup, or else the caller's, so that the
    caller sees the path. Otherwise the path belongs to no stack until a project uses it. The backup's label that
    marks a single file is kept.
    """
    backup_labels = backup.spec.labels if backup is not None else {}
    labels = {}
    if caller is not None and caller.stacks:
        labels = stacks_label(stacks_in(backup_labels) or caller.stacks)
    if FILE_LABEL in backup_labels:
        labels[FILE_LABEL] = "true"
    return labels


def _is_only_a_failed_restore(volume: VolumeInfo) -> bool:
    """Returns whether a listed volume is only the record of a failed restore, and has no files on its node."""
    return volume.stored is not None and Dataset(volume.stored).has_failed_restore and not volume.mountpoint


def _is_up(node: Node | None) -> bool:
    return node is not None and has_reported(node) and not node.status.is_away


def _require_up(node: Node | None, hostname: str) -> None:
    if not _is_up(node):
        raise FailedPrecondition(f"{hostname} is down or has left the swarm: check it with 'pyswarm node ls'")


def _named_node(view: View, ref: str) -> Node | None:
    """Returns the node that ``ref`` names, or None if ``ref`` is empty. Raises an error if that node is down."""
    if not ref:
        return None
    node = view.nodes.find(ref)
    _require_up(node, ref)
    return node


def _node_of_original(view: View, backup: Backup) -> Node | None:
    """Returns the node that has the backup's volume, or None if no node that is up has it."""
    nodes = (view.nodes.get(v.node_id) for v in view.volumes.values() if v.uid == backup.repository.volume_id)
    return next(filter(_is_up, nodes), None)


def _choose_node(view: View, backup: Backup | None) -> Node:
    """Chooses the node for a restored volume, among the nodes that are active and up: the node of the backup's
    volume, or else the node with the fewest recorded volumes. Raises NotFound if there is no such node.
    """
    home = _node_of_original(view, backup) if backup is not None else None
    counts = Counter(volume.node_id for volume in view.volumes.values())
    active = (node for node in view.nodes.values() if node.spec.availability is NodeAvailability.ACTIVE)
    nodes = [node for node in active if _is_up(node)]
    if not nodes:
        raise NotFound("no node is active and ready: name one with --node")
    return min(nodes, key=lambda node: (node != home, counts[node.id], node.description.hostname))


def _stack_label(view: View, name: str, caller: User | None, backup: Backup | None) -> dict[str, str]:
    """Returns the stack label for a restored volume, or an empty dict.

    The volume belongs to the stack that uses it. Without such a stack, a backup that returns under its own name
    keeps its stack. A caller who is limited to stacks has to see the volume, so it goes to the stack among the
    caller's that may mount a volume of this name.
    """
    stack = stack_using(view, Volume(id="", spec=VolumeSpec(name=name)))
    if not stack and backup is not None and backup.spec.name == name:
        stack = backup.spec.labels.get(STACK_LABEL, "")
    if caller is not None and caller.stacks and stack not in caller.stacks:
        stack = max((own for own in caller.stacks if name.startswith(f"{own}_")), key=len, default="")
    return {STACK_LABEL: stack} if stack else {}
