"""Object ids in Docker's swarm form: 25 characters of [0-9a-z]."""

import hashlib
import secrets

_ALPHABET = "0123456789abcdefghijklmnopqrstuvwxyz"
ID_LENGTH = 25
_SHORT_ID_LENGTH = 12
#: Two digits are made at a time, as every object, request and session needs an id.
_STEP = len(_ALPHABET) ** 2
_LAST_DIGITS = tuple(tens + ones for tens in _ALPHABET for ones in _ALPHABET)


def base36(number: int, width: int) -> str:
    """Returns ``number`` in base 36, zero-padded to ``width`` characters."""
    parts = []
    while number:
        number, rest = divmod(number, _STEP)
        parts.append(_LAST_DIGITS[rest])
    return "".join(reversed(parts)).lstrip("0").rjust(width, "0")


def new_id() -> str:
    """Returns a random ID of 25 characters. It has 128 bits, so collisions need not be considered."""
    return base36(secrets.randbits(128), ID_LENGTH)


def id_of(data: bytes) -> str:
    """Returns an ID that is derived from a hash of ``data``, so that the same data always gives the same ID."""
    return base36(int.from_bytes(hashlib.sha256(data).digest()[:16], "big"), ID_LENGTH)


def is_id(text: str) -> bool:
    """Returns whether the text has the form of an ID."""
    return len(text) == ID_LENGTH and set(text) <= set(_ALPHABET)


def refers_to(ref: str, object_id: str, name: str) -> bool:
    """Returns whether a user's ``ref`` means the object with this ID and name: by the name in any letter case, by
    the ID, or by at least as much of the ID's beginning as lists show.

    A shorter beginning does not count, because it may be the name of an object that does not exist.
    """
    is_short_id = len(ref) >= _SHORT_ID_LENGTH and object_id.startswith(ref)
    return bool(ref) and (is_short_id or ref == object_id or ref.casefold() == name.casefold())
