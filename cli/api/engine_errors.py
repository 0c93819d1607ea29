"""Recognizes the errors of a Docker Engine that a gateway passes on, and that have no status of their own.
Pure.
"""

from pyswarm.cli.shared.errors import DaemonError


def is_not_connected(error: DaemonError) -> bool:
    """Returns whether the engine says that a container is not connected to a network."""
    return "is not connected" in str(error)
