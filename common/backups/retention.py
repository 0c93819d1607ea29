"""Decides which scheduled backups of a volume are kept, by rules such as ``24,7d,4w``. Pure.

The rules mean what restic's ``--keep-*`` options do:

- A plain number, such as ``24``, keeps that many of the latest backups. Without one, the latest three are kept.
- A number with a unit keeps the latest backup of each of that many hours (``h``), days (``d``), weeks (``w``),
  months (``m``) or years (``y``).
- Only periods that have a backup count, so nothing expires while backups fail.
- A backup is kept if any of the rules keeps it.

Data that is damaged on its first day has no earlier day to go back to. So a backup of each of the first 24 hours
stays for a week, unless all rules for days or longer periods have reached their counts before.
"""

import re
from collections.abc import Sequence
from datetime import datetime, timedelta

DEFAULT_KEEP = "24,7d,4w"
#: By unit, the format that names the hour, day, week, month or year of a time.
_PERIODS = {"h": "%Y-%j %H", "d": "%Y-%j", "w": "%G-%V", "m": "%Y-%m", "y": "%Y"}
_RULE = re.compile(r"([0-9]{1,3})([hdwmy]?)")
#: The limit for the sum of all counts. It is half of the backups that a volume may have.
_MAX_KEPT = 500
#: How many of the latest backups are kept if the rules name only periods. Otherwise each backup would replace the
#: one before it, which may be the last from before a mistake.
_LATEST_KEPT = 3
_FIRST_DAY_KEPT = timedelta(days=7)


def parse_keep(text: str) -> dict[str, int]:
    """Parses retention rules such as ``24,7d`` into the count for each unit. The unit of the latest backups is "".

    Raises ValueError, whose message says what the text must be.
    """
    parts = text.lower().split(",")
    matches = [_RULE.fullmatch(part.strip()) for part in parts]
    counts = {match[2]: int(match[1]) for match in matches if match}
    if len(counts) != len(parts) or not all(counts.values()) or sum(counts.values()) > _MAX_KEPT:
        raise ValueError(
            f"counts of hourly (h), daily (d), weekly (w), monthly (m), yearly (y) or latest backups, "
            f"such as 7d,4w, and {_MAX_KEPT} at most in all"
        )
    return counts


def kept_times(times: Sequence[datetime], keep: str) -> set[datetime]:
    """Returns those of the backups' ``times`` that the retention rules ``keep`` retain. Empty rules mean
    ``DEFAULT_KEEP``.
    """
    kept: set[datetime] = set()
    for unit, count in ({"": _LATEST_KEPT} | parse_keep(keep or DEFAULT_KEEP)).items():
        # The times are in order, so the last time of each period stays.
        latest: dict[str | datetime, datetime] = {}
        for time in sorted(times):
            period = time.strftime(_PERIODS[unit]) if unit else time
            latest[period] = time
        kept.update(list(latest.values())[-count:])
        if unit not in ("", "h") and 0 < len(latest) < count:
            kept.update(_of_first_day(sorted(times)))
    return kept


def _of_first_day(times: Sequence[datetime]) -> list[datetime]:
    """Returns the first of the sorted ``times`` in each of their first 24 hours, or none once they span a week."""
    if times[-1] - times[0] >= _FIRST_DAY_KEPT:
        return []
    by_hour = {(time - times[0]) // timedelta(hours=1): time for time in reversed(times)}
    return [time for hour, time in by_hour.items() if hour < 24]
