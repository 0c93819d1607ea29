"""The error for what this version does not support."""

from pyswarm.common.errors import InvalidArgument


def unsupported(what: str, where: str = "") -> InvalidArgument:
    """The error for something that Docker supports and this version does not."""
    return InvalidArgument(f"{what} not supported by this version of pyswarm{where}")
