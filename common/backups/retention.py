"""Which scheduled backups are kept, by rules such as ``7d,4w``. They mean what restic's ``--keep-*`` options do.
Pure."""

import re
from collections.abc import Sequence
from datetime import datetime

DEFAULT_KEEP = "24,7d,4w"
#: By unit, the format that names the hour, day, week, month or year of a time.
_PERIODS = {"h": "%Y-%j %H", "d": "%Y-%j", "w": "%G-%V", "m": "%Y-%m", "y": "%Y"}
_RULE = re.compile(r"([0-9]{1,3})([hdwmy]?)")
#: Half of the backups that a volume may have.
_MAX_KEPT = 500
#: With periods alone, each backup would replace the one before it, which may be the last from before a mistake.
_LATEST_KEPT = 3


def parse_keep(text: str) -> dict[str, int]:
    """The counts by unit; that of the latest backups is empty. Raises ValueError with what the text must be."""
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
    """The times of the backups to keep: for ``7d``, the latest of each of the last seven days that have one, and
    the latest three. So nothing expires while backups fail."""
    kept: set[datetime] = set()
    for unit, count in ({"": _LATEST_KEPT} | parse_keep(keep or DEFAULT_KEEP)).items():
        latest = {time.strftime(_PERIODS[unit]) if unit else time: time for time in sorted(times)}
        kept.update(list(latest.values())[-count:])
    return kept
