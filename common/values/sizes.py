"""Sizes in bytes, parsed and shown as Docker does. Pure."""

import re
from collections.abc import Sequence

_SIZE = re.compile(r"([0-9]+(?:\.[0-9]+)?)(?: ?(?:([kmgtp])(?:i?b)?|i?b))?", re.IGNORECASE | re.ASCII)
_POWERS = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4, "p": 5}
_MAX_INT64 = 2**63 - 1


def parse_size(text: str) -> int:
    """Parses a size such as ``64m`` into bytes, with units in powers of 1024. Raises ValueError for a text that is
    no size, and for a size that is too large for a signed 64-bit number.
    """
    match = _SIZE.fullmatch(text)
    if match is None:
        raise ValueError(f"invalid size: '{text}'")
    size = float(match[1]) * 1024 ** _POWERS[(match[2] or "").lower()]
    if size > _MAX_INT64:  # also true for infinity
        raise ValueError(f"invalid size: '{text[:40]}' is too large")
    return int(size)


def human_size(size: int) -> str:
    """Formats bytes in decimal units, as Docker shows the size of an image: ``7.23MB`` for 7230000."""
    value, unit = _scaled(size, 1000, ("B", "kB", "MB", "GB", "TB", "PB"))
    return f"{value:.3g}{unit}"


def human_bytes(size: int) -> str:
    """Formats bytes in binary units: ``64MiB`` for 67108864."""
    value, unit = _scaled(size, 1024, ("B", "KiB", "MiB", "GiB", "TiB", "PiB"))
    return f"{value:.4g}{unit}"


def _scaled(size: int, base: int, units: Sequence[str]) -> tuple[float, str]:
    """Returns a size converted to the largest of ``units`` in which it is at least 1, and that unit."""
    value, unit = float(size), 0
    while value >= base and unit < len(units) - 1:
        value, unit = value / base, unit + 1
    return value, units[unit]
