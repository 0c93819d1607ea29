"""The network option ``encrypted``. Pure."""

from collections.abc import Mapping
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

ENCRYPTED_OPTION: Final = "encrypted"
#: The empty value is that of ``--opt encrypted``.
_YES: Final = ("", "true", "t", "1", "yes", "on")
_NO: Final = ("false", "f", "0", "no", "off")


def asks_encryption(options: Mapping[str, str]) -> bool | None:
    """Returns whether a network's options ask for encryption, or None if they lack the option ``encrypted``.
    Raises InvalidArgument for a value that is neither true nor false.
    """
    value = options.get(ENCRYPTED_OPTION)
    if value is None:
        return None
    if value.lower() not in (*_YES, *_NO):
        raise InvalidArgument(f'invalid network option encrypted "{excerpt(value)}": it must be true or false')
    return value.lower() in _YES
