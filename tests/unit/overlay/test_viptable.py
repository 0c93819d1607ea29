"""The size of the messages that change containers' tables; integration tests check their meaning on a kernel."""

from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.plan import VipTable


def leading_to(count: int) -> VipTable:
    return {"10.0.1.250": tuple(f"10.0.{n // 200}.{n % 200 + 2}" for n in range(count))}


def test_adding_a_task_needs_as_few_messages_in_a_large_table_as_in_a_small_one() -> None:
    small = VipMessages().between(leading_to(2), leading_to(3))
    assert len(VipMessages().between(leading_to(2000), leading_to(2001))) == len(small)


def test_equal_tables_need_no_message() -> None:
    assert VipMessages().between(leading_to(2), leading_to(2)) == b""
