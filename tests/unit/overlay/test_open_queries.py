"""How the containers of a host share the room for DNS queries that wait for an answer."""

from collections import Counter
from functools import partial

from pyswarm.overlay.dns.open_queries import OpenQueries


def test_a_container_gets_dockers_limit_and_busy_containers_get_equal_shares() -> None:
    queries, open_counts = OpenQueries(), Counter[str]()

    def burst(source: str) -> None:
        for number in range(1500):
            if queries.make_room(source):
                queries.add(source, number, partial(open_counts.subtract, [source]))
                open_counts[source] += 1

    for source in "abcd":
        burst(source)
    assert open_counts == dict.fromkeys("abcd", 1024)
    for source in "efgh":
        burst(source)
    assert open_counts == dict.fromkeys("abcdefgh", 512)

    for source in "abcdefg":
        for number in range(1500):
            queries.remove(source, number)
    burst("i")
    assert (open_counts["h"], open_counts["i"]) == (512, 1024)
