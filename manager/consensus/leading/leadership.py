"""What the manager's services need to know of Raft. ``manager.consensus.raft.RaftNode`` implements it."""

from typing import Protocol

from pyswarm.common.errors import NotLeader


class LeaderRef(Protocol):
    """A member of the Raft group."""

    @property
    def node_id(self) -> str:
        """The id of its node."""
        ...

    @property
    def addr(self) -> str:
        """The ``ip:port`` where it listens."""
        ...


class RaftLeadership(Protocol):
    """Knows who leads, and when a read is up to date."""

    @property
    def is_leader(self) -> bool:
        """Whether this manager leads."""
        ...

    @property
    def leader(self) -> LeaderRef | None:
        """Who leads, as far as this manager knows."""
        ...

    @property
    def term(self) -> int:
        """The present term. Each leader has a higher one than those before it."""
        ...

    async def read_barrier(self) -> object:
        """Returns once the local state has everything that was acknowledged before the call. Raises NotLeader."""
        ...


def not_leader(raft: RaftLeadership) -> NotLeader:
    """The error that names the leader, so that the caller can ask it."""
    leader = raft.leader
    return NotLeader(leader.addr, leader.node_id) if leader is not None else NotLeader()
