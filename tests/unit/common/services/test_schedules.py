"""Cron expressions and time zones of jobs."""

import zoneinfo
from datetime import datetime

import pytest

from pyswarm.common.docker.labels import SCHEDULE_LABEL, SCHEDULE_TIMEZONE_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.schedules import read_schedule


def next_after(expression: str, zone: str, moment: str) -> str:
    schedule = read_schedule({SCHEDULE_LABEL: expression, SCHEDULE_TIMEZONE_LABEL: zone})
    assert schedule is not None
    return f"{schedule.next_after(datetime.fromisoformat(moment + 'Z')):%Y-%m-%d %H:%M}"


@pytest.mark.parametrize(
    ("expression", "zone", "moment", "expected"),
    [
        ("0 3 * * *", "", "2026-01-01 03:00", "2026-01-02 03:00"),
        (" 0\t3 * * mon\r\n", "asia/kolkata", "2026-01-01 00:00", "2026-01-04 21:30"),
        ("@Daily", "America/New_York", "2026-07-01 00:00", "2026-07-01 04:00"),
        ("0 0 29 2 *", "", "2026-01-01 00:00", "2028-02-29 00:00"),
        # Berlin skips 02:30 on March 29, and has it at 00:30 and 01:30 UTC on October 25.
        ("30 2 * * *", "Europe/Berlin", "2026-03-28 12:00", "2026-03-29 01:00"),
        ("0,30 2 * * *", "Europe/Berlin", "2026-03-29 01:00", "2026-03-30 00:00"),
        ("30 2 * * *", "Europe/Berlin", "2026-10-25 00:30", "2026-10-26 01:30"),
        ("30 2 * * *", "Europe/Berlin", "2026-10-25 01:10", "2026-10-26 01:30"),
        ("30 * * * *", "Europe/Berlin", "2026-10-25 00:30", "2026-10-25 01:30"),
    ],
)
def test_the_next_time(expression: str, zone: str, moment: str, expected: str) -> None:
    assert next_after(expression, zone, moment) == expected


def test_a_host_needs_no_time_zones_of_its_own() -> None:
    zoneinfo.reset_tzpath([])
    zoneinfo.ZoneInfo.clear_cache()
    try:
        assert next_after("0 3 * * *", "Asia/Tokyo", "2026-01-01 00:00") == "2026-01-01 18:00"
    finally:
        zoneinfo.reset_tzpath()


@pytest.mark.parametrize(
    ("labels", "error"),
    [
        ({SCHEDULE_LABEL: ""}, "write minute, hour"),
        ({SCHEDULE_LABEL: "0 0 3 * * *"}, "write minute, hour"),
        ({SCHEDULE_LABEL: "@reboot"}, "write minute, hour"),
        ({SCHEDULE_LABEL: "0 24 * * *"}, "bad hour"),
        ({SCHEDULE_LABEL: "0 0 30 2 *"}, "bad day-of-month"),
        ({SCHEDULE_LABEL: "0 0 */31 2 1#5"}, "no such day"),
        ({SCHEDULE_LABEL: "0 0 * * 1#1/2"}, "invalid schedule"),
        ({SCHEDULE_LABEL: "0 0 * * 5L/2"}, "invalid schedule"),
        ({SCHEDULE_LABEL: "1," * 300}, "at most 500"),
        ({SCHEDULE_LABEL: "@daily", SCHEDULE_TIMEZONE_LABEL: "localtime"}, "unknown time zone"),
        ({SCHEDULE_TIMEZONE_LABEL: "UTC"}, "needs a schedule"),
        ({SCHEDULE_LABEL: "@daily", "pyswarm.schedule-timezone": "UTC"}, "there are .* pyswarm.schedule.timezone"),
    ],
)
def test_mistakes_are_named(labels: dict[str, str], error: str) -> None:
    with pytest.raises(InvalidArgument, match=error):
        read_schedule(labels)
