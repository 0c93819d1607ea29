"""Limits the queries that wait for an answer, so that no client can use up the share of the others. Pure.

- A client may have ``MAX_OPEN_EACH`` open queries. Its further queries are refused.
- All clients together may have ``MAX_OPEN``. At that limit, the client with the most open queries loses its oldest
  query to a client that has fewer. So each of N busy clients can have an Nth of the total.
- TCP connections have the same two limits. A new connection replaces an old connection of the busiest client.
"""

from collections.abc import Callable, Hashable

from pyswarm.common.runtime.connection_limit import ConnectionLimit

#: Docker Engine's resolver forwards as many queries of a container at once.
MAX_OPEN_EACH = 1024
#: Each open query takes a socket for each name server that it asks, and the daemon may open 65,536 files.
MAX_OPEN = 4096


class OpenQueries:
    """The unanswered UDP queries and the TCP connections of each client. Several handlers may share an
    instance.
    """

    def __init__(self) -> None:
        self.connections = ConnectionLimit(MAX_OPEN, MAX_OPEN_EACH)
        #: For each client's queries, oldest first, the function that ends the query with a refusal.
        self._refusals: dict[str, dict[Hashable, Callable[[], None]]] = {}
        self._count = 0

    def make_room(self, source: str) -> bool:
        """Returns whether the client ``source`` may open another query. Refuses another client's query if that is
        needed to make room.
        """
        own_count = len(self._refusals.get(source, ()))
        if own_count >= MAX_OPEN_EACH:
            return False
        if self._count < MAX_OPEN:
            return True
        busiest, queries = max(self._refusals.items(), key=lambda item: len(item[1]))
        if len(queries) <= own_count + 1:
            return False
        oldest, refuse = next(iter(queries.items()))
        self.remove(busiest, oldest)
        refuse()
        return True

    def add(self, source: str, key: Hashable, refuse: Callable[[], None]) -> None:
        """Counts a query of the client ``source`` as open. ``refuse`` is called if the query has to make room."""
        self._refusals.setdefault(source, {})[key] = refuse
        self._count += 1

    def remove(self, source: str, key: Hashable) -> None:
        """Stops counting a query. Calling it again has no effect."""
        queries = self._refusals.get(source, {})
        if queries.pop(key, None) is not None:
            self._count -= 1
            if not queries:
                del self._refusals[source]
