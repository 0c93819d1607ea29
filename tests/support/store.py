"""A store without Raft, which applies proposals at once or when the test lets it."""

import asyncio

from pyswarm.common.runtime.clock import Clock
from pyswarm.manager.consensus.state import Store


class LocalProposer:
    """A stand-in for Raft that applies each proposal to the stores with the next index.

    If ``fail`` holds an exception, that is raised instead. If ``gate`` holds an event, proposals wait until the
    test sets it.
    """

    def __init__(self, *stores: Store) -> None:
        self._stores = stores
        self.index = 0
        self.log: list[bytes] = []
        self.fail: Exception | None = None
        self.gate: asyncio.Event | None = None

    async def propose(self, command: bytes) -> bytes:
        """Applies a command to all stores, and returns the first store's result, in place of
        ``RaftNode.propose``.
        """
        if self.gate is not None:
            await self.gate.wait()
        await asyncio.sleep(0)
        if self.fail is not None:
            raise self.fail
        self.index += 1
        self.log.append(command)
        results = [store.apply(self.index, command) for store in self._stores]
        return results[0]


def local_store(clock: Clock) -> tuple[Store, LocalProposer]:
    """Returns a store whose proposals are applied in this process."""
    store = Store(clock)
    proposer = LocalProposer(store)
    store.bind(proposer.propose)
    return store, proposer
