"""Decides what a caller learns about the backup stores that could not be searched. Pure."""

from pyswarm.common.types import User


def unread_for_caller(caller: User | None, names: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the ``names`` of the unread stores for an admin. Other users may not list the stores, and learn only
    that some were not read.
    """
    return ("some stores",) if names and caller is not None and caller.role != "admin" else names
