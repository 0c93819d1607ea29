"""The error for what this version does not support."""

from pyswarm.common.errors import InvalidArgument


def unsupported(what: str, where: str = "") -> InvalidArgument:
    """Returns the error for something that Docker supports and this version of pyswarm does not. ``what`` begins
    the message, and ends with "is" or "are".
    """
    return InvalidArgument(f"{what} not supported by this version of pyswarm{where}")
