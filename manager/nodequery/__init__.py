"""Lets the leader query nodes for their local state."""

from pyswarm.manager.nodequery.broker import Answers, QueryBroker
from pyswarm.manager.nodequery.servicer import NodeQueriesServicer

__all__ = ["Answers", "NodeQueriesServicer", "QueryBroker"]
