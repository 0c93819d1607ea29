"""Builds the context for handlers of Control that a test calls directly."""

from typing import Any

from pyswarm.common.runtime.clock import Clock
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.control.context import ControlContext
from support.swarm import SoleLeader


def control_context(store: Store, clock: Clock, *, raft: Any = None, queries: Any = None) -> ControlContext:
    """Returns a context whose Raft is by default a sole leader. Without ``queries``, no node can be asked."""
    return ControlContext(store, raft or SoleLeader(), clock, queries)
