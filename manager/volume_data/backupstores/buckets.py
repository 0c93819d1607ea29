"""This manager's connections to the S3 buckets that hold backups."""

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.types.backup_store import BackupStore

if TYPE_CHECKING:
    from pyswarm.common.backupstores.s3 import S3Store

T = TypeVar("T")

_KEEPS_VERSIONS = (
    "the bucket keeps deleted files as old versions, so removing backups frees no space unless a lifecycle rule "
    'expires noncurrent versions (Backblaze: "Keep only the last version of the file")'
)


class Buckets:
    """Runs requests to the S3 buckets that hold backups, in threads. It keeps a client for each bucket, until the
    bucket's URL or keys change or a request fails with FailedPrecondition.
    """

    def __init__(self) -> None:
        self._clients: dict[str, tuple[BackupStore, S3Store]] = {}
        #: The warning about each store, by the store's URL.
        self._warnings: dict[str, str] = {}

    async def run(self, store: BackupStore, work: Callable[["S3Store"], T]) -> T:
        """Calls ``work`` with the S3 client for the backup store, and returns its result. It runs in a thread of
        its own, as it blocks and may hang.
        """

        def call() -> T:
            try:
                return work(self._client(store))
            except FailedPrecondition:
                # A client reads the trusted CAs only once, and the remedy may be to add one.
                self._clients.pop(store.name, None)
                raise

        return await run_in_own_thread(call, "s3")

    async def check_versioning(self, store: BackupStore) -> None:
        """Checks whether the bucket has kept the object that this manager deleted last as an old version, with no
        known lifecycle rule to remove it. Sets or clears the text that ``warning`` returns for this backup store
        accordingly.
        """
        keeps = await self.run(store, lambda bucket: bucket.keeps_deleted_objects())
        self._warnings[store.url] = _KEEPS_VERSIONS if keeps else ""

    def warning(self, store: BackupStore) -> str:
        """Returns what the user should change in a bucket that otherwise works, or an empty text."""
        return self._warnings.get(store.url, "")

    def _client(self, store: BackupStore) -> "S3Store":
        # Imported here, as the library takes time and memory, and many swarms have no S3 store.
        from pyswarm.common.backupstores.s3 import S3Store

        known = self._clients.get(store.name)
        if known is None or replace(known[0], created_at=store.created_at) != store:
            known = self._clients[store.name] = store, S3Store(store)
        return known[1]
