"""The schedule of a job: reads it from labels, and finds the time of its next run. Pure.

The rules:

- A schedule is a cron expression of five fields, or a nickname such as ``@daily``. It must match some day.
- Its time zone is UTC unless a second label names another. A time zone without a schedule is refused, and so is
  any other label that begins like the schedule's.
- As with Debian's cron, a fixed time that daylight saving time repeats counts once, and a time that it skips is
  moved to the end of the gap.

The libraries are imported only for a service that has a schedule, as most commands meet none.
"""

from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cache
from typing import NamedTuple

from pyswarm.common.docker.labels import SCHEDULE_LABEL, SCHEDULE_LABELS, SCHEDULE_TIMEZONE_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

#: The longest cron expression, which is enough to list every value of every field.
MAX_EXPRESSION_CHARS = 500
#: The nicknames of crontab(5) other than ``@reboot``, with their expressions.
_NICKNAMES = {
    "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}  # fmt: skip
_HOW = 'write minute, hour, day of month, month and day of week, as in "0 3 * * *", or @hourly, @daily or @weekly'


class Schedule(NamedTuple):
    """The schedule of a job: a valid cron expression of five fields, and the name of its time zone."""

    expression: str
    timezone: str

    def next_after(self, moment: datetime) -> datetime:
        """Returns the schedule's first time after ``moment``, in UTC."""
        from zoneinfo import ZoneInfo

        from cronsim import CronSim

        local = CronSim(self.expression, moment.astimezone(ZoneInfo(self.timezone)))
        # During the repeated hour, the library begins with the times of its first pass.
        utc_times = (local_time.astimezone(UTC) for local_time in local)
        return next(at for at in utc_times if at > moment)


def read_schedule(labels: Mapping[str, str]) -> Schedule | None:
    """Parses the schedule in a service's labels, or returns None if they have none. Raises InvalidArgument for an
    invalid schedule.
    """
    for label in labels:
        if label.startswith(SCHEDULE_LABEL) and label not in SCHEDULE_LABELS:
            raise InvalidArgument(f"unknown label {excerpt(label)}: there are {' and '.join(SCHEDULE_LABELS)}")
    timezone = labels.get(SCHEDULE_TIMEZONE_LABEL, "").strip()
    if SCHEDULE_LABEL in labels:
        return Schedule(_expression(labels[SCHEDULE_LABEL]), _timezone(timezone or "UTC"))
    if timezone:
        raise InvalidArgument(f"a time zone needs a schedule: add --schedule, or the label {SCHEDULE_LABEL}")
    return None


def _expression(text: str) -> str:
    """Checks a schedule, and returns it as a cron expression of five fields. Raises InvalidArgument."""
    from cronsim import CronSim, CronSimError

    if len(text) > MAX_EXPRESSION_CHARS:
        raise InvalidArgument(f"invalid schedule: at most {MAX_EXPRESSION_CHARS} characters are allowed")
    fields, invalid = _NICKNAMES.get(text.strip().lower(), text).split(), f'invalid schedule "{excerpt(text)}"'
    # The library takes seconds as a sixth field, but then ignores changes of daylight saving time.
    if len(fields) != 5:
        raise InvalidArgument(f"{invalid}: {_HOW}")
    expression = " ".join(fields)
    try:
        next(CronSim(expression, datetime(2000, 1, 1, tzinfo=UTC)))
    except CronSimError as exc:
        raise InvalidArgument(f"{invalid}: {str(exc).lower()}; {_HOW}") from exc
    except StopIteration:
        raise InvalidArgument(f"{invalid}: there is no such day") from None
    return expression


def _timezone(name: str) -> str:
    if (known := _timezones().get(name.lower())) is None:
        raise InvalidArgument(f'unknown time zone "{excerpt(name)}": write a name such as Europe/Berlin or UTC')
    return known


@cache
def _timezones() -> dict[str, str]:
    """Returns the names of the time zones in the package tzdata, by their spelling in lower case.

    The host's own list is not used, because it has names that other managers lack, such as ``localtime``.
    """
    from importlib import resources

    import tzdata  # type: ignore[import-untyped]

    return {name.lower(): name for name in resources.files(tzdata).joinpath("zones").read_text().split()}
