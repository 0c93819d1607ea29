"""Parses and formats bit rates, CPU counts, numbers, durations and times. Most of the notations are Docker's."""

import re
from datetime import UTC, datetime

from pyswarm.common.text import is_number
from pyswarm.common.values.durations import go_duration as go_duration
from pyswarm.common.values.durations import parse_duration as parse_duration
from pyswarm.common.values.sizes import human_bytes as human_bytes
from pyswarm.common.values.sizes import human_size as human_size
from pyswarm.common.values.sizes import parse_size as parse_size

_BIT_RATE = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,9})?)([kmgt]?)bit", re.IGNORECASE | re.ASCII)
_FLOAT = re.compile(r"[+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?")
_POWERS = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4, "p": 5}
_MAX_INT64 = 2**63 - 1
_ZERO_TIME = datetime(1, 1, 1, tzinfo=UTC)


def parse_bit_rate(text: str) -> int:
    """Parses a rate such as ``10mbit`` into bits per second, with prefixes in powers of 1000. ``0`` means no
    limit. Raises ValueError.
    """
    match = _BIT_RATE.fullmatch(text)
    if match is None and text != "0":
        allowed = "bits per second, such as 10mbit, 500kbit or 1gbit, or 0 for no limit"
        raise ValueError(f'invalid bandwidth "{text[:40]}": it must be in {allowed}')
    if match is None:
        return 0
    whole, _, fraction = match[1].partition(".")
    return int(int(whole + fraction.ljust(9, "0")) * 1000 ** _POWERS[match[2].lower()] // 10**9)


def format_bit_rate(bps: int) -> str:
    """Returns bits per second as a text such as ``10mbit``, in the largest unit up to ``gbit`` that divides the
    rate exactly.
    """
    for unit in "gmk":
        if bps % 1000 ** _POWERS[unit] == 0:
            return f"{bps // 1000 ** _POWERS[unit]}{unit}bit"
    return f"{bps}bit"


def parse_cpus(text: str) -> int:
    """Parses a number of CPUs such as ``0.5`` into billionths of a core. Raises ValueError."""
    if not re.fullmatch(r"[0-9]+(\.[0-9]+)?|\.[0-9]+", text):
        raise ValueError(f"failed to parse {text} as a rational number")
    whole, _, fraction = text.partition(".")
    if len(fraction.rstrip("0")) > 9:
        raise ValueError("value is too precise")
    return int(whole or 0) * 10**9 + int(fraction[:9].ljust(9, "0"))


def parse_uint(text: str) -> int:
    """Parses a whole number that is not negative; raises ValueError with Go's message."""
    if not is_number(text):
        raise ValueError(f'strconv.ParseUint: parsing "{text}": invalid syntax')
    value = int(text)
    if value >= 2**64:
        raise ValueError(f'strconv.ParseUint: parsing "{text}": value out of range')
    return value


def parse_int(text: str) -> int:
    """Parses a whole number; raises ValueError with Go's message."""
    if not re.fullmatch(r"[+-]?[0-9]+", text):
        raise ValueError(f'strconv.ParseInt: parsing "{text}": invalid syntax')
    return int(text)


def parse_ratio(text: str) -> float:
    """Parses a number from 0 to 1."""
    if not _FLOAT.fullmatch(text):
        raise ValueError(f'strconv.ParseFloat: parsing "{text}": invalid syntax')
    if not 0 <= float(text) <= 1:
        raise ValueError("the ratio must be between 0 and 1")
    return float(text)


def human_duration(seconds: float) -> str:
    """Returns a duration in rough words, such as ``5 seconds``, ``About a minute`` or ``3 hours``."""
    whole = int(seconds)
    minutes, hours = whole // 60, int(seconds / 3600 + 0.5)
    if whole < 1:
        return "Less than a second"
    for applies, text in (
        (whole == 1, "1 second"),
        (whole < 60, f"{whole} seconds"),
        (minutes == 1, "About a minute"),
        (minutes < 60, f"{minutes} minutes"),
        (hours == 1, "About an hour"),
        (hours < 48, f"{hours} hours"),
        (hours < 24 * 14, f"{hours // 24} days"),
        (hours < 24 * 60, f"{hours // 24 // 7} weeks"),
        (hours < 24 * 365 * 2, f"{hours // 24 // 30} months"),
    ):
        if applies:
            return text
    return f"{int(seconds / 3600) // 24 // 365} years"


def parse_time(text: str) -> datetime:
    """Parses an RFC 3339 time of the API. Returns Go's zero time, in the year 1, if the text is missing or
    invalid.
    """
    try:
        found = datetime.fromisoformat(text)
    except (ValueError, TypeError):
        return _ZERO_TIME
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)


def shown_time(text: str) -> str:
    """Returns a time of the API as Docker shows it: ``2026-05-01 12:00:00.123456 +0000 utc``."""
    return f"{parse_time(text).astimezone(UTC).replace(tzinfo=None)} +0000 utc"


def ago(text: str, now: datetime) -> str:
    """Returns how long before ``now`` a time of the API was, as a text such as ``3 hours ago``."""
    return f"{human_duration((now - parse_time(text)).total_seconds())} ago"
