"""Adds, lists and removes backup stores: the S3 locations in which the swarm keeps backups, and the read-only
stores in which it reads the backups of other swarms.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from msgspec.structs import replace

from pyswarm.common.backupstores import swarm_backups
from pyswarm.common.backupstores.keys import parse_recovery_key, swarm_id
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.backupstores.other_swarms import swarm_ids
from pyswarm.common.backupstores.s3_settings import canonical_s3_url, parse_credentials, parse_s3_url
from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    InUse,
    InvalidArgument,
    PyswarmError,
    Unavailable,
)
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import excerpt
from pyswarm.common.types import Secret
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import BackupStore, BackupStoreStatus, S3Credentials
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.access.users.actions import present_cluster
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.resources.fileversions.present import find_file
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import defaults, records
from pyswarm.manager.volume_data.backups.keeping.read_only import ReadOnlyCatalog
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import find_store, stores_of
from pyswarm.manager.volume_data.backupstores.grants import recovery_key_of
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

log = get_logger("control")

MAX_STORES = 10
#: How long the test of a new store may take. The caller waits longer.
PROBE_TIMEOUT_S = 20.0
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}")


class BackupStoreControl(ControlHandlers):
    """Handles the calls that add, list and remove S3 backup stores, and the calls that read the recovery key. Runs
    on the leader only.

    ``statuses`` returns the state of each store that gets backups, as the leader's ``StoreSync`` knows it.
    """

    def __init__(
        self,
        shared: ControlContext,
        buckets: Buckets,
        statuses: Callable[[], Sequence[BackupStoreStatus]],
        read_only: ReadOnlyCatalog,
    ) -> None:
        super().__init__(shared)
        self._buckets = buckets
        self._statuses = statuses
        self.read_only = read_only

    @handles(calls.LIST_BACKUP_STORES)
    async def list(self, _request: pb.Empty, _context: HandlerContext) -> pb.ListReply:
        """Returns the status of each backup store, the default store first."""
        await self._raft.read_barrier()
        left_out = tuple(defaults.large_data_outside_s3(self._store.view))
        own = (replace(status, large_left_out=left_out) for status in self._statuses())
        return list_reply((*own, *self.read_only.statuses()))

    @handles(calls.READ_RECOVERY_KEY)
    async def recovery_key(self, _request: pb.Empty, _context: HandlerContext) -> pb.RecoveryKey:
        """Returns the key that decrypts the backups of this swarm's volumes, and the backups of the swarm's state
        in S3 backup stores. It records that the key was shown, after which the key encrypts the daily backups too.
        """
        await self._raft.read_barrier()
        key = recovery_key_of(self._store.view)
        if not stores_of(self._store.view).was_key_shown:
            try:
                await self._store.update(
                    lambda tx: self._set_stores(tx, stores_of(tx.view).stores), reason="show recovery key"
                )
            except PyswarmError as exc:
                # The key is needed most when the swarm is in trouble. The status goes on asking for it.
                log.warning("cannot record that the recovery key was shown", reason=str(exc))
        return pb.RecoveryKey(key=key)

    @handles(calls.READ_KNOWN_RECOVERY_KEY)
    async def known_recovery_key(self, _request: pb.Empty, _context: HandlerContext) -> pb.RecoveryKey:
        """Returns the recovery key for a backup of the swarm, or an empty key if nobody has been shown it yet."""
        await self._raft.read_barrier()
        known = stores_of(self._store.view)
        return pb.RecoveryKey(key=known.recovery_key if known.is_key_known else "")

    def _set_stores(self, tx: Transaction, stores: tuple[BackupStore, ...]) -> None:
        """Sets the swarm's backup stores, and records that the recovery key was shown. A swarm that gets or had a
        store has shown the key.
        """
        cluster = present_cluster(tx.view)
        changed = replace(cluster.backup_stores, stores=stores, was_key_shown=True)
        tx.update(replace(cluster, backup_stores=changed))

    @handles(calls.ADD_BACKUP_STORE)
    async def add(self, request: pb.AddBackupStoreRequest, _context: HandlerContext) -> pb.RecoveryKey:
        """Tests an S3 location for backups and adds it to the swarm, or gives an existing backup store other
        credentials or another URL. Returns the recovery key.
        """
        new = await self._requested_store(request)
        _check_addition(self._store.view, new)
        await self._probe(new)
        key = recovery_key_of(self._store.view)

        def build(tx: Transaction) -> None:
            _check_addition(tx.view, new)
            self._set_stores(tx, _with_store(tx, stores_of(tx.view).stores, new))

        await self._store.update(build, reason="add backup store")
        return pb.RecoveryKey(key=key)

    @handles(calls.ADD_READ_ONLY_BACKUP_STORE)
    async def add_read_only(self, request: pb.AddBackupStoreRequest, _context: HandlerContext) -> pb.Empty:
        """Adds a bucket with another swarm's backups as a read-only store, or gives such a store other keys or
        another URL. Waits some seconds for its backups to be listed.
        """
        new = await self._requested_store(request)
        present_keys = {store.name: store.recovery_key for store in stores_of(self._store.view).read_only}
        new = replace(new, recovery_key=parse_recovery_key(request.recovery_key or present_keys.get(new.name, "")))
        _check_addition(self._store.view, new)
        await self._check_swarms(new)

        def build(tx: Transaction) -> None:
            _check_addition(tx.view, new)
            _set_read_only(tx, _with_store(tx, stores_of(tx.view).read_only, new))

        await self._store.update(build, reason="add read-only backup store")
        with suppress(Unavailable):  # the store's status tells when a long list has been read
            await self.read_only.refresh()
        return pb.Empty()

    @handles(calls.CHECK_BACKUP_STORE)
    async def check(self, request: pb.CheckBackupStoreRequest, _context: HandlerContext) -> pb.Empty:
        """Raises an error if a bucket cannot be read, or does not hold the backups of the expected swarm. Nothing
        is changed.
        """
        url = canonical_s3_url(request.url)
        await self._raft.read_barrier()
        if request.secret:
            credentials = _credentials_in(self._store.view, request.secret)
        else:
            credentials = parse_credentials(request.credentials.encode(), "the S3 key")
        key = parse_recovery_key(request.recovery_key) if request.recovery_key else ""
        await self._check_swarms(BackupStore(name="", url=url, credentials=credentials, recovery_key=key))
        return pb.Empty()

    async def _requested_store(self, request: pb.AddBackupStoreRequest) -> BackupStore:
        if not _NAME.fullmatch(request.name):
            raise InvalidArgument(
                f'"{excerpt(request.name)}" is not a valid name of a store: use at most 63 letters, digits, "_", '
                '"." and "-", and begin with a letter or digit'
            )
        url = canonical_s3_url(request.url)
        await self._raft.read_barrier()
        return BackupStore(
            name=request.name, url=url, credentials=_credentials_in(self._store.view, request.secret)
        )

    async def _check_swarms(self, new: BackupStore) -> None:
        """Raises FailedPrecondition if the bucket of a read-only store has no backups for the store's recovery
        key, or if the bucket of any other store holds only backups of other swarms.
        """
        async with _probing(new):
            found_ids = await self._buckets.run(new, swarm_ids)
        own_key = recovery_key_of(self._store.view)
        if not new.is_read_only:
            is_in_use = any(_same_location(store, new) for store in stores_of(self._store.view).stores)
            if found_ids and swarm_id(own_key) not in found_ids and not is_in_use:
                raise FailedPrecondition(f"{new.url} holds the backups of another swarm", ErrorCause.OTHER_SWARM)
        elif new.recovery_key == own_key:
            raise FailedPrecondition("this is the recovery key of this swarm: give the key of the other swarm")
        elif not found_ids:
            raise FailedPrecondition(f"{new.url} has no backups: check the bucket and the prefix in its URL")
        elif swarm_id(new.recovery_key) not in found_ids:
            raise FailedPrecondition(f"wrong recovery key: {new.url} has backups, but none that this key opens")

    async def _probe(self, new: BackupStore) -> None:
        """Tests that the S3 bucket of the backup store ``new`` can be used, and raises an error if not. If ``new``
        gives an existing backup store another location, that location must have a backup of this swarm's state.
        """
        known = stores_of(self._store.view)
        moves = any(old.name == new.name and not _same_location(old, new) for old in known.stores)

        def probe(bucket: ObjectStore) -> None:
            if moves and not swarm_backups.saved_times(bucket, known.recovery_key):
                raise AlreadyExists(
                    f"backup store {new.name} already exists, and {new.url} does not have its backups: "
                    "copy them there first, or choose another name"
                )
            _test_bucket_rights(bucket)

        async with _probing(new):
            await self._buckets.run(new, probe)
            await self._buckets.check_versioning(new)

    @handles(calls.REMOVE_BACKUP_STORE)
    async def remove(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.Empty:
        """Removes a backup store and the records of its backups from the swarm. Nothing in the bucket is
        deleted.
        """
        name = request.ref

        def build(tx: Transaction) -> None:
            removed = find_store(tx.view, name)
            if removed.is_read_only:
                _set_read_only(tx, tuple(store for store in stores_of(tx.view).read_only if store != removed))
                return
            _refuse_used(tx.view, name, force=request.force)
            self._set_stores(tx, tuple(store for store in stores_of(tx.view).stores if store != removed))

        await self._store.update(build, reason="remove backup store")
        # The records may be too many for one change.
        while _backups_in(self._store.view, name):
            await self._store.update(partial(_remove_backups, name), reason="remove backup store")
        return pb.Empty()


@asynccontextmanager
async def _probing(new: BackupStore) -> AsyncIterator[None]:
    """Limits the time of the block, which tests a bucket, and raises errors that a client does not retry."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            yield
    except TimeoutError as exc:
        raise FailedPrecondition(f"{new.url} has not answered for {PROBE_TIMEOUT_S:g} s") from exc
    except PyswarmError as exc:
        # The client would take a retryable error for a failure of the managers, and retry.
        raise (FailedPrecondition(str(exc)) if exc.retryable else exc) from None


