"""Decides which saved logs a host gives up when they exceed their room. Pure.

1. A crash that only repeats an earlier crash replaces its own service's repeated crashes, or is not saved.
2. Repeated crashes go before any other log, so the room that a crash loop has taken costs no other log its place.
3. The service whose logs take the most room gives up its oldest log. It keeps the crashes with a new reason
   longer, and the first crashes of its series longest.
"""

from collections import defaultdict
from collections.abc import Iterable

from pyswarm.common.types.saved_logs import PlaceInSeries, SavedLog

#: The room that even the shortest log takes. It bounds the number of files, and the memory for their records.
MIN_ROOM_BYTES = 40 * 1024
_PLACES_BY_WORTH = (PlaceInSeries.REPEAT, PlaceInSeries.NONE, PlaceInSeries.NEW_REASON, PlaceInSeries.FIRST)


def room_bytes(log: SavedLog) -> int:
    """Returns how much a log counts towards its host's limit."""
    return max(log.size_bytes, MIN_ROOM_BYTES)


def evicted(logs: Iterable[SavedLog], excess_bytes: int, new: SavedLog | None = None) -> list[SavedLog]:
    """Returns the logs to give up so that ``excess_bytes`` come free. ``new`` is the log among ``logs`` that is
    about to be saved, and may be in the result.
    """
    if excess_bytes <= 0:
        return []
    by_service: dict[str, list[SavedLog]] = defaultdict(list)
    for log in sorted(logs, key=_worth, reverse=True):
        by_service[log.service_id].append(log)
    used_bytes = {service_id: sum(map(room_bytes, own)) for service_id, own in by_service.items()}
    chosen: list[SavedLog] = []

    def readiness(service_id: str) -> tuple[bool, int]:
        own = by_service[service_id]
        return bool(own) and own[-1].place is PlaceInSeries.REPEAT, used_bytes[service_id]

    while excess_bytes > 0 and any(used_bytes.values()):
        if new is not None and new.place is PlaceInSeries.REPEAT and new not in chosen:
            service_id = new.service_id
        else:
            service_id = max(by_service, key=readiness)
        log = by_service[service_id].pop()
        chosen.append(log)
        used_bytes[service_id] -= room_bytes(log)
        excess_bytes -= room_bytes(log)
    return chosen


def _worth(log: SavedLog) -> tuple[int, float]:
    return _PLACES_BY_WORTH.index(log.place), log.saved_s
