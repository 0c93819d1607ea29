"""Which connection a full listener closes."""

from pyswarm.common.runtime.connection_limit import ConnectionLimit


class Listener:
    """A connection's source is the first letter of its name."""

    def __init__(self, limit: ConnectionLimit) -> None:
        self.limit = limit
        self.closed: list[str] = []

    def admit(self, names: str) -> list[bool]:
        return [self.limit.admit(n, n[0], lambda n=n: self.closed.append(n)) for n in names.split()]


def test_the_source_with_most_idle_connections_loses_its_oldest() -> None:
    listener = Listener(ConnectionLimit(3))
    assert all(listener.admit("a1 b1 b2 b3 c1"))
    assert listener.closed == ["b1", "b2"]


def test_busy_connections_stay_and_a_new_one_is_refused() -> None:
    listener = Listener(ConnectionLimit(1))
    listener.admit("a1")
    listener.limit.set_busy("a1")
    assert listener.admit("b1") == [False]
    listener.limit.set_idle("a1")
    assert listener.admit("b2") == [True]
    assert listener.closed == ["b1", "a1"]


def test_a_source_at_its_own_limit_replaces_only_its_own() -> None:
    listener = Listener(ConnectionLimit(9, 2))
    listener.admit("a1 b1 b2")
    listener.limit.set_idle("b1")
    listener.admit("b3")
    assert listener.closed == ["b2"], "b1 was used since"


def test_a_connection_that_has_ended_is_forgotten() -> None:
    listener = Listener(ConnectionLimit(1))
    listener.admit("a1")
    for step in (listener.limit.release, listener.limit.release, listener.limit.set_idle):
        step("a1")
    listener.admit("a2 a3")
    assert listener.closed == ["a2"]
