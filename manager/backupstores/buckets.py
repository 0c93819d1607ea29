"""This manager's connections to S3 stores."""

from collections.abc import Callable
from typing import TypeVar

from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.types.backup_store import BackupStore

T = TypeVar("T")


class Buckets:
    """Keeps a client for each store, until its URL or key changes or it is refused."""

    def __init__(self) -> None:
        self._clients: dict[str, tuple[BackupStore, ObjectStore]] = {}

    async def run(self, store: BackupStore, work: Callable[[ObjectStore], T]) -> T:
        """Runs blocking ``work`` with a store, which may hang."""

        def call() -> T:
            try:
                return work(self._client(store))
            except FailedPrecondition:
                # A client reads the trusted CAs only once, and the remedy may be to add one.
                self._clients.pop(store.name, None)
                raise

        return await run_in_own_thread(call, "s3")

    def _client(self, store: BackupStore) -> ObjectStore:
        # Imported here, as the library takes time and memory, and many swarms have no S3 store.
        from pyswarm.common.backupstores.s3 import S3Store

        known = self._clients.get(store.name)
        if known is None or known[0] != store:
            known = self._clients[store.name] = store, S3Store(store)
        return known[1]
