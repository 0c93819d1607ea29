"""Parses the timestamps and durations of ``--since`` and ``--until``."""

import re
from datetime import datetime

from pyswarm.common.values.durations import in_go_units, parse_duration

_EPOCH = re.compile(r"[0-9]+(\.[0-9]{1,9})?")
_DATE = re.compile(r"[0-9]{4}-[0-9][0-9]-[0-9][0-9]([T ].*)?")


def parse_moment(text: str, now_s: float) -> str:
    """Converts ``10m`` (before now), ``2026-01-02T15:04``, with or without a time zone, or seconds since 1970 to
    seconds since 1970, as the API takes them. Raises ValueError with Docker's message."""
    if _EPOCH.fullmatch(text):
        return text
    try:
        if _DATE.fullmatch(text):
            return f"{datetime.fromisoformat(text).timestamp():.9f}"
        return f"{max(now_s - parse_duration(in_go_units(text)) / 10**9, 0):.9f}"
    except (ValueError, OverflowError):
        raise ValueError(f'failed to parse value as time or duration: "{text}"') from None
