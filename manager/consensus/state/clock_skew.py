"""How far the nodes' clocks may differ, and which clock is taken to be right. Pure."""

from collections.abc import Collection
from statistics import median_high, median_low

MAX_SKEW_S = 60.0


def usual_offset_s(offsets_s: Collection[float]) -> float:
    """Returns the median of the nodes' clock offsets from the leader's clock; positive means ahead.

    Of two middle values, the one closer to the leader's clock counts. Returns 0 without any offsets.
    """
    return min(median_low(offsets_s), median_high(offsets_s), key=abs) if offsets_s else 0.0
