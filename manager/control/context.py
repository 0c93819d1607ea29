"""What the handlers of all calls of Control, the managers' gRPC service for users' requests, work with."""

from typing import NamedTuple

from pyswarm.common.runtime.clock import Clock
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.nodes.queries import QueryBroker


class ControlContext(NamedTuple):
    """The parts of a manager that most handlers need: the swarm's state, Raft's leadership, the clock, and the
    broker of the queries to nodes.
    """

    store: Store
    raft: RaftLeadership
    clock: Clock
    queries: QueryBroker


class ControlHandlers:
    """The base class of the classes that handle calls. A subclass needs a constructor only for further parts."""

    def __init__(self, shared: ControlContext) -> None:
        self._store = shared.store
        self._raft = shared.raft
        self._clock = shared.clock
        self._queries = shared.queries
