"""The leader's changes of etcd are cut into transactions that etcd takes."""

from pyswarm.overlay.etcd.writer import Op, in_batches

#: etcd's own limits for a transaction.
MAX_OPS, MAX_BYTES = 128, 1.5 * 1024 * 1024


def size(batch: list[Op]) -> int:
    return sum(len(key) + len(value or b"") for key, value in batch)


def test_batches_keep_the_order_and_stay_below_the_limits_of_etcd() -> None:
    small: list[Op] = [(b"%d" % number, b"v" if number % 2 else None) for number in range(1000)]
    # Endpoints of a service with a thousand published ports.
    large: list[Op] = [(b"large%d" % number, bytes(60_000)) for number in range(100)]
    ops = [*small, *large, *small]
    batches = list(in_batches(ops))
    assert [op for batch in batches for op in batch] == ops
    assert max(map(len, batches)) <= MAX_OPS - 2
    assert max(map(size, batches)) < MAX_BYTES - 100_000
    assert len(batches) < 40


def test_nothing_makes_no_batch_and_a_huge_entry_one_of_its_own() -> None:
    assert list(in_batches([])) == []
    assert [len(batch) for batch in in_batches([(b"a", b""), (b"b", bytes(1_200_000)), (b"c", None)])] == [1, 1, 1]
