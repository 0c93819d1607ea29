"""Requests to a node about processes in its containers. Not stored."""

from pyswarm.common.types.base import Object


class ExecSignal(Object, frozen=True):
    """A request to send a signal, by its number, to the process of an exec that the engine knows by
    ``exec_id``.
    """

    exec_id: str = ""
    signal: int = 0


class ContainerSignal(Object, frozen=True):
    """A request to send a signal, by its number, to a container's main process."""

    container: str = ""
    signal: int = 0
