"""The error that ends a drill with a result."""

from collections.abc import Iterator
from contextlib import contextmanager

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.types.drill_order import DrillCause


class DrillFailed(FailedPrecondition):
    """A drill or a part of it has failed, for the reason ``cause``."""

    def __init__(self, cause: DrillCause, message: str) -> None:
        super().__init__(message)
        self.cause = cause


@contextmanager
def failing_as(cause: DrillCause, prefix: str = "") -> Iterator[None]:
    """Raises the errors of the block as DrillFailed, with ``prefix`` before their text. A retryable error, such as
    that of an engine that is down, says nothing about the backups, and is passed on unchanged.
    """
    lead = f"{prefix}: " if prefix else ""
    try:
        yield
    except PyswarmError as exc:
        if exc.retryable or isinstance(exc, DrillFailed):
            raise
        raise DrillFailed(cause, f"{lead}{exc}") from exc
    except OSError as exc:
        raise DrillFailed(cause, f"{lead}{exc.strerror or exc}") from exc
