"""Finds the entry that a repetition continues, and has the limits of an entry's parts. Pure."""

import re
from datetime import datetime, timedelta
from itertools import islice

from pyswarm.common.types.timeline import TimelineEntry
from pyswarm.manager.consensus.state.timeline import Timeline

MAX_TEXT_CHARS = 400
MAX_NODES = 20
_MAX_SEARCHED = 50
#: The failures of what runs on a schedule are one entry as long as they follow each other within this time.
SCHEDULED_GAP = timedelta(hours=6)
#: An entry that lies further ahead was written before the leader's clock was corrected.
_MAX_AHEAD = timedelta(seconds=5)
_WORD_WITH_DIGIT = re.compile(r"\b[^\W\d]*\d\w*")


def recent_entries(timeline: Timeline, name: str, now: datetime, gap: timedelta) -> list[TimelineEntry]:
    """Returns the entries about a name whose last time is less than ``gap`` ago, the last written first. Only the
    last ``_MAX_SEARCHED`` entries are searched, because a transaction waits for the result.
    """
    newest = islice(timeline.newest_of(name), _MAX_SEARCHED)
    return [entry for entry in newest if -_MAX_AHEAD < now - entry.last_at < gap]


def is_clock_set_back(timeline: Timeline, now: datetime) -> bool:
    """Returns whether the last write of the timeline has a time after ``now``."""
    written_at = (entry.last_at for entry in islice(timeline.newest(), _MAX_SEARCHED) if not entry.is_dated_back)
    return next(written_at, now) > now


def is_repetition(entry: TimelineEntry, earlier: TimelineEntry) -> bool:
    """Returns whether an entry tells nothing that an earlier entry does not. Their texts may differ in numbers and
    IDs, which change with each attempt.
    """
    if (entry.kind, entry.key, entry.stacks) != (earlier.kind, earlier.key, earlier.stacks):
        return False
    return _WORD_WITH_DIGIT.sub("", entry.text) == _WORD_WITH_DIGIT.sub("", earlier.text)
