"""Durations as people read and write them."""

import re

_DURATION_PART = re.compile(r"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h)")
_UNIT_NS = {
    "ns": 1, "us": 10**3, "µs": 10**3, "μs": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9,
}  # fmt: skip
_DAYS_OR_WEEKS = re.compile(r"(?<![0-9.])([0-9]{1,9}(?:\.[0-9]{1,9})?)([dw])")
_UNIT_HOURS = {"d": 24, "w": 7 * 24}
_MAX_INT64 = 2**63 - 1


def go_duration(nanoseconds: int) -> str:
    """Formats nanoseconds as Go writes a duration: ``1m30s`` for 90 seconds."""
    if nanoseconds < 0:
        return "-" + go_duration(-nanoseconds)
    for unit in ("ns", "µs", "ms"):
        if 0 < nanoseconds < 1000 * _UNIT_NS[unit]:
            return _in_unit(nanoseconds, unit)
    hours, rest = divmod(nanoseconds, _UNIT_NS["h"])
    minutes, rest = divmod(rest, _UNIT_NS["m"])
    return (f"{hours}h" if hours else "") + (f"{minutes}m" if hours or minutes else "") + _in_unit(rest, "s")


def _in_unit(nanoseconds: int, unit: str) -> str:
    return f"{nanoseconds / _UNIT_NS[unit]:.9f}".rstrip("0").rstrip(".") + unit


def parse_duration(text: str) -> int:
    """Parses a Go duration such as ``1m30s`` into nanoseconds. Raises ValueError with a message in the style of
    Go's.
    """
    if text == "0":
        return 0
    total, end = 0.0, 0
    sign, rest = (-1, text[1:]) if text.startswith("-") else (1, text.removeprefix("+"))
    for match in _DURATION_PART.finditer(rest):
        if match.start() != end:
            break
        total += float(match[1]) * _UNIT_NS[match[2]]
        end = match.end()
    if not rest or end != len(rest):
        missing = bool(re.fullmatch(r"[0-9]+(\.[0-9]+)?", rest))
        raise ValueError(f'time: {"missing unit in" if missing else "invalid"} duration "{text}"')
    if total > _MAX_INT64:
        raise ValueError(f'time: invalid duration "{text}"')
    return sign * round(total)


def in_go_units(text: str) -> str:
    """Rewrites the days and weeks of a duration as hours, so that ``parse_duration`` reads it: ``1d30m`` becomes
    ``24h30m``. A text that is no duration is returned unchanged, so that an error can quote it.
    """
    rewritten = _DAYS_OR_WEEKS.sub(_as_hours, text)
    try:
        parse_duration(rewritten)
    except ValueError:
        return text
    return rewritten


def _as_hours(part: re.Match[str]) -> str:
    return _in_unit(round(float(part[1]) * _UNIT_HOURS[part[2]] * _UNIT_NS["h"]), "h")
