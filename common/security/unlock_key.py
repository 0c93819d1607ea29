"""The unlock key as people see it, in Docker's form: ``SWMKEY-1-`` and 32 bytes in base64."""

import base64
import binascii
import os

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.cipher import KEY_BYTES

_PREFIX = "SWMKEY-1-"


def new_unlock_key() -> bytes:
    """Returns 32 random bytes for a new unlock key."""
    return os.urandom(KEY_BYTES)


def unlock_key_text(key: bytes) -> str:
    """Returns the unlock key in the form ``SWMKEY-1-...`` that users write down, or "" for an empty key."""
    return _PREFIX + base64.b64encode(key).decode().rstrip("=") if key else ""


def parse_unlock_key(text: str) -> bytes:
    """Returns the bytes of an unlock key in the form ``SWMKEY-1-...``. Raises InvalidArgument, with Docker's
    message, for any other text.
    """
    prefix, data = text[: len(_PREFIX)], text[len(_PREFIX) :]
    try:
        key = base64.b64decode(data + "=" * (-len(data) % 4), validate=True)
    except (binascii.Error, ValueError):
        key = b""
    if prefix != _PREFIX or len(key) != KEY_BYTES:
        raise InvalidArgument("invalid key string")
    return key
