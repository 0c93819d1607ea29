"""Helpers for component tests whose agents listen to the leader for requests of logs or for queries."""

import asyncio
from collections.abc import Callable

from msgspec.structs import replace

from pyswarm.agent.leader.queries import QueryFeed
from pyswarm.agent.logs import LogFeed
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import NodeState, NodeStatus
from pyswarm.manager.consensus.state import Transaction


class FeedHost:
    """A test node that runs only one part of an agent: the feed that serves the leader's requests for logs, or its
    queries.
    """

    def __init__(self, identity: TLSIdentity, feed: LogFeed | QueryFeed) -> None:
        self.identity = identity
        self.feed = feed
        self.serving: asyncio.Task[None] | None = None

    def connect(self, addr: str) -> None:
        """Gives the agent a session with the manager at ``addr``."""
        self.disconnect()
        self.serving = asyncio.ensure_future(self.feed.serve(self.identity, addr))

    def disconnect(self) -> None:
        """Ends the session."""
        if self.serving is not None:
            self.serving.cancel()


def all_ready(tx: Transaction) -> None:
    """Marks every node as ready."""
    for node in list(tx.view.nodes.values()):
        tx.update(replace(node, status=NodeStatus(state=NodeState.READY)))


def query_feed(*features: Callable[[QueryHandlers], None]) -> QueryFeed:
    """Returns a query feed that answers only the queries that these functions register."""
    handlers = QueryHandlers()
    for register in features:
        register(handlers)
    return QueryFeed(handlers, SystemClock())
