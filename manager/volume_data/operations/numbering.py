"""Sequence numbers that rise from one leader to the next without a clock, for instructions to nodes, which refuse
a number below one that they have seen. Pure.

- A number follows from Raft's term and the index of the last change of the swarm's state. The term rises with each
  leader, and the index with each change.
- A restore of the swarm sets the index back, but skips a million terms, which is about one *era*
  (``NUMBERS_PER_ERA``).
- The first era begins above any time in milliseconds, because hosts may have saved such numbers from release 0.5.
"""

NUMBERS_PER_ERA = 2**48
#: The steps for a term and for an index, which leave room for a leader that counts upwards from its number.
_NUMBERS_PER_TERM = 2**28
_NUMBERS_PER_INDEX = 16


def counted_number(term: int, index: int) -> int:
    """Returns a sequence number for the leader's instructions to nodes, computed from Raft's term and log index.
    It rises whenever one of the two rises and the other does not fall.
    """
    return NUMBERS_PER_ERA + term * _NUMBERS_PER_TERM + index * _NUMBERS_PER_INDEX
