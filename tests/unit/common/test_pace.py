"""How a loop rests between pieces of work."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.common.runtime.pace import Pace


def pace(credit_s: float = 0.5) -> Pace:
    return Pace(debounce_s=0.01, busy_factor=4.0, credit_s=credit_s, max_pause_s=1.0)


def test_the_pause_is_short_after_little_work() -> None:
    loop = pace()
    assert loop.pause_s(100.0) == 0.01
    loop.worked(100.0, 100.1)
    assert loop.pause_s(100.1) == 0.01, "0.4 s of rest are owed, which is within the credit"


def test_the_pause_grows_with_the_work_done_and_shrinks_with_time() -> None:
    loop = pace()
    loop.worked(100.0, 100.1)
    loop.worked(100.1, 100.2)
    assert loop.pause_s(100.2) == pytest.approx(0.3)
    assert loop.pause_s(100.4) == pytest.approx(0.1)
    assert loop.pause_s(100.6) == 0.01
    loop.worked(101.0, 101.1)
    assert loop.pause_s(101.1) == 0.01, "all was paid off by then"


def test_the_pause_never_exceeds_its_limit_after_any_amount_of_work() -> None:
    loop = pace()
    for second in range(100, 110):
        loop.worked(float(second), second + 1.0)
    assert loop.pause_s(110.0) == 1.0
    assert loop.pause_s(111.0) == 0.01


@given(works_s=st.lists(st.floats(min_value=0.001, max_value=0.25), min_size=1, max_size=60))
def test_work_takes_only_its_share_of_the_time_while_changes_keep_coming(works_s: list[float]) -> None:
    loop, now_s = pace(), 0.0
    for work_s in works_s:
        now_s += loop.pause_s(now_s)
        loop.worked(now_s, now_s + work_s)
        now_s += work_s
    owed_s = 4.0 * sum(works_s)
    assert owed_s <= (now_s - sum(works_s)) + 0.5 + 4.0 * works_s[-1] + 1e-6
