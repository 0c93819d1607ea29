"""Numbers that rise from one leader to the next without a clock, for orders that nodes never go back on. Pure.

- A number follows from Raft's term and the store's index. The term rises with each leader, and the index with each
  change.
- A restore of the swarm sets the index back, but skips a million terms, which is about one era of numbers.
- Release 0.5 took the time in milliseconds, and the first era begins above any such time. A leader of that release
  cannot follow these numbers, so they are used once all managers are upgraded (``features.COUNTED_ORDERS``).
"""

NUMBERS_PER_ERA = 2**48
#: The steps for a term and for an index, which leave room for a leader that counts upwards from its number.
_NUMBERS_PER_TERM = 2**28
_NUMBERS_PER_INDEX = 16


def counted_number(term: int, index: int) -> int:
    """Returns a number above those that were counted in earlier terms, or from earlier states of the store."""
    return NUMBERS_PER_ERA + term * _NUMBERS_PER_TERM + index * _NUMBERS_PER_INDEX


def number_of_release_0_5(now_s: float) -> int:
    """Returns the number that a leader of release 0.5 would give now, and which such a leader can follow."""
    return int(now_s * 1000)
