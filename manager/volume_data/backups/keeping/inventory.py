"""Reads which backups one backup store (an S3 bucket or a node's disk) has, and writes their record files there:
the encrypted and authenticated descriptions by which a restored swarm finds the backups.
"""

import hashlib
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from pyswarm.common.backupstores.keys import swarm_id
from pyswarm.common.backupstores.record_files import MAX_RECORD_BYTES, decode_record, encode_record, record_name
from pyswarm.common.backupstores.requests import StoreRequest, listed_names
from pyswarm.common.errors import FailedPrecondition, NotFound, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.consensus.state import MAX_CHANGES, Store
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import reconcile, rejoin
from pyswarm.manager.volume_data.backups.records import Place
from pyswarm.manager.volume_data.backupstores.grants import recovery_key_of

log = get_logger("backups")

#: A function that carries out a request in a repository, with all rights.
Send = Callable[[Repository, StoreRequest, bytes], Awaitable[bytes]]

#: How many invalid record files a store may list before its scan is given up.
MAX_INVALID_RECORDS = 1000


class StoreInventory:
    """Keeps one S3 store, or one node's disk, in agreement with the managers' list of backups. Its methods raise
    the errors of that backup store, and may be retried.
    """

    def __init__(self, place: Place, store: Store, clock: Clock, send: Send) -> None:
        self._place = place
        self._store = store
        self._clock = clock
        self._send = send
        #: The names of the store's record files that are replaced or deleted when their backups change.
        self._names: set[str] = set()

    def backups(self) -> list[Backup]:
        """Returns the backups that the managers list for this backup store, including those that are marked as
        removed.
        """
        return [b for b in self._store.view.backups.values() if records.place_of(b.repository) == self._place]

    async def scan(self) -> None:
        """Reads the backup store's record files (one describes each backup) and lists its restic snapshots, and
        changes the managers' list of backups to agree with them.
        """
        files = await self._read_records()
        await self._reassign_stranded(files.values())
        known = self.backups()
        newest = {b.id: self._as_here(b) for b in sorted(files.values(), key=reconcile.recency)}
        snapshots = await self._snapshots({backup.repository for backup in (*known, *newest.values())})
        contents = reconcile.StoreContents(newest, snapshots)
        changes = reconcile.changes(self._store.view, known, contents, timestamp(self._clock.now()))
        for start in range(0, len(changes), MAX_CHANGES):
            batch = changes[start : start + MAX_CHANGES]
            if await self._store.update_each(batch, reconcile.carry_out, reason="backups in a store"):
                raise Unavailable("backups have changed while the store was read")
        if changes:
            found = sum(change.old is None for change in changes)
            gone = sum(change.new is None for change in changes)
            log.info("a store differs from the list of backups", found=found, deleted=gone, all=len(changes))
        # The other records are not deleted, as their data may still be on its way to this store.
        own = {backup.id for backup in self.backups()}
        self._names = {name for name, backup in files.items() if backup.id in own or backup.is_removed}

    async def write_records(self) -> None:
        """Writes to the backup store the missing record files, each of which describes one of its backups, and
        then deletes the outdated files. Call ``scan`` first.
        """
        key, wanted = recovery_key_of(self._store.view), self._wanted()
        for name in wanted.keys() - self._names:
            await self._ask_records(StoreRequest("put", "records", name), encode_record(key, wanted[name]))
            self._names.add(name)
        for name in self._names - wanted.keys():
            await self._ask_records(StoreRequest("delete", "records", name))
            self._names.remove(name)

    def _wanted(self) -> dict[str, Backup]:
        key = recovery_key_of(self._store.view)
        return {record_name(key, backup): backup for backup in self.backups()}

    def _as_here(self, backup: Backup) -> Backup:
        """Returns the backup changed to say that its repository is in this backup store."""
        return replace(backup, repository=replace(backup.repository, **self._place._asdict()))

    async def _ask_records(self, request: StoreRequest, body: bytes = b"") -> bytes:
        swarm = swarm_id(recovery_key_of(self._store.view))
        return await self._send(Repository(volume_id=swarm, **self._place._asdict()), request, body)

    async def _read_records(self) -> dict[str, Backup]:
        """Returns the backups that the backup store's record files describe, by file name. Files that were not
        made with this swarm's recovery key are left out.

        A file whose name matches a known backup is downloaded only if that is the newest backup of its repository.
        So a damaged record is noticed, and written again, where it matters most.
        """
        key, wanted = recovery_key_of(self._store.view), self._wanted()
        newest = {b.repository: b.id for b in sorted(wanted.values(), key=lambda backup: backup.made_at)}
        files, invalid = {}, 0
        for name in listed_names(await self._ask_records(StoreRequest("list", "records"))):
            record = wanted.get(name)
            if record is None or newest[record.repository] == record.id:
                record = None
                with suppress(NotFound):
                    content = await self._ask_records(StoreRequest("get", "records", name, 0, MAX_RECORD_BYTES))
                    record = decode_record(key, content)
            if record is not None and record_name(key, record) == name:
                files[name] = record
            elif (invalid := invalid + 1) > MAX_INVALID_RECORDS:
                raise FailedPrecondition(f"more than {MAX_INVALID_RECORDS} records of backups are invalid")
        return files

    async def _snapshots(self, repositories: Iterable[Repository]) -> dict[Repository, set[str]]:
        found = {}
        for repository in repositories:
            names = listed_names(await self._send(repository, StoreRequest("list", "snapshots"), b""))
            with suppress(NotFound):
                if not names:
                    await self._send(repository, StoreRequest("size", "config"), b"")
                found[repository] = names
        return found

    async def _reassign_stranded(self, files: Iterable[Backup]) -> None:
        """Reassigns to the node whose disk is scanned the restic repositories of nodes that are down or removed.
        The node must have joined after a repository's newest backup, and its disk must have that backup's snapshot
        or a record file for the repository (in ``files``). That happens when a host joins again as a new node.
        """
        node, recorded = self._store.view.nodes.get(self._place.node_id), {b.repository for b in files}
        for backup in rejoin.stranded_backups(self._store.view):
            if node is None or not rejoin.may_have_brought(node, backup):
                continue
            if backup.repository in recorded or await self._has_snapshot(backup):
                while records.in_repository(self._store.view, backup.repository):
                    move = partial(rejoin.move_backups, backup.repository, node.id)
                    await self._store.update(move, reason="backups found")
                log.info("a host has brought backups back", node=node.id, volume=backup.spec.name)

    async def _has_snapshot(self, backup: Backup) -> bool:
        """Returns whether this backup store has the backup's authentic restic snapshot file, whose SHA-256 is the
        snapshot's ID. That identifies backups of release 0.3, which wrote no files that describe its backups.
        """
        request = StoreRequest("get", "snapshots", backup.snapshot.id)
        try:
            content = await self._send(self._as_here(backup).repository, request, b"")
        except NotFound:
            return False
        return hashlib.sha256(content).hexdigest() == backup.snapshot.id
