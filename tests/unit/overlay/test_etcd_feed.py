"""The changes that a manager keeps for workers: all from some revision on, and not too many."""

import pytest

from pyswarm.overlay.etcd.errors import EtcdCompacted
from pyswarm.overlay.etcd.feed import KEPT_BYTES, KEPT_REVISIONS, History


def test_a_worker_gets_everything_from_its_revision_on_in_one_message() -> None:
    history = History(3)
    for revision in (4, 6, 7):
        history.add(revision, b"<%d>" % revision)
    assert [history.position_of(revision) for revision in (2, 3, 4, 5, 6, 8)] == [None, 0, 0, 1, 1, 3]
    assert history.read(1, 5) == b"<6><7>"
    assert history.read(history.end, 8) == b""
    # A worker may know more than the history has yet.
    history.add(8, b"<8>")
    history.add(9, b"<9>")
    assert history.read(3, 9) == b"<9>"


@pytest.mark.parametrize(("size", "kept"), [(1, KEPT_REVISIONS), (KEPT_BYTES // 4, 4), (2 * KEPT_BYTES, 1)])
def test_the_oldest_changes_are_dropped_and_a_worker_that_lacks_them_is_told(size: int, kept: int) -> None:
    history = History(1)
    for revision in range(1, KEPT_REVISIONS + 3):
        history.add(revision, b"x" * size)
    assert history.first_revision == KEPT_REVISIONS + 3 - kept
    assert history.position_of(history.first_revision - 1) is None
    position = history.position_of(history.first_revision)
    assert position == history.end - kept
    assert len(history.read(position, 0)) == kept * size
    with pytest.raises(EtcdCompacted):
        history.read(position - 1, 0)
