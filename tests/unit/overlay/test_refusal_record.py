"""A host's record of refused packets."""

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState
from pyswarm.overlay.isolation.plan import LocalIsolation
from pyswarm.overlay.isolation.record import MAX_LINES, MAX_PORTS, RETENTION_S, CountedPackets, RefusalRecord
from pyswarm.overlay.types.network import LocalNetwork

WANTED = LocalIsolation(
    LocalNetwork("net", "proxy", 4097, "10.0.0.0/24", "10.0.0.1", 1450),
    NetworkIsolation(IsolationMode.ON, (Party("edge_hub", "edge"),)),
)


def follow(record: RefusalRecord, **addrs: str) -> RefusalRecord:
    endpoints = (EndpointEntry(n, "net", a, "", "h2", n, n, stack=n.partition("_")[0]) for n, a in addrs.items())
    record.follow(WANTED, OverlayState(endpoints={("net", e.endpoint_id): e for e in endpoints}))
    return record


def lines(record: RefusalRecord, now_s: float = 0) -> dict[tuple[str, str, int], int]:
    return {(r.source.name, r.target.name, r.port): r.packets for r in record.report(now_s).refusals}


def test_packets_keep_their_names_when_a_task_ends_and_its_address_is_reused() -> None:
    record = follow(follow(RefusalRecord("net"), shop_job="a", blog_db="b"), blog_db="b")
    assert record.add([CountedPackets("a", "b", 6, 5432, 2)], 0) == 2
    follow(record, wiki_web="a").add([CountedPackets("a", "b", 6, 5432, 1), CountedPackets("a", "c", 1, 0, 1)], 0)
    assert lines(record) == {
        ("shop_job", "blog_db", 5432): 2,
        ("wiki_web", "blog_db", 5432): 1,
        ("wiki_web", "c", 0): 1,
    }


def test_flooded_copies_of_allowed_packets_are_left_out() -> None:
    record = follow(RefusalRecord("net"), shop_web="a", shop_db="b", edge_hub="c")
    pairs = ("a", "b"), ("a", "c"), ("c", "239.1.1.1")
    assert record.add([CountedPackets(*pair, 17, 53, 1) for pair in pairs], 0) == 0
    assert not lines(record)


def test_a_port_scan_displaces_no_other_pair() -> None:
    record = follow(RefusalRecord("net"), shop_web="a", blog_db="b", wiki_web="c")
    record.add([CountedPackets("a", "b", 6, 5432, 1)], 0)
    record.add([CountedPackets("c", "b", 6, port, 1) for port in range(1, 2001)], 1)
    found = lines(record, 1)
    assert (found["shop_web", "blog_db", 5432], found["wiki_web", "blog_db", 0]) == (1, 2000 - MAX_PORTS)
    assert not record.report(1).has_overflowed


def test_the_record_is_bounded_and_says_when_it_has_lost_lines() -> None:
    record = RefusalRecord("net")
    record.add([CountedPackets("a", str(number), 6, 80, 1) for number in range(MAX_LINES + 1)], 0)
    assert (len(lines(record)), ("a", "0", 80) in lines(record)) == (MAX_LINES, False)
    assert record.report(RETENTION_S).has_overflowed
    assert not lines(record, RETENTION_S + 1)
    assert not record.report(RETENTION_S + 1).has_overflowed
