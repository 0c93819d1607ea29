"""The handlers of the Control service's calls about backups of volumes."""

from pyswarm.manager.control.actions.volumes.backups import VolumeBackups
from pyswarm.manager.control.handler_table import Context, handles
from pyswarm.manager.control.replies import encoded
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class BackupHandlers:
    """A part of ``Handlers``, which sets its attributes."""

    _backups: VolumeBackups
    _node_id: str

    @handles(calls.BACKUP_VOLUME)
    async def _backup_volume(self, request: pb.BackupVolumeRequest, _context: Context) -> pb.BackupOperation:
        """Starts a backup."""
        operation = await self._backups.create(request.ref, request.store, request.max_pause)
        return pb.BackupOperation(operation=encoded(operation))

    @handles(calls.RESTORE_VOLUME)
    async def _restore_volume(self, request: pb.RestoreVolumeRequest, context: Context) -> pb.BackupOperation:
        """Starts making a new volume from a backup or an archive."""
        asked = (request.name, request.backup, request.node, request.settings, request.labels)
        operation, node_id = await self._backups.restore(*asked, context.forwarded_by or self._node_id)
        return pb.BackupOperation(operation=encoded(operation), node_id=node_id)

    @handles(calls.VERIFY_BACKUP)
    async def _verify_backup(self, request: pb.ReadVolumeBackupRequest, context: Context) -> pb.BackupOperation:
        """Starts reading all data of a backup."""
        asked = (request.ref, request.node, context.forwarded_by or self._node_id)
        operation, _ = await self._backups.read(*asked, is_download=False)
        return pb.BackupOperation(operation=encoded(operation))

    @handles(calls.DOWNLOAD_BACKUP)
    async def _download_backup(self, request: pb.ReadVolumeBackupRequest, context: Context) -> pb.BackupOperation:
        """Has a node send the archive of a backup to the caller's gateway."""
        asked = (request.ref, request.node, context.forwarded_by or self._node_id)
        operation, node_id = await self._backups.read(*asked, is_download=True)
        return pb.BackupOperation(operation=encoded(operation), node_id=node_id)

    @handles(calls.REMOVE_BACKUP)
    async def _remove_backup(self, request: pb.RemoveRequest, _context: Context) -> pb.Empty:
        """Removes a backup."""
        await self._backups.remove(request.ref)
        return pb.Empty()
