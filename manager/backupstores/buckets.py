"""This manager's connections to S3 stores."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types.backup_store import BackupStore

T = TypeVar("T")


class Buckets:
    """Keeps a client for each store, until its URL or key changes or it is refused."""

    def __init__(self) -> None:
        self._clients: dict[str, tuple[BackupStore, ObjectStore]] = {}

    async def run(self, store: BackupStore, work: Callable[[ObjectStore], T]) -> T:
        """Runs blocking ``work`` with a store.

        It gets a thread of its own: a store that hangs must neither take the threads that the rest of the manager
        shares, nor keep the process from ending.
        """
        result: Future[T] = Future()
        result.set_running_or_notify_cancel()

        def call() -> None:
            try:
                result.set_result(work(self._client(store)))
            except Exception as exc:  # noqa: BLE001 - raised again in the caller
                if isinstance(exc, FailedPrecondition):
                    # A client reads the trusted CAs only once, and the remedy may be to add one.
                    self._clients.pop(store.name, None)
                result.set_exception(exc)

        threading.Thread(target=call, name="s3", daemon=True).start()
        return await asyncio.wrap_future(result)

    def _client(self, store: BackupStore) -> ObjectStore:
        # Imported here, as the library takes time and memory, and many swarms have no S3 store.
        from pyswarm.common.backupstores.s3 import S3Store

        known = self._clients.get(store.name)
        if known is None or known[0] != store:
            known = self._clients[store.name] = store, S3Store(store)
        return known[1]
