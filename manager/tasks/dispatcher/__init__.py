"""The leader's side of the protocol with the nodes' agents: it keeps their sessions, notices silent nodes, sends
each node its tasks, and stores the tasks' reported statuses.
"""

from pyswarm.manager.tasks.dispatcher.dispatcher import Dispatcher
from pyswarm.manager.tasks.dispatcher.servicer import DispatcherServicer

__all__ = ["Dispatcher", "DispatcherServicer"]
