"""When the clocks of nodes count as different, and which of them is taken to be right. Pure."""

from collections.abc import Collection
from statistics import median_high, median_low

MAX_SKEW_S = 60.0


def usual_offset_s(offsets_s: Collection[float]) -> float:
    """By how much most clocks are ahead of the leader's, given that of each node. In a tie the leader's counts."""
    return min(median_low(offsets_s), median_high(offsets_s), key=abs) if offsets_s else 0.0
