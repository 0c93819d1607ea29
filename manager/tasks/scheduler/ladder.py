"""A priority queue of node IDs for the scheduler, sorted by rank (the node's numbers of tasks), the lowest first.

Thousands of nodes share a few ranks. Each rank is a step that holds its nodes sorted by id. A node that is given a
task moves to a higher step, and because nodes are taken in the order of their ids, it goes to that step's end. So
taking a node and adding it again costs hardly more for ten thousand nodes than for ten. In a heap it costs one
more comparison of two ranks, scattered in memory, each time the number of nodes doubles.
"""

import heapq
from bisect import insort

#: How many removed IDs may stay at the beginning of a step's list before they are cut off.
_MAX_TAKEN = 64

Height = tuple[int, ...]


class Ladder:
    """A priority queue of node IDs, ordered by height and then by ID.

    A height is a tuple of integers that says how loaded the node is, such as its numbers of tasks. The same pair
    of height and ID may be in the queue twice.
    """

    def __init__(self) -> None:
        self._steps: dict[Height, _Step] = {}
        self._heights: list[Height] = []
        self._entries = 0

    def __len__(self) -> int:
        return self._entries

    def add(self, height: Height, node_id: str) -> None:
        """Adds a node's ID to the priority queue. ``height`` is its sort key, such as the node's numbers of tasks;
        lower keys come first.
        """
        step = self._steps.get(height)
        if step is None:
            step = self._steps[height] = _Step()
            heapq.heappush(self._heights, height)
        step.add(node_id)
        self._entries += 1

    def first(self) -> tuple[Height, str] | None:
        """Returns the first entry of the priority queue without removing it: the lowest sort key, and the lowest
        node ID with that key. Returns None if the queue is empty.
        """
        if not self._heights:
            return None
        height = self._heights[0]
        return height, self._steps[height].first

    def remove_first(self) -> None:
        """Removes the first entry of the priority queue: the lowest node ID with the lowest sort key. The queue
        must not be empty.
        """
        height = self._heights[0]
        if self._steps[height].remove_first():
            heapq.heappop(self._heights)
            del self._steps[height]
        self._entries -= 1


class _Step:
    """The sorted node IDs that have the same sort key in the priority queue ``Ladder``. The IDs before the index
    ``_begin`` count as removed.
    """

    __slots__ = ("_begin", "_ids")

    def __init__(self) -> None:
        self._ids: list[str] = []
        self._begin = 0

    @property
    def first(self) -> str:
        return self._ids[self._begin]

    def add(self, node_id: str) -> None:
        if not self._ids or node_id >= self._ids[-1]:
            self._ids.append(node_id)
        else:
            insort(self._ids, node_id, self._begin)

    def remove_first(self) -> bool:
        """Removes the lowest node ID, and returns whether no ID is left."""
        self._begin += 1
        if self._begin > _MAX_TAKEN and 2 * self._begin > len(self._ids):
            del self._ids[: self._begin]
            self._begin = 0
        return self._begin >= len(self._ids)