def _credentials_in(view: View, secret_ref: str) -> S3Credentials:
    secret = find_file(view, "secret", secret_ref)
    return parse_credentials(secret.spec.data if isinstance(secret, Secret) else b"", f"secret {secret.spec.name}")


def _with_store(tx: Transaction, stores: Sequence[BackupStore], new: BackupStore) -> tuple[BackupStore, ...]:
    """Returns the stores with ``new`` at the end, or in the place of the store with its name."""
    by_name = {store.name: store for store in stores}
    by_name[new.name] = replace(new, created_at=by_name[new.name].created_at if new.name in by_name else tx.now)
    return tuple(by_name.values())


def _set_read_only(tx: Transaction, stores: tuple[BackupStore, ...]) -> None:
    cluster = present_cluster(tx.view)
    tx.update(replace(cluster, backup_stores=replace(cluster.backup_stores, read_only=stores)))


def _backups_in(view: View, name: str) -> list[Backup]:
    return [backup for backup in records.listed(view) if backup.repository.store == name]


def _remove_backups(name: str, tx: Transaction) -> None:
    for backup in _backups_in(tx.view, name)[:MAX_CHANGES]:
        tx.delete(backup)


def _refuse_used(view: View, name: str, *, force: bool) -> None:
    """Raises InUse if a volume's settings name the backup store ``name`` for its backups or, unless ``force`` is
    set, if that backup store has backups.
    """
    for volume in view.volumes.values():
        if volume.settings.backup_to == name:
            raise InUse(
                f"backup store {name} is in use by volume {on_host(hostname_of(view, volume), volume.spec.name)}: "
                "change its --backup-to first"
            )
    if (count := len(_backups_in(view, name))) and not force:
        raise InUse(f"backup store {name} has {count} backup(s): with --force the swarm forgets them")


