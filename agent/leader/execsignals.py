"""Sends users' signals to containers and to ``exec`` processes."""

from pyswarm.agent.engine import Engine
from pyswarm.agent.engine.exec_signals import send_signal
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.proto import queries


def register_signal_query(handlers: QueryHandlers, engine: Engine) -> None:
    """Registers the handlers of the leader's queries that send a user's signal to a container or an ``exec``
    process.
    """
    handlers.register(queries.SIGNAL_EXEC, lambda order: send_signal(engine, order.exec_id, order.signal))
    handlers.register(queries.SIGNAL_CONTAINER, lambda order: engine.kill(order.container, order.signal))
