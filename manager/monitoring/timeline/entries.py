"""Finds the entry that a repetition continues, and has the limits of an entry's parts. Pure."""

from datetime import datetime, timedelta
from itertools import islice

from pyswarm.common.types.timeline import TimelineEntry
from pyswarm.manager.consensus.state.timeline import Timeline

MAX_TEXT_CHARS = 400
MAX_NODES = 20
_MAX_SEARCHED = 50
#: The failures of what runs on a schedule are one entry as long as they follow each other within this time.
SCHEDULED_GAP = timedelta(hours=6)


def recent_entries(timeline: Timeline, name: str, now: datetime, gap: timedelta) -> list[TimelineEntry]:
    """Returns the entries about a name whose last time is less than ``gap`` ago, the last written first. Only the
    last ``_MAX_SEARCHED`` entries are searched, because a transaction waits for the result.
    """
    return [entry for entry in islice(timeline.newest_of(name), _MAX_SEARCHED) if now - entry.last_at < gap]
