"""The tables as a transaction would leave them: the applied state with its changes on top."""

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from pyswarm.common.types import Node, Service, Task, Volume
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.tables import (
    FileT,
    FileTable,
    Index,
    K,
    LiveTable,
    NodeTable,
    ServiceTable,
    Table,
    TaskTable,
    VolumeTable,
)

T = TypeVar("T", bound=Stored)


class StagedTable(Table[T]):
    """A view of a table of committed objects with a transaction's uncommitted changes on top. In ``staged``, None
    stands for a deleted object.
    """

    def __init__(self, live: Table[T], make_table: Callable[[str], LiveTable[T]]) -> None:
        """Wraps the table ``live``, with no changes yet. ``make_table`` makes an empty table of the same kind."""
        super().__init__(live.kind)
        self.live = live
        self.staged: dict[str, T | None] = {}
        self._make_table = make_table
        #: The staged objects with their indexes, made when they are first looked up: small changes need none.
        self._indexed: LiveTable[T] | None = None

    def stage(self, object_id: str, obj: T | None) -> None:
        """Records ``obj`` as the transaction's new value for ``object_id``, or the object's deletion if ``obj`` is
        None.
        """
        self.staged[object_id] = obj
        if self._indexed is not None:
            if obj is None:
                self._indexed.remove(object_id)
            else:
                self._indexed.put(obj)

    def unstage(self, object_id: str) -> None:
        """Discards the transaction's change to an object."""
        del self.staged[object_id]
        if self._indexed is not None:
            self._indexed.remove(object_id)

    def get(self, object_id: str) -> T | None:
        if object_id in self.staged:
            return self.staged[object_id]
        return self.live.get(object_id)

    def values(self) -> Iterable[T]:
        return self._merge(self.live.values(), self._changed()) if self.staged else self.live.values()

    def __len__(self) -> int:
        added = sum(1 for obj in self.staged.values() if obj is not None)
        return len(self.live) + added - sum(1 for key in self.staged if key in self.live)

    def look_up(self, index: Index[Any, K], key: K) -> list[T]:
        found = self.live.look_up(index, key)
        if not self.staged:
            return found
        if self._indexed is None:
            self._indexed = self._make_table(self.kind)
            for obj in self._changed():
                self._indexed.put(obj)
        return self._merge(found, self._indexed.look_up(index, key))

    def _changed(self) -> Iterable[T]:
        return (obj for obj in self.staged.values() if obj is not None)

    def _merge(self, live: Iterable[T], staged: Iterable[T]) -> list[T]:
        return [*(obj for obj in live if obj.id not in self.staged), *staged]


class StagedNodeTable(StagedTable[Node], NodeTable):
    """The table of nodes, with a transaction's uncommitted changes on top."""


class StagedServiceTable(StagedTable[Service], ServiceTable):
    """The table of services, with a transaction's uncommitted changes on top."""


class StagedTaskTable(StagedTable[Task], TaskTable):
    """The table of tasks, with a transaction's uncommitted changes on top."""


class StagedVolumeTable(StagedTable[Volume], VolumeTable):
    """The table of volumes, with a transaction's uncommitted changes on top."""


class StagedFileTable(StagedTable[FileT], FileTable[FileT]):
    """The table of secrets or configs, with a transaction's uncommitted changes on top."""
