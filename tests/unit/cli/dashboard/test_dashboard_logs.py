"""The page is told when the limit of earlier lines has cut a task's log."""

from pyswarm.cli.dashboard.logs import EARLIER_LINES, MAX_EARLIER_LINES, Tail

EARLIER, LATER = "1970-01-01T00:00:00.000000000Z", "1970-01-01T01:00:00.000000000Z"


def test_ended_tasks_take_no_lines_from_the_others_unless_there_are_many() -> None:
    assert [Tail(tasks, 0).lines for tasks in (0, 1, 6, 100)] == [EARLIER_LINES] * 3 + [MAX_EARLIER_LINES // 100]


def test_only_earlier_lines_reach_the_limit() -> None:
    tail = Tail(MAX_EARLIER_LINES // 2, 0)
    assert [tail.is_reached_by("cut", time) for time in (EARLIER, EARLIER, LATER)] == [False, True, False]
    assert [tail.is_reached_by("whole", time) for time in (EARLIER, LATER, LATER)] == [False] * 3