def _check_addition(view: View, new: BackupStore) -> None:
    present = (*stores_of(view).stores, *stores_of(view).read_only)
    for old in present:
        if old.name == new.name and old.is_read_only != new.is_read_only:
            mode = "is read-only" if old.is_read_only else "gets this swarm's backups"
            removal = quoted_command("pyswarm backup store rm", old.name)
            raise AlreadyExists(f"backup store {old.name} {mode}: choose another name, or first run {removal}")
    others = [store for store in present if store.name != new.name]
    for other in others:
        if _same_location(other, new):
            raise AlreadyExists(f"{new.url} is already the backup store {other.name}")
    if len(others) >= MAX_STORES:
        raise FailedPrecondition(f"the swarm has {MAX_STORES} backup stores, which is the limit: remove one first")


def _same_location(store: BackupStore, other: BackupStore) -> bool:
    first, second = parse_s3_url(store.url), parse_s3_url(other.url)
    return (first.endpoint, first.bucket, first.prefix) == (second.endpoint, second.bucket, second.prefix)


def _test_bucket_rights(bucket: ObjectStore) -> None:
    """Lists, writes, reads and deletes a test object, to check the credentials' rights on the bucket. A missing
    right would otherwise show only in the first backup, or when old backups are removed.
    """
    key, content = f"probes/{new_id()}", b"pyswarm tests whether it can use this store\n"
    bucket.sizes("probes")
    bucket.put(key, content)
    try:
        if bucket.get(key, 0, len(content)) != content:
            raise FailedPrecondition("the store does not return what was written to it")
    finally:
        bucket.delete(key)
