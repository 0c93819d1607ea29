"""The leader's side of the protocol with the nodes' agents: sessions, liveness, assignments and status reports."""

from pyswarm.manager.tasks.dispatcher.dispatcher import Dispatcher
from pyswarm.manager.tasks.dispatcher.servicer import DispatcherServicer

__all__ = ["Dispatcher", "DispatcherServicer"]
