"""The replicated Raft log. The Raft library PySyncObj decides on votes and commits; journal, snapshots, transport
and safety checks are pyswarm's own (docs/design/raft.md).
"""

from pyswarm.manager.consensus.raft.generation import RaftGeneration, parse_raft_generation
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.node import RaftNode
from pyswarm.manager.consensus.raft.types import (
    LogPace,
    Member,
    PeerSender,
    RaftConfig,
    RaftInvariantError,
    RaftStorageError,
    StateMachine,
)
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys

__all__ = [
    "Keyring",
    "LogPace",
    "Member",
    "PeerSender",
    "RaftConfig",
    "RaftGeneration",
    "RaftInvariantError",
    "RaftNode",
    "RaftStorageError",
    "StateMachine",
    "UnlockKeys",
    "parse_raft_generation",
]
