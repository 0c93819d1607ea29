"""An etcd in memory, for the leader that writes to it and the hosts that follow it."""

import asyncio
from collections.abc import AsyncGenerator, Sequence

from pyswarm.overlay.etcd.client import Compare, EtcdClient, KeyChange, KeyValue, Listing, TxnResult, WatchBatch
from pyswarm.overlay.etcd.errors import EtcdCompacted, EtcdUnavailable

_CLUSTER = 7


class FakeEtcd:
    """An etcd server in memory, with keys, revisions and a history for watches. While ``down`` is set, it refuses
    all calls. ``asked`` counts all calls, also refused ones.
    """

    def __init__(self) -> None:
        self.kvs: dict[bytes, KeyValue] = {}
        self.history: list[tuple[int, KeyChange]] = []
        self.revision = 0
        self.compacted = 0
        self.down = False
        self.asked = 0
        self.changed = asyncio.Event()

    def go_down(self) -> None:
        """Breaks every watch, and refuses calls."""
        self.down = True
        self.notify()

    def come_back(self) -> None:
        """Makes etcd answer again after ``go_down``, with all its data."""
        self.down = False

    def compact(self) -> None:
        """Forgets all history so far."""
        self.compacted = self.revision
        self.history.clear()

    def notify(self) -> None:
        """Wakes the watches after a change."""
        self.changed.set()
        self.changed = asyncio.Event()

    def client(self) -> "FakeClient":
        """Returns a new connection."""
        return FakeClient(self)


class FakeClient(EtcdClient):
    """A client of a ``FakeEtcd``."""

    def __init__(self, etcd: FakeEtcd) -> None:
        super().__init__((), None)
        self._etcd = etcd

    async def _asked(self) -> None:
        self._etcd.asked += 1
        await asyncio.sleep(0)
        if self._etcd.down:
            raise EtcdUnavailable("etcd does not answer in time")

    async def get(self, key: bytes) -> KeyValue | None:
        await self._asked()
        return self._etcd.kvs.get(key)

    async def list(self, prefix: bytes, page_keys: int = 0) -> Listing:
        await self._asked()
        found = tuple(kv for key, kv in sorted(self._etcd.kvs.items()) if key.startswith(prefix))
        return Listing(found, self._etcd.revision, _CLUSTER)

    async def txn(
        self, compares: Sequence[Compare], puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes]
    ) -> TxnResult:
        """Applies the puts and deletes in one revision if all comparisons hold, and otherwise changes nothing."""
        await self._asked()
        etcd = self._etcd
        for compare in compares:
            held = etcd.kvs.get(compare.key)
            absent, bound = held is None, compare.less_than
            if (bound is None and not absent) or (bound is not None and (held is None or held.value >= bound)):
                return TxnResult(False, etcd.revision, _CLUSTER)
        etcd.revision += 1
        for key, value in puts:
            etcd.kvs[key] = KeyValue(key, value, etcd.revision)
            etcd.history.append((etcd.revision, KeyChange(key, value)))
        for key in deletes:
            etcd.kvs.pop(key, None)
            etcd.history.append((etcd.revision, KeyChange(key, None)))
        etcd.notify()
        return TxnResult(True, etcd.revision, _CLUSTER)

    async def watch(self, prefix: bytes, start_revision: int) -> AsyncGenerator[WatchBatch, None]:
        """Sends the changes from that revision on, until etcd goes down."""
        await self._asked()
        etcd = self._etcd
        if start_revision <= etcd.compacted:
            raise EtcdCompacted("etcd compacted the watched history")
        seen = start_revision - 1
        yield WatchBatch((), seen, etcd.revision, _CLUSTER)
        while True:
            changed = etcd.changed
            changes = tuple(c for at, c in etcd.history if at > seen and c.key.startswith(prefix))
            seen = max(seen, etcd.revision)
            if changes:
                yield WatchBatch(changes, seen, etcd.revision, _CLUSTER)
            if etcd.down:
                raise EtcdUnavailable("etcd ended the watch")
            await changed.wait()
