"""Decides when a background operation may be tried again after it has failed or was cancelled. Pure."""

from datetime import datetime, timedelta

from pyswarm.common.types.operation import Operation, OperationState


def postponed(due_at: datetime, attempt: Operation | None, retry_after: timedelta) -> datetime:
    """Returns when an operation is due, given its latest attempt. An operation that keeps failing would otherwise
    stay the longest overdue, and take the turns of all others.
    """
    if attempt is None or attempt.state is OperationState.COMPLETED:
        return due_at
    return max(due_at, attempt.updated_at + retry_after)


def has_just_failed(attempt: Operation | None, now: datetime, retry_after: timedelta) -> bool:
    """Returns whether an attempt has failed or was cancelled too recently to be repeated."""
    return postponed(now, attempt, retry_after) > now
