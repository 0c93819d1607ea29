"""The limit for a container's host name."""

from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

#: Linux allows no longer host names.
MAX_BYTES: Final = 64


def require_short(name: str) -> None:
    """Raises InvalidArgument for a container's hostname that is too long for the kernel."""
    if (length := len(name.encode())) > MAX_BYTES:
        raise InvalidArgument(
            f'invalid host name "{excerpt(name)}": it has {length} characters, {MAX_BYTES} are allowed'
        )
